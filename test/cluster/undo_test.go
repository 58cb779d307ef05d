package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

// TestUndoRollback: a tree on three nodes is whole after a wrong rollback, a gc and an undo, each run on another voter.
func TestUndoRollback(t *testing.T) {
	harness.NightlyOnly(t)
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	source := filepath.Join(strings.TrimSpace(string(goroot)), "src")
	n := newNetwork(t)
	all, removed := []*machine{n.machine(), n.machine(), n.machine()}, n.machine()
	one, two := all[0], all[1]
	for _, m := range all { // a cluster refuses gc --now
		m.config("[gc]\ndelay = \"1ms\"\n[backup]\nage = \"100ms\"\n[[drive]]\nname = \"disk\"\npath = \"" + m.data + "-disk\"\n")
	}
	one.start()
	one.run("cluster", "init")
	two.join(one)
	all[2].join(one)
	n.voters(3, all...)
	one.hasCopies("main", "hot:2")
	removed.join(one, "--role", "gateway")
	one.run("policy", "set", "/", "trash=off")
	one.run("sync", source+"/image", "strake:/image")
	one.run("flush", "--copies")
	at := time.Now().UTC().Format(time.RFC3339Nano)
	removed.stop()
	one.run("cluster", "remove", removed.host)
	one.run("sync", source+"/net", "strake:/net")
	one.run("flush", "--copies")

	n.restoreOn(one, all, "--at", at)
	one.holdsTree("/image", source+"/image")
	one.refused("no such file", "stat", "/net")
	if _, c := n.home(all...); len(c.Nodes) != len(all) {
		t.Errorf("the removed node is back: %+v", c.Nodes)
	}
	one.run("rm", "-r", "/image")
	one.run("gc")
	between := n.file(2 << 20)
	one.run("put", between, "/between")

	_, rescued, _ := strings.Cut(n.restoreOn(two, all, "--undo"), "copied to ")
	rescued, _, _ = strings.Cut(rescued, ":")
	two.run("gc")
	two.holdsTree("/image", source+"/image")
	two.holdsTree("/net", source+"/net")
	two.holds(rescued+"/between", between)
	two.whole()
	two.run("fsck", "--online", "--deep")
}

// TestUndoInGroup: a further metadata group goes back and forth in the data directory of its leader.
func TestUndoInGroup(t *testing.T) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	n.voters(3, all...)
	one.run("cluster", "group", "add")
	leader := func() *machine { return named(all, n.groups(1, all...)[0].Leader) }
	leader().run("volume", "create", "far", "--group", "1", "--policy", "copies=hot:2")
	early, late := n.file(2<<20), n.file(2<<20)
	one.run("put", early, "/early", "--volume", "far")
	one.run("flush", "--copies")
	at := time.Now().UTC().Format(time.RFC3339Nano)
	one.run("put", late, "/late", "--volume", "far")

	n.restoreOn(leader(), all, "--group", "1", "--at", at)
	leader().same("far", "/early", early)
	one.refused("no such file", "stat", "/late", "--volume", "far")
	n.restoreOn(leader(), all, "--group", "1", "--undo")
	leader().same("far", "/late", late)
}

// TestQuarantineOutlivesNodes: what a rollback has quarantined keeps all its copies when one node leaves and another dies.
func TestQuarantineOutlivesNodes(t *testing.T) {
	for _, group := range []int{0, 1} {
		t.Run(fmt.Sprint("group", group), func(t *testing.T) { quarantineOutlivesNodes(t, group) })
	}
}

func quarantineOutlivesNodes(t *testing.T, group int) {
	harness.NightlyOnly(t)
	n := newNetwork(t)
	voters, leaving, dying := []*machine{n.machine(), n.machine(), n.machine()}, n.machine(), n.machine()
	one, inGroup := voters[0], fmt.Sprint("--group=", group)
	one.start()
	one.run("cluster", "init")
	voters[1].join(one)
	voters[2].join(one)
	n.voters(3, voters...)
	if group != 0 {
		one.run("cluster", "group", "add")
	}
	leader := func() *machine {
		if group == 0 {
			return n.firstLeader(voters...)
		}
		return named(voters, n.groups(1, voters...)[0].Leader)
	}
	leaving.join(one, "--role", "storage")
	dying.join(one, "--role", "storage")
	leader().in(group).drives(5)
	one.run("volume", "create", "data", inGroup, "--policy", "copies=hot:2")
	one.run("flush", "--copies")
	at := time.Now().UTC().Format(time.RFC3339Nano)
	var files []string
	for i := range 30 { // enough for each drive to get some
		files = append(files, n.file(1<<20))
		one.run("put", files[i], fmt.Sprint("/", i), "--volume", "data")
	}
	one.run("flush", "--copies")
	n.restoreOn(leader(), append([]*machine{leaving, dying}, voters...), inGroup, "--at", at)
	wantCopiesOn := func(drives int) {
		t.Helper()
		leader().in(group).drives(drives)
		q := told[api.Quarantine](one, "quarantine", "list")
		if len(q.Items) != 1 || len(q.Items[0].Drives) != drives || q.Bytes < int64(2*len(files))<<20 {
			t.Fatalf("want two copies of %d MiB on %d drives, got %+v", len(files), drives, q)
		}
	}
	wantCopiesOn(5)
	leaving.run("cluster", "leave", "--wait")
	wantCopiesOn(4)
	dying.kill()
	if err := os.RemoveAll(dying.data); err != nil {
		t.Fatal(err)
	}
	n.until("the dead node is removed", func() string { _, failure := one.try("cluster", "remove", dying.host); return failure })
	wantCopiesOn(3)

	n.restoreOn(leader(), voters, inGroup, "--undo")
	for i, file := range files {
		leader().same("data", fmt.Sprint("/", i), file)
	}
}

// restoreOn stops all nodes, runs 'meta restore' on m, and starts them again, as the manual says. It returns the output.
func (n *network) restoreOn(m *machine, all []*machine, flags ...string) string {
	n.t.Helper()
	if leader, _ := n.home(all...); leader != m {
		m.run("cluster", "move", m.host)
	}
	others := slices.DeleteFunc(slices.Clone(all), func(o *machine) bool { return o == m })
	for _, o := range others {
		o.stop()
	}
	m.stop()
	out, failure := m.try(append([]string{"meta", "restore", "--config", m.data + ".toml"}, flags...)...) // it misses the other nodes' drives
	if !strings.Contains(out, "restored the metadata") {
		n.t.Fatal(out, failure)
	}
	m.start()
	for _, o := range others {
		o.start()
	}
	n.voters(3, all...)
	m.drives(len(all))
	return out
}

func (m *machine) holdsTree(path, local string) {
	m.t.Helper()
	got := m.t.TempDir()
	m.run("sync", "strake:"+path, got)
	if out, err := exec.Command("diff", "--recursive", "--brief", local, got).CombinedOutput(); err != nil {
		m.t.Fatalf("%s differs: %v\n%s", path, err, out)
	}
}
