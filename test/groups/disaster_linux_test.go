package groups

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestGroupsAreRecoveredApart: of two groups with different voters, a recovery takes only the one that has lost its majority.
// Voters that return put their metadata aside, and the group gets new ones by itself (D17, D22).
func TestGroupsAreRecoveredApart(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full", "full", "full")
	n1, n2, n3, n4, n5 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3], c.nodes[4]
	says := func(n *node, want string, args ...string) {
		t.Helper()
		if out, _ := c.try(n, args...); !strings.Contains(out, want) {
			t.Fatalf("strake %v does not say %q:\n%s", args, want, out)
		}
	}
	await := func(n *node, args ...string) {
		t.Helper()
		harness.Eventually(t, "a command succeeds", func() error { _, err := c.try(n, args...); return err })
	}
	kill := func(nodes ...*node) {
		for _, n := range nodes {
			n.server.Kill()
		}
	}
	start := func(nodes ...*node) {
		for _, n := range nodes {
			c.ok(n.server.Restart(c.serve(n)))
		}
	}
	aside := func(dir string, nodes ...*node) {
		t.Helper()
		harness.Until(t, "one of them puts its log aside", func() bool {
			return slices.ContainsFunc(nodes, func(n *node) bool { _, err := os.Stat(filepath.Join(n.data, dir, "before", "raft")); return err == nil })
		})
	}
	voters := func(want ...string) {
		t.Helper()
		c.awaitGroup(fmt.Sprint("has the voters ", want), func(g api.ClusterGroup) bool { return slices.Equal(g.Voters, want) })
	}
	kit, drive := filepath.Join(c.dir, "kit"), filepath.Join(n2.data, "drives", "main")
	c.run(n1, "cluster", "group", "create")
	voters("n1", "n4", "n5")
	await(n1, "cluster", "check")
	c.run(n1, "volume", "create", "far", "--group", "1")
	c.run(n1, "kit", "create", "-o", kit)
	c.run(n1, "flush", "--copies")

	t.Log("nothing is lost")
	fresh := &node{data: filepath.Join(c.dir, "fresh")}
	says(fresh, "the kit opens group 1", "recover", kit, "--drive", drive, "--dry-run")
	says(fresh, "group 0 has its majority", "recover", kit, "--drive", drive, "--yes")

	t.Log("group 1 loses its majority")
	kill(n5)
	await(n1, "put", kit, "/first", "--volume", "far") // so n1 has the whole log
	kill(n4, n2)
	says(n2, "stop the server of node n1", "cluster", "recover", "--alone")
	start(n2)
	kill(n1)
	says(n1, "nothing was changed", "cluster", "recover", "--alone", "--group", "0")
	says(n1, "group 0 has its majority", "cluster", "recover", "--alone")
	start(n1)
	voters("n1", "n2", "n3")
	start(n4, n5)
	await(n4, "put", kit, "/second", "--volume", "far")
	aside("groups/1", n4)
	aside("groups/1", n5)
	await(n1, "cluster", "check")
	await(n1, "flush", "--copies")

	t.Log("all voters of both groups are lost, and two return")
	leader := c.leader() // whose name the new machine takes
	kill(n1, n2, n3, n5)
	c.ok(os.Rename(filepath.Join(leader.data, "drives", "main"), filepath.Join(c.dir, "disk")))
	c.ok(os.RemoveAll(leader.data))
	others := slices.DeleteFunc([]*node{n1, n2, n3}, func(n *node) bool { return n == leader })
	password := filepath.Join(others[0].data, "password")
	says(leader, "metadata group 1:", "fsck", "--rebuild", "--drive", filepath.Join(c.dir, "disk"), "--password-file", password, "--config", leader.data+".toml")
	c.ok(exec.Command("cp", password, leader.data).Run())
	start(leader)
	await(n4, "volume", "list", "--group", "1") // while it has no voters
	start(n5)
	voters(leader.name, "n4", "n5")
	for _, n := range others { // so that no heartbeat tells them
		await(leader, "cluster", "remove", n.name, "--lose", "--yes")
	}
	start(others...)
	aside(".", others...)
	aside("groups/1", others...)
	await(leader, "cat", "/first", "--volume", "far")
	await(leader, "cat", "/second", "--volume", "far")
}
