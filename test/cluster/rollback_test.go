package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// copyTo copies the data directory as a snapshot does, also while the server runs.
func (m *machine) copyTo(path string) {
	m.t.Helper()
	if m.server != nil {
		_ = m.server.Signal(syscall.SIGSTOP)
		defer m.server.Signal(syscall.SIGCONT)
		m.until("all threads are stopped", func() string {
			threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", m.server.Pid()))
			for _, thread := range threads {
				if text, err := os.ReadFile(thread); err == nil && !strings.Contains(string(text), "State:\tT") {
					return thread + " runs"
				}
			}
			return ""
		})
	}
	if out, err := exec.Command("cp", "-a", m.data, path).CombinedOutput(); err != nil {
		m.t.Fatalf("%s", out)
	}
}

// restoreFrom puts a copy in the place of the data directory.
func (m *machine) restoreFrom(path string) {
	m.t.Helper()
	if err := os.RemoveAll(m.data); err != nil {
		m.t.Fatal(err)
	}
	if err := os.Rename(path, m.data); err != nil {
		m.t.Fatal(err)
	}
}

// statusHas waits until status has a text, or has it no more.
func (m *machine) statusHas(text string, want bool) {
	m.t.Helper()
	m.until("status and "+text, func() string {
		if out, failure := m.try("status"); failure != "" || strings.Contains(out, text) != want {
			return "it says: " + out + failure
		}
		return ""
	})
}

// TestRestoredAndCloned: clones of a node and of the leader take nothing from the running ones, and
// each of the two comes back whole from a backup (D17).
func TestRestoredAndCloned(t *testing.T) {
	n := newNetwork(t)
	leader, two, clone, leaderClone := n.machine(), n.machine(), n.machine(), n.machine()
	leader.start()
	leader.run("cluster", "init")
	two.join(leader)
	leader.drives(2)
	leader.run("policy", "set", "/", "copies=hot:2")

	two.copyTo(clone.data)
	clone.start()
	clone.statusHas("node n2 is running at "+two.address, true)
	leader.statusHas("a clone of node n2 was started at "+clone.address, true)
	if text := leader.run("cluster", "status"); !strings.Contains(text, two.address+":") {
		t.Errorf("the node has lost its address: %s", text)
	}
	clone.stop()

	leader.copyTo(leaderClone.data)
	leaderClone.start()
	leaderClone.statusHas("another copy of this store is running", true)
	leaderClone.stop()
	leader.drives(2)

	// The node's backup has the claim of an earlier start of the leader.
	two.stop()
	two.copyTo(two.data + ".backup")
	two.start()
	leader.stop()
	leader.start()
	leader.drives(2)
	first, second := n.file(1<<20), n.file(1<<20)
	leader.run("put", first, "/first")
	leader.whole()
	two.stop()
	two.restoreFrom(two.data + ".backup")
	two.start()
	leader.drives(2)
	leader.whole()

	// The leader's backup has neither file on its own drive: all of it comes from the node.
	leader.run("put", second, "/second")
	leader.whole()
	leader.stop()
	leader.restoreFrom(leaderClone.data)
	leader.start()
	leader.holds("/first", first)
	leader.holds("/second", second)
	leader.whole()
	two.kill()
	leader.holds("/first", first)
	leader.holds("/second", second)
}

// TestAllVotersRestored: voters that come back from snapshots leave their newer disks alone (D17).
func TestAllVotersRestored(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 1)
	leader, _ := n.home(all...)
	for _, m := range all {
		m.copyTo(m.data + ".backup")
	}
	// A new leader claims the disks, so each is newer without a wait for its generation to grow.
	leader.stop()
	leader.start()
	leader = n.voters(3, all...)
	leader.drives(3)
	leader.run("put", n.file(1<<20), "/newer")
	leader.whole()
	for _, m := range all {
		m.kill()
	}
	had := blobsOf(all)
	if !slices.ContainsFunc(had, func(name string) bool { return strings.Contains(name, "/seg/") }) {
		t.Fatalf("the disks have no segment: %v", had)
	}
	for _, m := range all {
		m.restoreFrom(m.data + ".backup")
		m.start()
	}
	leader = n.voters(3, all...)
	n.until("all disks are refused", func() string {
		if out, failure := leader.try("drive", "list"); strings.Count(out, "is newer than the metadata of the voters") != 3 {
			return out + failure
		}
		return ""
	})
	leader.run("gc")
	leader.refused("exit status", "status", "--check")
	leader.stop()
	if has := blobsOf(all); !slices.Equal(had, has) {
		t.Errorf("the disks had %v, and have %v", had, has)
	}
}

// blobsOf lists the segments and the copies of the metadata on the one configured disk of each machine.
func blobsOf(machines []*machine) (names []string) {
	for _, m := range machines {
		config, err := os.ReadFile(m.data + ".toml")
		if err != nil {
			m.t.Fatal(err)
		}
		disk := string(regexp.MustCompile(`path = "(.*)"`).FindSubmatch(config)[1])
		for _, kind := range []string{"seg", "meta"} {
			found, _ := filepath.Glob(filepath.Join(disk, kind, "*", "*"))
			names = append(names, found...)
		}
	}
	return names
}
