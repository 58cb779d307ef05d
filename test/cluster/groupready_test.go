package cluster

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/datadir"
)

// The leaders of two groups cannot reach each other. Only the third node serves everything.
func TestNodeCutOffFromGroup(t *testing.T) {
	n := newNetwork(t)
	all := []*machine{n.machine(), n.machine(), n.machine()}
	for _, m := range all {
		m.config(door)
	}
	all[0].start()
	all[0].run("cluster", "init", "--manual")
	all[1].join(all[0])
	all[2].join(all[0])
	all[0].drives(3)
	all[0].run("policy", "set", "/", "copies=hot:2")
	all[0].run("cluster", "voters", "n1", "n2", "n3")
	n.voters(3, all...).run("cluster", "group", "create")
	var first, second *machine
	n.until("the groups have different leaders", func() string {
		g := n.groups(1, all...)[0]
		first, _ = n.home(all...)
		if second = all[slices.IndexFunc(all, func(m *machine) bool { return m.host == g.Leader })]; first == second {
			return "both are on " + g.Leader
		}
		return ""
	})
	third := all[slices.IndexFunc(all, func(m *machine) bool { return m != first && m != second })]
	const readyz = "http://localhost:7420/readyz"
	probe := func(m *machine, want string, via ...string) {
		t.Helper()
		n.until(m.host+" answers "+want, func() string {
			if out, err := m.curl(append(via, readyz)...); !strings.Contains(out, want) {
				return fmt.Sprint("it says: ", out, err)
			}
			return ""
		})
	}
	first.ns.IP("route add unreachable " + second.address)
	probe(first, "cut off from the leader of group 1")
	// Once its lease has run out, this node answers only on its socket: a client of its port waits for a leader.
	probe(second, "not ready", "--unix-socket", datadir.Layout{Path: second.data}.Socket())
	if out, err := second.curl("--fail", "--max-time", "2", readyz); err == nil {
		t.Errorf("the port of %s answers %q", second.host, out)
	}
	probe(third, "ready\n")
	n.until("status blames the network", func() string {
		s, err := get[api.Status](first.in(1), "/v1/cluster/status")
		if text := fmt.Sprint(s.Problems, err); !strings.Contains(text, "The group itself works") || strings.Contains(text, "recover") {
			return text
		}
		return ""
	})
	first.ns.IP("route del unreachable " + second.address)
	probe(first, "ready\n")

	t.Log("a voter that loses its part gets a new Raft ID each time")
	part := datadir.Layout{Path: third.data}.Group(1)
	for range 2 {
		third.kill()
		was, err := voter.OpenState(part.FS(), part.Voter())
		if err := errors.Join(err, os.RemoveAll(part.Path)); err != nil {
			t.Fatal(err)
		}
		third.start()
		n.until("it has a log again", func() string {
			now, err := voter.OpenState(part.FS(), part.Voter())
			if err != nil || !now.Begun() {
				return fmt.Sprint("it has none: ", err)
			}
			if now.Incarnation() == was.Incarnation() {
				t.Fatalf("its empty log has the incarnation of the lost one, %d", was.Incarnation())
			}
			return ""
		})
		n.voters(3, all[0].in(1), all[1].in(1), all[2].in(1))
	}

	t.Log("a dead node is one problem")
	third.kill()
	n.until("the check has no finding twice", func() string {
		c, err := get[api.ClusterCheck](first, "/v1/cluster/check")
		own, _ := get[api.ClusterCheck](first.in(1), "/v1/cluster/check")
		has := func(c api.ClusterCheck, prefix string) bool {
			return slices.ContainsFunc(c.Findings, func(f api.ClusterFinding) bool { return strings.HasPrefix(f.Kind, prefix) })
		}
		if !has(c, "node_away") || !has(own, "node_away") || has(c, "group_") {
			return fmt.Sprint(c.Findings, err)
		}
		return ""
	})
}
