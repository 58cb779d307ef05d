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

	mu     sync.Mutex
	rec    machineRecord // guarded by mu
	looked string        // the address of the last Reached; guarded by mu
}

// machineRecord is a Machine as it is stored, as JSON.
type machineRecord struct {
	Address  string `json:"address"`  // HOST:PORT in the member table
	Hardware string `json:"hardware"` // address of the interface that had HOST
}

// OpenMachine reads a file. One that is missing or damaged says nothing.
func OpenMachine(fsys osfs.FS, file string) *Machine {
	m := &Machine{fs: fsys, file: file}
	if member.ReadJSON(fsys, file, &m.rec) != nil {
		m.rec = machineRecord{}
	}
	return m
}

// Reached notes that the leader has reached this machine at an address, also in the file. After an error the note
// lasts until the process ends.
func (m *Machine) Reached(address string) error {
	m.mu.Lock()
	was := m.rec
	if address != m.looked {
		m.looked = address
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

// Was returns Greeting.Was.
func (m *Machine) Was() string {
	m.mu.Lock()
	rec := m.rec
	m.mu.Unlock()
	all, _ := net.Interfaces() // without them, nothing is known
	if rec.Hardware == "" || !slices.ContainsFunc(all, func(i net.Interface) bool { return i.HardwareAddr.String() == rec.Hardware }) {
		return ""
	}
	return rec.Address
}

// hardwareOf returns the hardware address of the interface that has HOST:PORT; "" if there is none, as for a name or
// behind a router.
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
