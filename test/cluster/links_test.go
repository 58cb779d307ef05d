package cluster

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestVolumesOfGroups: commands and mounts find a volume whatever group keeps it. A mount on a node does not need the home of
// the first group, and one of another machine goes on when either home dies.
func TestVolumesOfGroups(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	client := n.machine()
	for _, m := range all {
		m.config(door)
	}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	home := n.voters(3, all...)
	home.run("cluster", "group", "add")
	g := n.groups(1, all...)[0]

	home.run("volume", "create", "far", "--group", "1")
	if out := home.run("volume", "show", "far"); !strings.Contains(out, "copies=hot:2") {
		t.Errorf("a new volume does not have the copies of the default one:\n%s", out)
	}
	file := n.file(3 << 20)
	home.run("put", file, "/file", "--volume", "far")
	for _, m := range all {
		m.same("far", "/file", file)
	}

	var near *machine // neither home is on it
	for _, m := range all {
		if m != home && m.host != g.Leader {
			near = m
		}
	}
	byNode := newAppender(t, filepath.Join(near.mountOn("far"), "near"))
	byServer := newAppender(t, filepath.Join(client.mount(home, one, "--volume", "far"), "far"))
	byNode.reach(10)
	byServer.reach(10)
	t.Logf("%s dies, the home of the first group", home.host)
	home.kill()
	byNode.reach(20)
	t.Logf("the pause of the mount on a node was %v", time.Duration(byNode.longest.Load()))
	byServer.reach(20)
	t.Logf("the pause of the mount elsewhere was %v", time.Duration(byServer.longest.Load()))
	home.start()
	g = n.groups(1, all...)[0]

	for _, m := range all {
		if m.host == g.Leader && m != near {
			t.Logf("%s dies, the home of group 1", m.host)
			m.kill()
			byNode.reach(20)
			byServer.reach(20)
			m.start()
		}
	}
	byNode.end()
	byServer.end()
	n.groups(1, all...)
	home, _ = n.home(all...)
	byNode.check(home.run("cat", "/near", "--volume", "far"))
	byServer.check(home.run("cat", "/far", "--volume", "far"))

	t.Log("a volume of the first group moves to the other and back, while it is mounted")
	home.run("volume", "create", "moved", "--group", "0")
	home.run("put", file, "/file", "--volume", "moved")
	byNode = newAppender(t, filepath.Join(near.mountOn("moved"), "near"))
	for _, group := range []string{"1", "0"} {
		home.run("volume", "move", "moved", "--group", group, "--wait")
		byNode.reach(20)
		for _, m := range all {
			m.same("moved", "/file", file)
		}
	}
	t.Logf("its longest pause was %v", time.Duration(byNode.longest.Load()))
	byNode.end()
	byNode.check(home.run("cat", "/near", "--volume", "moved"))
	if out := home.run("volume", "list"); !strings.Contains(out, "far") {
		t.Errorf("the volumes are\n%s", out)
	}
}

// mountOn mounts a volume on a node, as its administrator does.
func (m *machine) mountOn(volume string) (dir string) {
	m.t.Helper()
	dir = filepath.Join(m.t.TempDir(), "files")
	if out, err := m.command(m.t.Context(), "mount", dir, "--volume", volume, "--data", m.data).CombinedOutput(); err != nil {
		m.t.Fatalf("mount: %v\n%s", err, out)
	}
	m.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		_ = m.command(ctx, "umount", "--force", dir, "--data", m.data).Run()
		_ = exec.Command("umount", "-l", dir).Run()
	})
	return dir
}
