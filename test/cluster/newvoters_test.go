package cluster

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestMountLearnsNewVoters: a mount goes on with voters that joined after it connected, even if the only
// server that it knew dies as soon as they can take over. The cluster is a manual one, which changes only on the
// command that status names.
func TestMountLearnsNewVoters(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	one, client := all[0], n.machine()
	for _, m := range all {
		m.config(door)
	}
	one.start()
	one.run("cluster", "init", "--manual")
	all[1].join(one)
	all[2].join(one)
	one.drives(3)
	dir := client.mount(one, one)
	if text := one.run("status"); !strings.Contains(text, "'strake cluster auto': it makes three voters and two copies, and gives the keys to n2, n3") {
		t.Errorf("status says:\n%s", text)
	}
	if v := told[api.ClusterAutomatic](one, "cluster", "auto", "--dry-run"); !slices.Equal(v.Trusted, []string{"n2", "n3"}) || one.on("n2").Role != "storage" {
		t.Errorf("a dry run says %+v, and n2 is %+v", v, one.on("n2"))
	}

	one.run("cluster", "auto")
	n.voters(3, all...).hasCopies("main", "hot:2")
	w := newAppender(t, filepath.Join(dir, "log"))
	w.reach(20)
	one.kill()
	w.reach(20)
	w.end()
}
