package cluster

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// A node's mount labels its spool alike whether or not the node leads. Otherwise the spool that a crash has left would
// not be delivered after a change of leader.
func TestSpoolNamesItsStoreOnEveryNode(t *testing.T) {
	harness.NightlyOnly(t)
	harness.FUSE(t)
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one := all[0]
	one.start()
	one.run("cluster", "init")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	one.run("policy", "set", "/", "copies=hot:2")
	one.run("cluster", "voters", "n1", "n2", "n3")
	n.voters(3, all...)
	type identity struct{ Store, Volume string }
	seen := map[identity]bool{}
	for _, m := range all {
		dir := t.TempDir()
		t.Cleanup(func() { _ = exec.Command("umount", "-l", dir).Run() })
		m.run("mount", dir)
		records, _ := filepath.Glob(filepath.Join(m.data, "spool/*.json"))
		if len(records) != 1 {
			t.Fatalf("%s has the spools %q", m.host, records)
		}
		var got struct{ Identity identity }
		if b, err := os.ReadFile(records[0]); err != nil || json.Unmarshal(b, &got) != nil || got.Identity.Store == "" {
			t.Errorf("%s: %v: %s", m.host, err, b)
		}
		seen[got.Identity] = true
		m.run("umount", dir)
	}
	if len(seen) != 1 {
		t.Errorf("the identities differ: %v", seen)
	}
}
