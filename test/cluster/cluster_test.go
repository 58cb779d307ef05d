package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestLife: a store becomes the first node of a cluster with its data, while it runs. Then a node
// dies, returns, dies for good, and is removed; and another leaves. All data can be read at every
// moment, and written, and comes to have all its copies again.
func TestLife(t *testing.T) {
	n := newNetwork(t)
	home, two, three := n.machine(), n.machine(), n.machine()
	home.start()
	before, during, after := n.file(5<<20), n.file(30<<20), n.file(20<<20)
	home.run("put", before, "/before")
	home.run("cluster", "init", "--manual")
	two.join(home)
	three.join(home)
	home.drives(3)
	home.run("policy", "set", "/", "copies=hot:2")
	if n.enterGroup(home, two, three); n.group != 0 {
		home.run("put", before, "/before")
	}
	home.run("put", during, "/during")
	home.whole()
	used := 0
	for _, d := range told[api.Drives](home, "drive", "list").Drives {
		if d.Segments > 0 {
			used++
		}
	}
	if used < 2 {
		t.Errorf("two copies are on %d nodes", used)
	}

	three.kill()
	home.holds("/before", before)
	home.holds("/during", during)
	home.run("put", after, "/after")
	home.until("the home says that a node is away", func() string {
		if text := home.run("status"); !strings.Contains(text, "node n3 is unreachable") {
			return text
		}
		return ""
	})
	home.stop()
	home.start() // without what it had in memory
	for path, local := range map[string]string{"/before": before, "/during": during, "/after": after} {
		home.holds(path, local)
	}

	three.start()
	home.drives(3)
	home.whole()

	home.run("job", "start", "scrub", "deep", "--wait")
	if s := told[api.Status](n.firstLeader(home), "status").Scrubs; len(s) != 1 || s[0].Bad != 0 || s[0].Bytes < 2*50<<20 {
		t.Errorf("a scrub of all nodes: %+v", s)
	}

	three.kill()
	home.run("cluster", "remove", "n3")
	home.whole()
	home.drives(2) // those of n3 are forgotten when nothing needs them
	for path, local := range map[string]string{"/before": before, "/during": during, "/after": after} {
		home.holds(path, local)
	}
	three.start()
	three.until("a removed node is told so", func() string {
		if text := three.run("status"); !strings.Contains(text, "was removed from the cluster") {
			return text
		}
		return ""
	})
	if c := told[api.Cluster](home, "cluster", "status"); len(c.Nodes) != 2+len(n.bystanders) {
		t.Errorf("the cluster has %d nodes", len(c.Nodes))
	}
	three.stop()
	three.join(home) // as a new node, with what its disk has of before
	home.drives(3)

	home.setCopies("hot:1")
	if v := told[api.ClusterLeft](two, "cluster", "leave", "--wait"); !v.HasLeft {
		t.Fatalf("n2 has not left: %+v", v)
	}
	home.drives(2)
	for path, local := range map[string]string{"/before": before, "/during": during, "/after": after} {
		home.holds(path, local)
	}
}

// TestLeaveWaitsForItsData: a node whose copies have no other place has not left yet, says so, and stays a member.
func TestLeaveWaitsForItsData(t *testing.T) {
	harness.NightlyOnly(t) // the command waits before it gives that answer
	n := newNetwork(t)
	leader, two := n.machine(), n.machine()
	leader.start()
	leader.run("cluster", "init", "--manual")
	two.join(leader)
	leader.drives(2)
	leader.setCopies("hot:2")
	file := n.file(5 << 20)
	leader.run("put", file, "/file")
	leader.whole()

	if out := two.run("cluster", "leave", "--yes"); !strings.Contains(out, "node n2 has not left yet: Strake moves ") {
		t.Errorf("its data has no other place, and leaving says:\n%s", out)
	}
	if c := told[api.Cluster](leader, "cluster", "status"); len(c.Nodes) != 2 {
		t.Errorf("n2 has not left, but the cluster has %+v", c.Nodes)
	}
	leader.setCopies("hot:1")
	if out := two.run("cluster", "leave", "--yes", "--wait"); !strings.Contains(out, "node n2 has left the cluster") {
		t.Errorf("one copy is enough now, and leaving says:\n%s", out)
	}
	leader.holds("/file", file)
}

