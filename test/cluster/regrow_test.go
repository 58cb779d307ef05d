package cluster

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestRecoverFromFollower: the recovered machine has the leader's name, so it is told to remove that node's drive, not the node.
func TestRecoverFromFollower(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	if n.group != 0 {
		t.Skip("the name comes from group 0")
	}
	leader, _ := n.home(all...)
	follower := all[slices.IndexFunc(all, func(m *machine) bool { return m != leader })]
	kit := filepath.Join(t.TempDir(), "kit")
	leader.run("kit", "new", "-o", kit)
	leader.run("debug", "quiesce")
	follower.kill() // first, so that its drive sees no other leader
	for _, m := range slices.Concat(all, n.bystanders) {
		if m != follower {
			m.kill()
		}
	}
	if err := os.RemoveAll(leader.data); err != nil { // the recovery would find its drive
		t.Fatal(err)
	}
	m := n.machine()
	m.config(door)
	out := m.run("recover", kit, "--yes", "--drive", filepath.Join(follower.data, "drives", "main"))
	if !strings.Contains(out, "this machine is now node "+leader.host+":") || strings.Contains(out, "cluster remove "+leader.host) ||
		!strings.Contains(out, "gone for good: strake drive remove") {
		t.Error(out)
	}
}

// TestRecoveredClusterGrows: keys and passwords from after a recovery survive new voters, a failover and a
// second recovery with the same kit (D22).
func TestRecoveredClusterGrows(t *testing.T) {
	n := newNetwork(t)
	kit, password := filepath.Join(t.TempDir(), "kit"), filepath.Join(t.TempDir(), "password")
	recoverFrom := func(leader *machine, lost []*machine) *machine {
		leader.run("flush", "--copies")
		for _, m := range lost {
			m.kill()
		}
		m := n.machine()
		m.config(door)
		m.run("recover", kit, "--yes", "--drive", filepath.Join(leader.data, "drives", "main"))
		m.start()
		return m
	}
	old := n.trio("hot:3", 0)
	old, n.bystanders = append(old, n.bystanders...), nil // they are lost too
	first := n.firstLeader(old...)
	before, after := n.file(1<<20), n.file(1<<20)
	first.run("put", before, "/before")
	first.run("kit", "new", "-o", kit)

	recovered := recoverFrom(first, old)
	recovered.run("key", "rotate", cmp.Or(n.volume, "main"))
	recovered.run("put", after, "/after")
	for _, m := range old {
		if m != first {
			recovered.run("cluster", "remove", m.host)
		}
	}
	all := []*machine{recovered, n.machine(), n.machine()}
	for _, m := range all[1:] {
		m.config(door)
		m.join(recovered)
	}
	recovered.drives(len(old) + 2)
	recovered.run("cluster", "voters", first.host, all[1].host, all[2].host)
	recovered.host = first.host // it has the name of the lost leader
	leader := n.voters(3, all...)
	leader.holds("/after", after)

	if err := os.WriteFile(password, []byte("a new password\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	leader.run("key", "passwd", "--new-file", password)
	leader.kill()
	others := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == leader })
	next, _ := n.home(others...)
	leader.start()
	n.voters(3, all...)

	again := recoverFrom(next, all)
	again.holds("/before", before)
	again.holds("/after", after)
}
