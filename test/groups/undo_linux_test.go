package groups

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/test/harness"
)

// A selection in a further group is one deletion, and can be undone at another node after its leader has died.
func TestUndoAfterFailover(t *testing.T) {
	harness.Slow(t)
	t.Parallel()
	c := newCluster(t, harness.NewNetns(t), "", "full", "full", "full")
	n := c.nodes[0]
	c.run(n, "cluster", "group", "create")
	g := c.awaitGroup("is ready", func(g api.ClusterGroup) bool { return g.Note == "" })
	c.run(n, "volume", "create", "far", "--group", "1")
	paths, file := []string{"/photos/1", "/photos/2", "/photos/trip/3"}, filepath.Join(c.dir, "file")
	for _, p := range paths {
		c.ok(os.WriteFile(file, []byte(p), 0o600))
		c.run(n, "put", file, p, "--volume", "far")
	}
	var deleted apiv1.Deleted
	c.ok(c.call(&deleted, "POST", "/v1/delete", apiv1.DeleteReq{Volume: "far", Paths: []string{"/photos/1", "/photos/2", "/photos/trip"}}))

	dead := c.named(g.Leader)
	dead.server.Kill()
	c.awaitGroup("has another leader", func(now api.ClusterGroup) bool { return now.Leader != g.Leader })
	for _, other := range c.nodes {
		if other != dead {
			n = other
		}
	}
	c.run(n, "trash", "restore", "--id", deleted.Deletion, "--volume", "far")
	for _, p := range paths {
		if got := c.run(n, "cat", p, "--volume", "far"); strings.TrimSpace(got) != p {
			t.Errorf("%s holds %q", p, got)
		}
	}
}
