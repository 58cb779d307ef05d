package locate

import (
	"net"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Machine remembers which network interface had the node's address. A clone on another machine has the node's files,
// but not that interface. Safe for concurrent use.
type Machine struct {
	fs   osfs.FS
	file string

	mu      sync.Mutex
	rec     machineRecord // guarded by mu
	checked string        // the address of the last Reached; guarded by mu
}

// machineRecord is a Machine as it is stored, as JSON.
type machineRecord struct {
	Address  string `json:"address"`  // HOST:PORT in the member table
	Hardware string `json:"hardware"` // address of the interface that had HOST
}

// OpenMachine reads the record from file. A missing or damaged file is treated as empty.
func OpenMachine(fsys osfs.FS, file string) *Machine {
	m := &Machine{fs: fsys, file: file}
	if member.ReadJSON(fsys, file, &m.rec) != nil {
		m.rec = machineRecord{}
	}
	return m
}

// Reached records that the leader has reached this machine at address. If the file cannot be written, the record
// is still kept in memory.
func (m *Machine) Reached(address string) error {
	m.mu.Lock()
	was := m.rec
	if address != m.checked {
		m.checked = address
		if now := (machineRecord{address, hardwareOf(address)}); now.Hardware != "" {
			m.rec = now
		}
	}
	rec := m.rec
	m.mu.Unlock()
	if rec == was {
		return nil
	}
	return member.WriteJSON(m.fs, m.file, rec)
}

// Was returns the recorded address if this machine still has the recorded interface, and otherwise "".
func (m *Machine) Was() string {
	m.mu.Lock()
	rec := m.rec
	m.mu.Unlock()
	all, _ := net.Interfaces() // on failure nothing matches, which is the safe result
	if rec.Hardware == "" || !slices.ContainsFunc(all, func(i net.Interface) bool { return i.HardwareAddr.String() == rec.Hardware }) {
		return ""
	}
	return rec.Address
}

// hardwareOf returns the MAC address of the interface that has the host of address. It returns "" if there is
// none, as for a DNS name or an address behind NAT.
func hardwareOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	all, _ := net.Interfaces()
	for _, i := range all {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && n.IP.Equal(net.ParseIP(host)) {
				return i.HardwareAddr.String()
			}
		}
	}
	return ""
}
