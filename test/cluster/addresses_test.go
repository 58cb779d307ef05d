package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// moveTo gives the machine its address in another subnet, such as "10.21.0".
func (m *machine) moveTo(subnet string) {
	m.t.Helper()
	m.address = subnet + m.address[strings.LastIndex(m.address, "."):]
	m.ns.IP("addr flush dev eth0")
	m.ns.IP("addr add " + m.address + "/24 dev eth0")
}

// TestAddressesChange: after a new router, the nodes and a mount find each other by themselves. Without multicast and
// without a quorum, a node names the missing voters and the command, which works.
func TestAddressesChange(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 0)
	one, two, three, client := all[0], all[1], all[2], n.machine()
	leader, _ := n.home(all...)
	dir := client.mount(leader, one)
	file := n.file(1 << 20)
	leader.run("put", file, "/file")

	for _, m := range all {
		m.kill()
	}
	client.moveTo("10.21.0")
	for _, m := range all {
		m.moveTo("10.21.0")
		m.start()
	}
	leader = n.voters(3, all...)
	leader.drives(3)
	leader.holds("/file", file)
	written := make(chan error, 1)
	go func() { written <- os.WriteFile(filepath.Join(dir, "after"), []byte("text"), 0o600) }()
	select {
	case err := <-written:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(2 * time.Minute):
		t.Fatal("the mount has not followed")
	}

	for _, m := range all {
		m.kill()
		m.moveTo("10.22.0")
		m.config("multicast = false\n" + door)
	}
	one.start()
	two.start()
	out, failure := one.try("cluster", "status", "--json")
	var c api.Cluster
	if err := json.Unmarshal([]byte(out), &c); err != nil || c.Outage == nil || len(c.Nodes) != 3 || c.Nodes[2].State != api.NodeUnreachable {
		t.Fatalf("without a quorum: %s%s", out, failure)
	}
	if !strings.Contains(failure, "Missing: n2 (") || !strings.Contains(failure, "; n3 (") || !strings.Contains(failure, "'strake cluster find ADDRESS...'") {
		t.Errorf("cluster status says: %s", failure)
	}
	if v, code := two.check(); code != "2" || len(v.Findings) != 1 || !strings.Contains(v.Findings[0].Text, "Missing: n1 (") {
		t.Errorf("cluster check exits with %s: %+v", code, v)
	}
	one.refused("is not an address", "cluster", "find", "http://"+two.address)
	one.refused("not every address has a node", "cluster", "find", client.address)
	one.run("cluster", "find", two.address)
	leader = n.voters(2, all...)
	three.start()
	leader.run("cluster", "find", three.address)
	n.voters(3, all...).holds("/file", file)
}