// TestDiskOfNode: a disk of a node dies. What the home says to do about it works as it is said.
func TestDiskOfNode(t *testing.T) {
	n := newNetwork(t)
	home, two := n.machine(), n.machine()
	home.start()
	home.run("cluster", "init")
	at := filepath.Join(t.TempDir(), "disk")
	lend := func(name string) {
		two.config(fmt.Sprintf("[[drive]]\nname = %q\npath = %q\n", name, at))
	}
	lend("disk1")
	two.join(home)
	home.drives(2)
	home.run("policy", "set", "/", "copies=hot:2")
	home.run("setup", "--decline", "kit")
	n.enterGroup(home, two)
	file := n.file(5 << 20)
	home.run("put", file, "/file")
	home.whole()

	if err := os.Rename(at, at+"-dead"); err != nil {
		t.Fatal(err)
	}
	var told string
	home.until("the home says what to do", func() string {
		told = home.run("notice", "list", "--open")
		if !strings.Contains(told, "replace its [[drive]] in the configuration of n2 by one with a new name, and restart the server there. Then run 'strake drive remove n2/disk1'.") ||
			!strings.Contains(told, "have fewer copies than they should") {
			return told
		}
		return ""
	})
	if strings.Contains(told, "drive replace") {
		t.Errorf("a disk of a node is to be replaced by a command: %s", told)
	}
	home.refused("run 'strake drive remove n2/disk1'", "drive", "replace", "n2/disk1", at)
	two.stop()
	lend("disk2")
	two.start()
	home.until("the new disk is a drive", func() string {
		if text := home.run("drive", "list"); !strings.Contains(text, " n2/disk2 ") {
			return text
		}
		return ""
	})
	home.refused("run 'strake drive remove n2/disk1'", "drive", "replace", "n2/disk1", "n2:"+at)
	if out := home.run("drive", "remove", "n2/disk1", "--wait"); !strings.Contains(out, "is removed") {
		t.Error(out)
	}
	home.drives(2)
	home.whole()
	home.holds("/file", file)
	if text := home.run("notice", "list", "--open"); strings.Contains(text, "warning") {
		t.Errorf("a warning is still open:\n%s", text)
	}
}

// TestRefused: what is wrong is refused with what to do, and the cluster goes on.
func TestRefused(t *testing.T) {
	n := newNetwork(t)
	home, two, other, late := n.machine(), n.machine(), n.machine(), n.machine()
	home.start()
	home.refused("'strake cluster init' makes one", "cluster", "invite")
	home.run("cluster", "init")
	home.refused("leader of a cluster already", "cluster", "init")
	home.refused("cannot leave the cluster", "cluster", "leave")
	home.refused("cannot be removed", "cluster", "remove", "n1")
	other.start()
	other.run("cluster", "init")
	other.refused("holds a store of its own", "cluster", "join", home.invite())

	used := home.invite()
	two.run("cluster", "join", "--name", "n2", used)
	short := home.invite("--for", "1s")
	foreign := other.invite("--address", home.address+":7425")
	forged := home.invite()
	forged = forged[:len(forged)-9] + "AAAA" + forged[len(forged)-5:]
	time.Sleep(time.Second) // the short invite expires
	for why, args := range map[string][]string{
		"used already":                              {used},
		"the invite expired at":                     {short},
		"incomplete, or was changed":                {forged},
		"not in the cluster that the invite is for": {foreign},
		"this is not an invite":                     {"hello"},
		"there is a node named n2 already":          {home.invite(), "--name", "n2"},
		"is not a valid node name":                  {home.invite(), "--name", "N/2"},
		"10.20.0.99:7425":                           {home.invite("--address", "10.20.0.99:7425")},
	} {
		late.refused(why, append([]string{"cluster", "join"}, args...)...)
	}

	// A disk that is full or cannot be written, and one that is not there.
	small := filepath.Join(t.TempDir(), "small")
	mounted(t, small, "size=300m")
	two.config(`
[[drive]]
name = "small"
path = "` + small + `/strake"
reserve = "280MiB"

[[drive]]
name = "none"
path = "/proc/none"
`)
	two.start()
	home.drives(2)
	home.until("the home names a drive that cannot be lent", func() string {
		if text := home.run("cluster", "status"); !strings.Contains(text, "drive none: ") {
			return text
		}
		return ""
	})
	file := n.file(40 << 20)
	home.run("put", file, "/full")
	two.stop()
	if out, err := exec.Command("mount", "-o", "remount,ro", small).CombinedOutput(); err != nil {
		t.Fatalf("%s", out)
	}
	two.start()
	home.until("the home says that the disk is read-only", func() string {
		if text := home.run("status"); !strings.Contains(text, "read-only file system") {
			return text
		}
		return ""
	})
	home.run("put", n.file(10<<20), "/readonly")
	home.holds("/full", file)
}

