package leader

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
)

// The leader of a further group decides nothing about nodes: it follows the cluster map (D31).

// followRetry is the pause between attempts while a group does not match the map.
const followRetry = 500 * time.Millisecond

// FollowsMap reports whether ns belongs to a further group that follows the cluster map, which all do once
// converted.
func FollowsMap(ns *Nodes) bool { return ns.o.Member != nil }

// mapChange returns the endpoint of a command that changes the cluster map. A group that follows the map refuses it,
// unless inForce finds the change in the map: scripts for releases before 0.23.0 repeat it in each group.
func mapChange[Req, Resp any](ns *Nodes, route apiv1.JSON[Req, Resp], change func(context.Context, Req) (Resp, error),
	inForce func(*peer.Map, Req) bool,
) rest.Endpoint {
	if !FollowsMap(ns) {
		return rest.JSON(route, rest.RoleAdmin, change)
	}
	return rest.JSON(route, rest.RoleAdmin, func(_ context.Context, req Req) (out Resp, err error) {
		if m, _ := ns.o.Map(); m == nil || inForce == nil || !inForce(m, req) {
			err = fsapi.Errorf(fsapi.Invalid, "all groups share the nodes: run 'strake cluster %s' without --group", path.Base(route.Path))
		}
		return out, err
	})
}

func hasOneCopy(m *peer.Map, req api.ClusterOneCopy) bool {
	choice, err := member.ParseOneCopy(req.Choice)
	return err == nil && m.OneCopy == choice
}

func hasAdminState(state member.AdminState) func(*peer.Map, api.Named) bool {
	return func(m *peer.Map, req api.Named) bool {
		return slices.ContainsFunc(m.Members, func(n member.Member) bool { return n.Name == req.Name && n.AdminState == state })
	}
}

func hasVoters(group uint32) func(*peer.Map, api.ClusterVoters) bool {
	return func(m *peer.Map, req api.ClusterVoters) bool {
		g, names := m.Group(group), slices.Sorted(slices.Values(req.Names))
		return len(names) > 0 && slices.Equal(g.Want, names) || len(g.Want) == 0 && slices.Equal(slices.Sorted(slices.Values(g.Voters)), names)
	}
}

func hasLearners(m *peer.Map, req api.ClusterVoters) bool {
	have := member.Names(slices.DeleteFunc(slices.Clone(m.Members), func(n member.Member) bool { return !n.Learner }))
	slices.Sort(have)
	return slices.Equal(have, slices.Sorted(slices.Values(req.Names)))
}

// Pending says why a further group does not match the cluster map yet; "" if it does.
func (p *Autopilot) Pending() string { return *cmp.Or(p.blocker.Load(), new("")) }

// runFollow makes the group's members, voters and learners match each new cluster map, until ctx ends.
func runFollow(ctx context.Context, a *Admin) {
	for {
		m, changed := a.ns.o.Map()
		err := followMembers(ctx, a, m)
		if err == nil {
			err = errors.Join(followVoters(ctx, a, m.Group(a.n.Config.Group).Want), followLearners(ctx, a.ns, m))
		}
		a.ns.Auto.report(ctx, err)
		var again <-chan time.Time
		if err != nil {
			again = a.n.Clock.After(followRetry)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
		}
	}
}

// followMembers updates the member table, and the states of the drives that depend on it.
func followMembers(ctx context.Context, a *Admin, m *peer.Map) error {
	was := a.ns.Table.Members()
	if err := a.ns.Table.Follow(ctx, a.ns.o.Member.Identity, m.Version, m.Members, m.OneCopy); err != nil {
		return err
	}
	if now := a.ns.Table.Members(); !slices.Equal(was, now) {
		a.ns.membersChanged(0)
		for _, node := range now {
			if err := a.applyAdminState(node); err != nil {
				return err
			}
		}
	}
	return nil
}

// followVoters takes one step towards making the nodes in the sorted list names the voters. It returns nil when
// there is nothing to do, and otherwise an error that describes what it is waiting for.
func followVoters(ctx context.Context, a *Admin, names []string) error {
	p := a.ns.Auto
	p.mu.Lock()
	defer p.mu.Unlock()
	self, _ := a.ns.Table.Leader()
	have := member.Names(p.Voters())
	var want []member.NodeID
	for _, name := range names {
		m, err := a.ns.Table.ByName(name)
		if err == nil && !slices.Contains(have, name) {
			if len(names) < minVoters { // a second voter would only be a second point of failure
				return nil
			}
			err = a.ns.checkVoter(self, m)
		}
		if err != nil {
			return err
		}
		want = append(want, m.NodeID)
	}
	if slices.Sort(have); len(names) == 0 || slices.Equal(have, names) {
		return nil
	}
	changing := fsapi.Errorf(fsapi.Busy, "its voters are changing to %s", strings.Join(names, ", "))
	if p.converting {
		return changing
	}
	if !slices.Contains(want, self.NodeID) {
		for _, name := range names {
			if _, err := a.transferLeadership(ctx, api.Named{Name: name}); err == nil {
				return changing
			}
		}
		if len(want) < minVoters {
			return changing
		}
		want[0] = self.NodeID // none of them can take over yet, so replace the leader last
	}
	if len(want) == len(have) && !slices.ContainsFunc(p.Voters(), func(m member.Member) bool { return !slices.Contains(want, m.NodeID) }) {
		return changing
	}
	return cmp.Or(a.changeVotersLocked(ctx, want), changing)
}

// followLearners makes the learners of group 0 learners of this group, unless they vote in it.
func followLearners(ctx context.Context, ns *Nodes, cluster *peer.Map) error {
	var have, want []member.NodeID
	for _, m := range ns.Table.Members() {
		if m.Learner {
			have = append(have, m.NodeID)
		}
		if cluster.Member(m.NodeID).Learner && !m.Voter && ns.o.Term != nil {
			if inRaft(ns.o.Term, m.NodeID) { // a new incarnation would delete a log that still counts
				return fsapi.Errorf(fsapi.Busy, "node %s is giving up its vote", m.Name)
			}
			want = append(want, m.NodeID)
		}
	}
	if slices.Equal(have, want) {
		return nil
	}
	return ns.Table.SetLearners(ctx, want)
}
