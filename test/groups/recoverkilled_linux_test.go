package groups

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestStartFinishesKilledRecovery kills 'strake recover' between two groups.
func TestStartFinishesKilledRecovery(t *testing.T) {
	harness.NightlyOnly(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full")
	await := func(n *node, args ...string) {
		t.Helper()
		harness.Eventually(t, "a command succeeds", func() error { _, err := c.try(n, args...); return err })
	}
	kit, disk, leader := filepath.Join(c.dir, "kit"), filepath.Join(c.dir, "disk"), c.nodes[0]
	c.run(leader, "cluster", "group", "create")
	c.awaitGroup("has three voters", func(g api.ClusterGroup) bool { return len(g.Voters) == 3 })
	await(leader, "cluster", "check")
	c.run(leader, "volume", "create", "far", "--group", "1")
	c.run(leader, "kit", "create", "-o", kit)
	await(leader, "put", leader.data+".toml", "/file", "--volume", "far")
	await(leader, "flush", "--copies")
	leader = c.leader() // whose name the new machine takes
	for _, n := range c.nodes {
		n.server.Kill()
	}
	c.ok(os.Rename(filepath.Join(leader.data, "drives", "main"), disk))
	for _, n := range c.nodes {
		c.ok(os.RemoveAll(n.data))
	}

	// Opening the pipe blocks, so the command cannot get past group 1.
	keys := filepath.Join(disk, ".strake", "groups", "1", "meta", "keyring")
	c.ok(os.Rename(keys, kit+".keys"))
	c.ok(syscall.Mkfifo(keys, 0o600))
	cmd := c.net.Command(c.strake, "recover", kit, "--yes", "--drive", disk, "--data", leader.data, "--config", leader.data+".toml")
	stderr, err := cmd.StderrPipe()
	c.ok(err)
	c.ok(cmd.Start())
	for lines := bufio.NewScanner(stderr); lines.Scan() && !strings.Contains(lines.Text(), "metadata group 1:"); {
		t.Log(lines.Text())
	}
	refuses := func(want string) {
		t.Helper()
		if out, _ := c.serve(leader).CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("a start does not say %q:\n%s", want, out)
		}
	}
	refuses("is running")
	c.ok(cmd.Process.Kill())
	cmd.Wait()
	c.ok(os.Rename(kit+".keys", keys))

	c.ok(os.Rename(disk, disk+".unmounted"))
	refuses("cannot be read")
	c.ok(os.Rename(disk+".unmounted", disk))
	c.ok(leader.server.Restart(c.serve(leader)))
	await(leader, "cat", "/file", "--volume", "far")
}
