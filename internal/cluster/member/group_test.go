package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// TestGroupsShareThePort: a further group answers on the node's port, takes only a node with the keys for its leader,
// and drops a node as soon as the roster does.
func TestGroupsShareThePort(t *testing.T) {
	ctx, h, log := t.Context(), newHome(t), slog.New(slog.DiscardHandler)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	at := l.Addr().String()
	roster := func(n NodeID) (Member, bool) {
		m, _ := h.table.ByName(fmt.Sprint("n", n))
		m.Address = at
		return m, n != 4
	}
	var nodes [5]*Membership
	for n := 2; n < len(nodes); n++ {
		nodes[n], err = Join(ctx, h.joining(fmt.Sprint("n", n), h.invite()))
		must(t, err)
	}
	in := func(n NodeID, group uint32, leads bool) *Identity {
		i := nodes[n].InGroup(group, roster, nil).Identity
		i.leads = leads
		return i
	}
	var port Port
	first := NewServer(ServerOptions{Identity: nodes[2].Identity, Port: &port, Log: log, Services: []Service{echoes("home", LeaderOnly)}})
	first.Serve(l)
	t.Cleanup(func() { _ = first.Shutdown(context.Background()) })
	NewServer(ServerOptions{Identity: in(2, 1, false), Port: &port, Log: log, Services: []Service{echoes("home", LeaderOnly), echoes("all", Anybody)}})

	for _, c := range []struct {
		name    string
		from    *Identity
		service string
		to      NodeID
		want    error
	}{
		{"its leader", in(3, 1, true), "home", 2, nil},
		{"a follower", in(3, 1, false), "home", 2, fsapi.Unauthorized},
		{"a node without keys", in(4, 1, true), "home", 2, fsapi.Unauthorized},
		{"a claim in group 0", &Identity{Cluster: nodes[3].Cluster, root: nodes[3].root, clock: h.clock, node: nodes[3].Identity, leads: true}, "home", 2, fsapi.Unauthorized},
		{"another group", in(3, 2, true), "home", 2, fsapi.NoDevice},
		{"another node", in(3, 1, true), "all", 4, fsapi.NoDevice},
		{"not the leader", in(3, 1, false), "all", 0, fsapi.NoDevice},
	} {
		if _, err := call(ctx, c.from, at, c.service, c.to); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}

	link := NewLink(LinkOptions{Identity: in(3, 1, false), Service: "all", Target: func() ([]string, NodeID) { return nil, 2 }})
	defer link.Close()
	open, err := link.Control(ctx)
	must(t, err)
	must(t, h.table.Remove(ctx, 3))
	port.Revoke()
	if _, _, err := open.Call(ctx, 1, nil, nil, nil); err == nil {
		t.Error("a removed node keeps its connection")
	}
	if _, err := call(ctx, in(3, 1, false), at, "all", 2); !errors.Is(err, fsapi.Unauthorized) {
		t.Errorf("a removed node connects again: %v", err)
	}
}

// TestFollowConverts: the table of a group with its own authority and numbers gets those of the cluster. Voters keep
// their Raft IDs, and no later node gets one of these.
func TestFollowConverts(t *testing.T) {
	ctx, cluster, group := t.Context(), newHome(t), newHome(t)
	for h, names := range map[*home][]string{cluster: {"a", "b", "later"}, group: {"b", "a", "gone"}} {
		for _, name := range names {
			_, err := Join(ctx, h.joining(name, h.invite()))
			must(t, err)
		}
	}
	must(t, group.table.SetVoters(ctx, []NodeID{1, 2, 4}))
	self, err := cluster.table.LeaderMembership(ctx, osfs.OS{}, t.TempDir())
	must(t, err)
	for range 2 {
		table, err := OpenTable(ctx, group.records, []byte(storeKey), group.clock)
		must(t, err)
		must(t, table.Follow(ctx, self.InGroup(1, nil, nil).Identity, MapVersion{}, cluster.table.Members(), OneCopyRefuse))
		var got []string
		for _, m := range table.Members() {
			got = append(got, fmt.Sprintf("%s node %d replica %d %v", m.Name, m.NodeID, m.Replica, m.Voter))
			must(t, cluster.table.Admit(Caller{NodeID: m.NodeID, KeyFingerprint: m.KeyFingerprint}))
		}
		want := []string{"n1 node 1 replica 1 true", "a node 2 replica 3 false", "b node 3 replica 2 true", "later node 4 replica 8 false"}
		if !slices.Equal(got, want) {
			t.Errorf("the members are %q, want %q", got, want)
		}
	}
	if _, err := OpenTable(ctx, group.records, []byte(strings.ToUpper(storeKey)), group.clock); !errors.Is(err, fsapi.Corrupt) {
		t.Errorf("the key of another store opens the table: %v", err)
	}
}

// TestFollowKeepsNewerMembers: a leader that has missed cluster maps neither drops a new voter nor brings a node back.
func TestFollowKeepsNewerMembers(t *testing.T) {
	ctx, cluster, group := t.Context(), newHome(t), newHome(t)
	node, err := cluster.table.LeaderMembership(ctx, osfs.OS{}, t.TempDir())
	must(t, err)
	self := node.InGroup(1, nil, nil).Identity
	older := append(cluster.table.Members(), Member{NodeID: 2, Name: "removed"})
	newer := append(cluster.table.Members(), Member{NodeID: 3, Name: "new"})
	must(t, group.table.Follow(ctx, self, MapVersion{2, 1}, newer, OneCopyRefuse))
	must(t, group.table.SetVoters(ctx, []NodeID{1, 3}))

	next, err := OpenTable(ctx, group.records, []byte(storeKey), group.clock)
	must(t, err)
	err = next.Follow(ctx, self, MapVersion{1, 7}, older, OneCopyRefuse)
	if !errors.Is(err, fsapi.Stale) || !slices.Equal(next.Members(), group.table.Members()) || !next.Identity().leads {
		t.Errorf("after an older map, the members are %v: %v", Names(next.Members()), err)
	}
	must(t, next.Follow(ctx, self, MapVersion{}, older, OneCopyRefuse)) // as after a restore
	must(t, next.Follow(ctx, self, MapVersion{1, 7}, older, OneCopyRefuse))
}

// TestCatchUpRevokes: a restored table refuses the nodes that were removed after its backup, and reuses no number.
func TestCatchUpRevokes(t *testing.T) {
	ctx, h := t.Context(), newHome(t)
	for _, name := range []string{"kept", "stolen"} {
		_, err := Join(ctx, h.joining(name, h.invite()))
		must(t, err)
	}
	all := h.table.Members()
	admit := func(m Member) error { return h.table.Admit(Caller{NodeID: m.NodeID, KeyFingerprint: m.KeyFingerprint}) }
	must(t, h.table.CatchUp(ctx, all[:2], 2)) // a map from before it joined
	must(t, admit(all[2]))
	must(t, h.table.CatchUp(ctx, all[:2], 4))
	must(t, admit(all[1]))
	if err := admit(all[2]); !errors.Is(err, fsapi.Unauthorized) || h.table.LastNodeID() != 4 {
		t.Errorf("the removed node gets %v, and the last number is %d", err, h.table.LastNodeID())
	}
}
