package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/api"
)

// TestGraceOutlastsFailover lowers protection at a node that does not lead, and undoes that under the next leader.
func TestGraceOutlastsFailover(t *testing.T) {
	n := newNetwork(t)
	all := n.trio("hot:3", 0)
	leader := n.voters(3, all...)
	others := slices.DeleteFunc(slices.Clone(all), func(m *machine) bool { return m == leader })
	leader.run("put", n.file(2<<20), "/file")
	leader.run("flush", "--copies")

	if w := told[api.ClusterChanged](others[0], "cluster", "one-copy", "accept").Warning; !strings.Contains(w, "one copy") {
		t.Errorf("one-copy warns %q", w)
	}
	if w := told[api.Policy](others[0], "policy", "set", "/", "copies=hot:1").Warning; !strings.Contains(w, "1 instead of 3") {
		t.Errorf("policy set warns %q", w)
	}
	leader.kill()
	next, _ := n.home(others...)
	leader.start()
	n.voters(3, all...)
	next.run("job", "start", "relayout", "main", "--wait")
	for _, s := range told[api.Explain](next, "explain", "/file").Segments {
		if s.WantedCopies != "hot:3" {
			t.Errorf("after the failover a segment keeps %s", s.WantedCopies)
		}
	}
	surplus := told[api.Status](leader, "status").Surplus
	if len(surplus) != 1 {
		t.Fatalf("the former leader shows the surplus copies %+v", surplus)
	}
	leader.run(strings.Fields(surplus[0].Undo)[1:]...)
	if s := told[api.Status](next, "status"); len(s.Surplus) > 0 {
		t.Errorf("after the undo: %+v", s.Surplus)
	}

	next.run("cluster", "group", "add")
	n.groups(1, all...)
	next.run("volume", "create", "far", "--group", "1", "--policy", "copies=hot:2")
	next.run("put", n.file(1<<20), "/file", "--volume", "far")
	next.run("volume", "set", "far", "--policy", "copies=hot:1")
	n.until("status has the undo for a volume of a further group", func() string {
		if s := told[api.Status](leader, "status").Surplus; len(s) != 1 || s[0].Undo != "strake volume set far --policy copies=hot:2" {
			return fmt.Sprintf("%+v", s)
		}
		return ""
	})

	if w := told[api.ClusterChanged](next, "cluster", "cordon", leader.host).Warning; !strings.Contains(w, "cannot get all their copies") {
		t.Errorf("cluster cordon warns %q", w)
	}
}
