package cluster

import (
	"errors"
	"syscall"

	"github.com/strakefs/strake/test/netfs"
)

// nestedExport is a read-only export inside that of doors.
const nestedExport = `
[[export]]
path = "/a/ro"
clients = ["10.0.0.0/8"]
read_only = true
any_port = true
`

// renamesExport checks that nestedExport stays read-only at all nodes when its parent is renamed, though only the first had seen it.
func (m *machine) renamesExport(nodes ...*machine) {
	t, first := m.t, nodes[0]
	t.Helper()
	first.run("mkdir", "-p", "--mode", "777", "/a/ro")
	if _, err := (netfs.NFS{Export: m.export(first, "2049")}).ReadDir("/"); err != nil {
		t.Fatal(err)
	}
	first.run("mv", "/a", "/b")
	for _, node := range nodes {
		v4 := netfs.NewNFS4(m.export(node, "2049"), "client of "+node.host)
		for door, c := range map[string]netfs.Client{"nfs3": netfs.NFS{Export: m.export(node, "2049")}, "nfs4": v4, "9p": netfs.NineP{Export: m.export(node, "564")}} {
			if err := c.Mkdir("/b/ro/d"); !errors.Is(err, syscall.EROFS) {
				t.Errorf("%s at %s, in the export: %v", door, node.host, err)
			}
			if err := c.Mkdir("/b/" + door + node.host); err != nil {
				t.Errorf("%s at %s, beside it: %v", door, node.host, err)
			}
		}
		v4.Close()
	}
}
