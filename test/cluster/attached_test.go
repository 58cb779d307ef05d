package cluster

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/test/netfs"
)

// attached is a machine that has a disk alone, and a locked file open by 9P, at one node. Kernels do not connect again to
// either door.
type attached struct {
	client, node *machine
	name         string // of the disk, and of the file
	disk         netfs.Disk
	file         netfs.File
	data         []byte // written to both, and not synced
}

// export is the volume at a door of a node.
func (m *machine) export(node *machine, port string) netfs.Export {
	return netfs.Export{Root: "/", Dial: func(ctx context.Context) (net.Conn, error) { return m.dial(ctx, node.address+":"+port) }}
}

// attach connects to a node, and writes.
func (m *machine) attach(node *machine) *attached {
	m.t.Helper()
	a := &attached{client: m, node: node, name: "at-" + node.host, data: make([]byte, 1<<20)}
	rand.Read(a.data)
	node.run("device", "create", a.name, "1GiB")
	a.ok(netfs.NFS{Export: m.export(node, "2049")}.Create("/"+a.name, nil, true))
	conn, err := m.dial(m.t.Context(), node.address+":10809")
	a.ok(err)
	a.disk, err = netfs.Attach(conn, a.name+":exclusive")
	a.ok(err)
	a.file, err = netfs.NineP{Export: m.export(node, "564")}.Open("/" + a.name)
	a.ok(err)
	if locked, err := a.file.TryLock(); !locked {
		m.t.Fatalf("no lock by 9P at %s: %v", node.host, err)
	}
	a.write()
	return a
}

func (a *attached) ok(err error) {
	a.client.t.Helper()
	if err != nil {
		a.client.t.Fatalf("a client of %s: %v", a.node.host, err)
	}
}

// write writes other data.
func (a *attached) write() {
	a.client.t.Helper()
	rand.Read(a.data)
	a.ok(errors.Join(a.disk.Pwrite(0, a.data, false), a.file.Pwrite(0, a.data)))
}

// seenAt checks that another node knows of the client, its claim and its lock.
func (a *attached) seenAt(other *machine) {
	t := a.client.t
	t.Helper()
	other.refused("is in use", "device", "remove", a.name)
	if locked, err := (netfs.NFS{Export: a.client.export(other, "2049")}).Locked("/" + a.name); !locked {
		t.Errorf("NLM at %s does not see a lock at %s: %v", other.host, a.node.host, err)
	}
	if locks := other.run("lock", "list"); !strings.Contains(locks, "9p") || !strings.Contains(locks, "nbd") {
		t.Errorf("the locks lack their doors:\n%s", locks)
	}
	other.until("the client is listed", func() string {
		if slices.ContainsFunc(told[api.Clients](other, "devices").Clients, func(c api.Client) bool {
			return c.Door == "nbd" && c.Path == a.name && strings.HasPrefix(c.Address, a.client.address+":")
		}) {
			return ""
		}
		return other.run("devices")
	})
}

// detach syncs over the same connections, closes them, and reads by NFS at another node.
func (a *attached) detach(other *machine) {
	a.client.t.Helper()
	a.ok(errors.Join(a.disk.Pwrite(0, a.data[:1], true), a.disk.Close(), a.file.Unlock(), a.file.Close()))
	got, err := netfs.NFS{Export: a.client.export(other, "2049")}.Read("/" + a.name)
	if a.ok(err); !bytes.Equal(got, a.data) {
		a.client.t.Errorf("what was written by 9P at %s differs at %s", a.node.host, other.host)
	}
	conn, err := a.client.dial(a.client.t.Context(), other.address+":10809")
	a.ok(err)
	disk, err := netfs.Attach(conn, a.name+":exclusive")
	a.ok(err)
	got, err = disk.Pread(0, len(a.data))
	if a.ok(errors.Join(err, disk.Close())); !bytes.Equal(got, a.data) {
		a.client.t.Errorf("what was written by NBD at %s differs at %s", a.node.host, other.host)
	}
}

// followAddress uses a virtual address while it moves between two nodes that do not lead. The first node runs on, and nothing
// tells it that its client has gone.
func (m *machine) followAddress(from, to *machine, disk string) {
	const virtual = "10.20.0.200"
	t := m.t
	t.Helper()
	for _, node := range []*machine{from, to} {
		a := &attached{client: m, node: node}
		node.ns.IP("addr add " + virtual + "/32 dev eth0")
		m.ns.IP("neigh flush all")
		conn, err := m.dial(t.Context(), virtual+":10809")
		a.ok(err)
		t.Cleanup(func() { _ = conn.Close() })
		d, err := netfs.Attach(conn, disk+":exclusive")
		a.ok(err)
		a.ok(d.Pwrite(0, []byte(node.host), false))
		if caller := a.calledBack(virtual); caller != virtual {
			t.Errorf("the lock manager calls a client of %s from %s", virtual, caller)
		}
		node.ns.IP("addr del " + virtual + "/32 dev eth0")
	}
}

// calledBack has the lock manager at an address look for the client's port mapper, and returns from where it did.
func (a *attached) calledBack(server string) string {
	a.client.t.Helper()
	var l *net.TCPListener
	a.ok(a.client.ns.Do(func() (err error) {
		l, err = net.ListenTCP("tcp4", &net.TCPAddr{Port: 111})
		return err
	}))
	defer l.Close()
	from := oncrpc.Caller{Dial: a.client.dial}
	call := rpcmsg.Call{Program: nlm.Program, Version: nlm.Version4, Procedure: nlm.ProcTestMsg}
	_, err := from.Call(a.client.t.Context(), "tcp", server+":2049", call, new(nlm.TestArgs).Append(nil, nlm.Version4))
	a.ok(errors.Join(err, l.SetDeadline(time.Now().Add(bearable))))
	c, err := l.AcceptTCP()
	a.ok(err)
	defer c.Close()
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	return host
}