// mounted mounts a small disk until the end of the test.
func mounted(t *testing.T, dir, options string) {
	t.Helper()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", options, "tmpfs", dir).CombinedOutput(); err != nil {
		t.Skipf("this machine does not let a test mount a disk: %s", out)
	}
	t.Cleanup(func() { _ = exec.Command("umount", "-l", dir).Run() })
}

// TestOldHome: a copy of the home is refused at the drives of other nodes, until a person says that
// it is the one. From then on the other changes nothing there any more (D7).
func TestOldHome(t *testing.T) {
	n := newNetwork(t)
	home, two, next := n.machine(), n.machine(), n.machine()
	home.start()
	home.run("cluster", "init")
	two.join(home)
	home.drives(2)
	home.stop()
	if out, err := exec.Command("cp", "-a", home.data, next.data).CombinedOutput(); err != nil {
		t.Fatalf("%s", out)
	}
	home.start()
	home.drives(2)
	next.start()
	next.until("a copy is refused", func() string {
		if text := next.run("status"); !strings.Contains(text, "another copy of this store") {
			return text
		}
		return ""
	})
	home.drives(2)

	next.run("drive", "set", "n2/main", "--take-over")
	next.drives(2)
	home.until("the old home is refused", func() string {
		if text := home.run("drive", "show", "n2/main"); !strings.Contains(text, "another") {
			return text
		}
		return ""
	})
	two.stop()
	two.start()
	next.drives(2)
	if text := home.run("drive", "show", "n2/main"); strings.Contains(text, "state     online \n") {
		t.Errorf("after a restart of the node the old home has its drive again: %s", text)
	}
}

// TestHomeDies: another node becomes the home, with what its own drive has of the metadata. The
// other nodes follow it, though they have seen a newer term than that knows.
func TestHomeDies(t *testing.T) {
	n := newNetwork(t)
	home, two, three := n.machine(), n.machine(), n.machine()
	home.start()
	home.run("cluster", "init", "--manual")
	two.join(home)
	three.join(home)
	home.drives(3)
	home.run("policy", "set", "/", "copies=hot:2")
	file := n.file(20 << 20)
	home.run("put", file, "/file")
	home.whole()
	home.stop()
	home.start()
	home.drives(3)
	home.kill()
	password := filepath.Join(t.TempDir(), "password")
	if err := os.Rename(filepath.Join(home.data, "password"), password); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(home.data); err != nil {
		t.Fatal(err)
	}

	two.stop()
	disk := filepath.Join(two.data, "drives", "main")
	two.data += "-home"
	two.config("[data]\npassword_file = \"" + password + "\"\n")
	if _, failure := two.try("fsck", "--rebuild", "--config", two.data+".toml", "--drive", disk); !strings.Contains(failure, "exit status 3") { // the dead drive is a problem
		t.Fatal(failure)
	}
	two.start()
	two.holds("/file", file)
	two.run("cluster", "remove", "n2")
	two.run("drive", "remove", "main")
	two.whole()
	two.drives(2)
	if c := told[api.Cluster](two, "cluster", "status"); len(c.Nodes) != 2 || c.Nodes[0].Address != "10.20.0.2:7425" {
		t.Errorf("nodes %+v", c.Nodes)
	}
}
