package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// safe waits until the check says that any one node may fail.
func (m *machine) safe() {
	m.t.Helper()
	m.until("any one node may fail", func() string {
		if out, failure := m.try("cluster", "check"); failure != "" {
			return out + failure
		}
		return ""
	})
}

// prints waits until a command prints a text.
func (m *machine) prints(text string, args ...string) {
	m.t.Helper()
	m.until(fmt.Sprintf("%q says %q", args, text), func() string {
		if out, failure := m.try(args...); !strings.Contains(out, text) {
			return out + failure + "."
		}
		return ""
	})
}

func (m *machine) hasCopies(volume, copies string) {
	m.t.Helper()
	m.prints("copies="+copies+" ", "volume", "show", volume, "--json")
}

// hasNoKeys checks that nothing in the data directory opens the store, or signs for it.
func (m *machine) hasNoKeys() {
	m.t.Helper()
	for _, name := range []string{"keyring", "password", "tls/ca-key.pem", "cluster/keyring"} {
		if _, err := os.Stat(filepath.Join(m.data, name)); err == nil {
			m.t.Errorf("%s has %s", m.host, name)
		}
	}
}

// TestSafeByDefault: the third full node brings voters and a second copy, with no further command, and no open
// file on the first node notices. A storage node never gets the keys.
func TestSafeByDefault(t *testing.T) {
	n := newNetwork(t)
	one, two, storage, four := n.machine(), n.machine(), n.machine(), n.machine()
	configured, older := filepath.Join(t.TempDir(), "configured"), filepath.Join(t.TempDir(), "older")
	t.Cleanup(func() { _ = exec.Command("umount", "-l", configured, older).Run() })
	one.config(fmt.Sprintf("[fuse]\nmount = %q\n", configured))
	one.start()
	old := n.file(3 << 20)
	one.run("put", old, "/old")
	one.run("volume", "create", "scratch", "--policy", "copies=hot:1")
	one.run("volume", "create", "plain")
	one.run("mount", older)
	busy := newAppender(t, filepath.Join(older, "busy"))
	busy.reach(1)

	one.run("cluster", "init")
	one.until("both mounts are sessions", func() string {
		list := told[api.Clients](one, "client", "mounts").Clients
		if len(list) != 2 || list[0].Door != "remote" || list[1].Door != "remote" {
			return fmt.Sprintf("%+v", list)
		}
		return ""
	})
	two.join(one)
	storage.join(one, "--role", "storage")
	one.refused("never gets the keys", "cluster", "voters", "n1", "n2", "n3")
	four.join(one)
	w := newAppender(t, filepath.Join(configured, "log"))
	w.reach(5)

	n.voters(3, one, two, four)
	w.reach(5)
	busy.reach(5)
	busy.end()
	one.hasCopies("main", "hot:2")
	one.hasCopies("plain", "hot:2")
	one.hasCopies("scratch", "hot:1")
	one.run("volume", "set", "scratch", "--policy", "copies=hot:2")
	one.safe()
	if _, err := os.Stat(filepath.Join(older, "old")); err != nil {
		t.Errorf("a mount did not come back: %v", err)
	}
	storage.hasNoKeys()
	w.end()

	one.kill()
	two.holds("/old", old)
	w.check(two.run("cat", "/log"))
	busy.check(four.run("cat", "/busy"))
}

