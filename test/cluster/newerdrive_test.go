package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// TestNewerNodeAfterRebuild: a node's drive with metadata that a rebuild missed is reported, also
// once the cluster has voters, until it is taken over (D17, D22).
func TestNewerNodeAfterRebuild(t *testing.T) {
	n := newNetwork(t)
	leader, two, three, four := n.machine(), n.machine(), n.machine(), n.machine()
	leader.start()
	leader.run("cluster", "init", "--manual")
	two.join(leader)
	three.join(leader)
	leader.drives(3)
	leader.run("policy", "set", "/", "copies=hot:3")
	old := n.file(2 << 20)
	leader.run("put", old, "/old")
	leader.whole()
	leader.stop()
	two.stop()
	leader.start()
	leader.run("put", n.file(3<<20), "/late")
	leader.stop()

	disk := filepath.Join(two.data, "drives", "main")
	two.data += "-leader"
	password := filepath.Join(leader.data, "password")
	if err := os.RemoveAll(filepath.Join(leader.data, "drives")); err != nil {
		t.Fatal(err)
	}
	if _, failure := two.try("fsck", "--rebuild", "--password-file", password, "--drive", disk); !strings.Contains(failure, "exit status 3") {
		t.Fatal(failure)
	}
	if err := os.Rename(password, filepath.Join(two.data, "password")); err != nil {
		t.Fatal(err)
	}
	const newer = "Drive n3/main has newer metadata"
	two.start()
	two.statusHas(newer, true)
	two.run("cluster", "remove", "n2")
	two.run("drive", "remove", "main")
	four.join(two)
	two.run("cluster", "voters", "n1", "n3", "n4")
	two.until("the nodes vote", time.Minute, func() string {
		out, failure := two.try("cluster", "status", "--json")
		var c api.Cluster
		if json.Unmarshal([]byte(out), &c) != nil || slices.ContainsFunc(c.Nodes, func(v api.ClusterNode) bool { return !v.Voter || v.State != api.NodeOnline }) {
			return out + failure
		}
		return ""
	})
	four.statusHas("--to DIR' on node n3", true)

	four.run("drive", "set", "n3/main", "--take-over")
	four.statusHas(newer, false)
	if found := four.run("ls", "/lost+found"); !strings.Contains(found, "inode-") {
		t.Errorf("lost+found has %q", found)
	}
	four.statusHas("reconciled", false)
	four.whole()
	four.holds("/old", old)
}
