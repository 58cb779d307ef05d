package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// noWriteBack is for tests that count segments, their bytes or the leader's traffic: write-back would split a slow upload,
// and may leave its end in the journal.
const noWriteBack = "[write]\nflush_age = \"1h\"\n"

// trio is three nodes that keep the metadata together. Each has some drives besides its own.
func (n *network) trio(copies string, more int, initFlags ...string) (all []*machine) {
	n.t.Helper()
	for range 3 {
		m := n.machine()
		text := door
		for i := range more {
			text += fmt.Sprintf("[[drive]]\nname = \"disk%d\"\npath = %q\n", i, filepath.Join(n.t.TempDir(), "disk"))
		}
		m.config(text + n.settings)
		all = append(all, m)
	}
	one := all[0]
	one.start()
	one.run(append([]string{"cluster", "init"}, initFlags...)...)
	all[1].join(one)
	all[2].join(one)
	one.drives(3 * max(more, 1))
	one.run("policy", "set", "/", "copies="+copies)
	one.run("cluster", "voters", "n1", "n2", "n3")
	n.voters(3, all...)
	n.enterGroup(all...)
	return all
}

// check is what 'cluster check' says, and its exit code.
func (m *machine) check() (v api.ClusterCheck, code string) {
	m.t.Helper()
	out, failure := m.try("cluster", "check", "--json")
	if err := json.Unmarshal([]byte(out), &v); err != nil {
		m.t.Fatalf("%s%s", out, failure)
	}
	return v, strings.TrimPrefix(failure, "exit status ")
}

// on is how much lies on a node, as the home counts it.
func (m *machine) on(host string) (node api.ClusterNode) {
	m.t.Helper()
	for _, node := range told[api.Cluster](m, "cluster", "status").Nodes {
		if node.Name == host {
			return node
		}
	}
	m.t.Fatalf("there is no node %s", host)
	return node
}

// TestService: a node that is cordoned gets nothing new. The home is drained: another takes over, all data
// goes elsewhere, and it is switched off while the files go on.
func TestService(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:2", 2)
	home, _ := n.home(all...)
	before, during := n.file(10<<20), n.file(20<<20)
	home.run("put", before, "/before")
	home.whole()

	home.run("cluster", "cordon", "n3")
	had := home.on("n3").StoredBytes
	home.run("put", during, "/during")
	home.whole()
	if now := home.on("n3"); now.StoredBytes != had || now.AdminState != "cordoned" {
		t.Errorf("a cordoned node had %d bytes, and then %+v", had, now)
	}
	home.refused("new data of tier hot must be on 2 nodes", "cluster", "cordon", "n2")
	home.run("cluster", "uncordon", "n3")

	home.run("drive", "set", "n2/disk1", "--state", "readonly") // as a person wants it, whatever comes of its node
	home.run("cluster", "drain", home.host)
	started := time.Now()
	var next *machine
	n.until("another node is the home, and the drained one is empty", func() string {
		if next, _ = n.home(all...); next == home {
			return "the home is where it was"
		}
		if node := next.on(home.host); !node.Drained {
			return fmt.Sprintf("%+v", node)
		}
		return ""
	})
	t.Logf("drained within %v", time.Since(started))
	home.stop()
	next.holds("/before", before)
	next.holds("/during", during)
	next.run("put", before, "/after")
	n.until("that it is away is known", func() string {
		if next.on(home.host).State == api.NodeOnline {
			return "it is online"
		}
		return ""
	})
	if s := told[api.Status](next, "status"); strings.Contains(fmt.Sprint(s.Problems), "node "+home.host+" is unreachable") {
		t.Errorf("that a drained node is away is a problem: %v", s.Problems)
	}
	home.start()
	next.run("cluster", "uncordon", home.host)
	for _, d := range told[api.Drives](next, "drive", "list").Drives {
		if want := map[bool]string{true: "readonly", false: "online"}[d.Name == "n2/disk1"]; d.State != want {
			t.Errorf("drive %s is %s, want %s", d.Name, d.State, want)
		}
	}
}

// TestCheck: with shards on three nodes any one may fail, and the check says so. When one has, it says what
// the next would cost, and that a node could not open the keys.
func TestCheck(t *testing.T) {
	n := newNetwork(t)
	n.settings = noWriteBack
	all := n.trio("hot:4+2", 2)
	home, _ := n.home(all...)
	home.run("put", n.file(20<<20), "/file")
	home.whole()
	v, code := home.check()
	if v.Health != api.HealthOK || code != "" {
		t.Errorf("%s %+v", code, v.Findings)
	}
	for _, l := range v.Losses {
		if l.Unreadable.Bytes != 0 || l.CausesOutage || named(n.bystanders, l.Name) == nil && (l.Unprotected.Bytes < 20<<20 || l.Obstacle == "") {
			t.Errorf("%+v", l)
		}
	}

	other := all[1]
	if other == home {
		other = all[2]
	}
	other.kill()
	home.until("the next failure would cost all", func() string {
		v, code := home.check()
		for _, l := range v.Losses {
			if l.Name != other.host && named(n.bystanders, l.Name) == nil && (l.Unreadable.Bytes < 20<<20 || !l.CausesOutage) || code != "1" {
				return fmt.Sprintf("%s %+v", code, l)
			}
		}
		return ""
	})

	wrong := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(wrong, []byte("wrong"), 0o600); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(other.data + ".toml")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(other.data+".toml", fmt.Appendf(text, "[data]\npassword_file = %q\n", wrong), 0o600); err != nil {
		t.Fatal(err)
	}
	other.start()
	home.until("a node that cannot open the keys is named", func() string {
		if text := home.run("status"); !strings.Contains(text, "node "+other.host+" cannot open the keys") {
			return text
		}
		return ""
	})
	if err := os.WriteFile(other.data+".toml", text, 0o600); err != nil {
		t.Fatal(err)
	}
	other.stop()
	other.start()
	home.until("all is well again", func() string {
		if v, code := home.check(); code != "" {
			return fmt.Sprintf("%+v", v.Findings)
		}
		return ""
	})
}