// TestReplace: a reinstalled voter takes its old place with one command, and a removed one is replaced by itself.
func TestReplace(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine(), n.machine()}
	one, two, three, spare := all[0], all[1], all[2], all[3]
	three.config(fmt.Sprintf("[[drive]]\nname = \"kept\"\npath = \"%s-kept\"\n[[drive]]\nname = \"lost\"\npath = \"%[1]s/lost\"\n", three.data))
	one.start()
	one.run("cluster", "init")
	two.join(one)
	three.join(one)
	one.safe()
	one.run("policy", "set", "/", "copies=hot:3")
	n.enterGroup(one, two, three)
	files := map[string]string{}
	for _, path := range []string{"/a", "/b", "/c", "/d"} {
		files[path] = n.file(1 << 20)
		one.run("put", files[path], path)
	}
	one.whole()
	ids := func() map[string]string {
		of := map[string]string{}
		for _, d := range told[api.Drives](one, "drive", "list").Drives {
			of[d.Name] = d.ID
		}
		return of
	}
	before := ids()

	one.refused("only a dead node can be replaced", "cluster", "invite", "--replace", "n3")
	three.kill()
	if err := os.RemoveAll(three.data); err != nil {
		t.Fatal(err)
	}
	three.refused("'strake cluster invite --replace n3'", "cluster", "join", "--name", "n3", one.invite())
	one.prints("'strake cluster invite --replace n3'", "cluster", "check")
	three.join(one, "--replace", "n3")
	n.voters(3, all...)
	one.safe()
	one.drives(4)
	if after := ids(); after["n3/kept"] != before["n3/kept"] || after["n3/lost"] == before["n3/lost"] || after["n3/lost"] == "" {
		t.Errorf("the drives were %v, and are %v", before, after)
	}

	spare.join(one)
	one.drives(5)
	dead := two
	if home, _ := n.home(all...); home == two {
		dead = three
	}
	dead.kill()
	if v := told[api.ClusterLeft](one, "cluster", "remove", dead.host); n.group == 0 && !strings.Contains(v.Note, "n4 takes its vote") { // the note covers only that group
		t.Errorf("%+v", v)
	}
	n.voters(3, all...)
	one.kill()
	for path, local := range files {
		spare.holds(path, local)
	}
}

// TestWitness: two machines with drives and a witness survive the loss of either, also when only the witness has
// the newest changes.
func TestWitness(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one, two, witness := all[0], all[1], all[2]
	one.start()
	one.run("cluster", "init")
	two.join(one)
	one.refused("--one-copy accept", "cluster", "invite", "--role", "witness")
	invite := one.invite("--role", "witness", "--one-copy", "refuse")
	withDrive := witness.config("[[drive]]\nname = \"disk\"\npath = \"" + witness.data + "-disk\"\n")
	witness.refused("holds no data", "cluster", "join", "--config", withDrive, invite)
	witness.run("cluster", "join", "--config", witness.config(""), invite)
	witness.start()
	one.safe()
	one.drives(2)
	one.refused("is a witness", "cluster", "move", "n3")
	one.refused("holds no data", "drive", "add", "disk", "n3:"+witness.data+"-disk")
	witness.refused("is not its leader", "ls", "/")
	one.prints("writes that need a drive wait", "cluster", "status")
	both, single, small := n.file(2<<20), n.file(2<<20), n.file(1000)
	one.run("put", both, "/both")
	one.refused("its copies have nowhere to go", "cluster", "drain", "n2")
	one.refused("'strake cluster one-copy accept'", "cluster", "cordon", "n2")

	leader, _ := n.home(all...)
	other := map[*machine]*machine{one: two, two: one}[leader]
	other.kill()
	leader.prints("until node "+other.host+" is back, writes that need a drive wait", "status")
	acceptWhilePutWaits := func(m *machine, path string) {
		file, done := n.file(2<<20), make(chan string, 1)
		go func() {
			_, failure := m.try("put", file, path)
			done <- failure
		}()
		m.prints("waiting for storage since", "status")
		m.prints("must be on 2 nodes", "status")
		m.run("cluster", "one-copy", "accept")
		if failure := <-done; failure != "" {
			t.Fatalf("put %s: %s", path, failure)
		}
	}
	acceptWhilePutWaits(leader, "/delayed")
	leader.run("put", single, "/single")
	leader.prints("writes are acknowledged with one copy", "status")
	leader.run("put", small, "/small") // its bytes are in the log

	leader.kill()
	other.start()
	if home, _ := n.home(all...); home != other {
		t.Fatalf("%s leads", home.host)
	}
	other.holds("/both", both)
	other.holds("/small", small)
	leader.start()
	other.safe()
	other.holds("/single", single)
	other.run("cluster", "cordon", leader.host)
	other.prints("until node "+leader.host+" is uncordoned, writes are acknowledged with one copy", "status")
	other.run("cluster", "one-copy", "refuse")
	other.run("put", n.file(2<<20), "/cordoned")
	other.onNodes("/cordoned", one, two)
	witness.hasNoKeys()
	witness.stop()
	witness.refused("cannot continue alone", "cluster", "recover", "--alone")
}
