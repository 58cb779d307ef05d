package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
)

// The leader of a further group decides nothing about nodes: it follows the cluster map (D31).

// followRetry is the pause between attempts while a group does not match the map.
const followRetry = 500 * time.Millisecond

// FollowsMap reports whether ns belongs to a further group that follows the cluster map, which all do once
// converted.
func FollowsMap(ns *Nodes) bool { return ns.o.Member != nil }

// mapChange returns the endpoint of a command that changes the cluster map. A group that follows the map passes it on.
func mapChange[Req, Resp any](a *Admin, route apiv1.JSON[Req, Resp], change func(context.Context, Req) (Resp, error)) rest.Endpoint {
	if FollowsMap(a.ns) {
		change = func(ctx context.Context, req Req) (Resp, error) { return PassOn(ctx, a.first, route, req) }
	}
	return rest.JSON(route, rest.RoleAdmin, change)
}

// nameVoters is setVoters in any group. A group that follows the map passes it on, unless it has those voters: they may
// differ from those of group 0.
func (a *Admin) nameVoters(ctx context.Context, req api.ClusterVoters) (out api.ClusterChanged, err error) {
	if !FollowsMap(a.ns) {
		return a.setVoters(ctx, req)
	}
	m, _ := a.ns.o.Map()
	if len(req.Names) > 0 && slices.Equal(m.Group(a.n.Config.Group).Want, slices.Sorted(slices.Values(req.Names))) {
		return api.ClusterChanged{Note: "this group has those voters already, or is changing to them"}, nil
	}
	out, err = PassOn(ctx, a.first, apiv1.SetVoters, req)
	out.Note = problem.Lines(out.Note, "a group that was created with other voters than group 0 keeps them: see 'strake cluster group list'")
	return out, err
}

// removeShared is remove in any group. A further group passes the command on, but never gives up the data of another
// group: if some would be lost, and req accepts that, it only retires its own drives.
func (a *Admin) removeShared(ctx context.Context, req api.ClusterRemove) (api.ClusterLeft, error) {
	if !FollowsMap(a.ns) || !rest.IsDirect(ctx) {
		if _, err := a.ns.Table.ByName(req.Name); err != nil && a.drives.Sharing.Active() && a.ns.Table.WasRemoved(req.Name) {
			return api.ClusterLeft{Name: req.Name, HasLeft: true}, nil // a repetition: see PassOn
		}
		return a.remove(ctx, req)
	}
	out, err := PassOn(ctx, a.first, apiv1.RemoveNode, api.ClusterRemove{Name: req.Name})
	if err == nil || client.NeedsConsent(err) || errors.Is(err, fsapi.NotExist) || !req.AcceptLoss {
		return out, err
	}
	out, err = a.remove(ctx, req)
	out.HasLeft, out.Note = false, problem.Lines(fmt.Sprintf("only group %d has given it up: run %s for group 0 too",
		a.n.Config.Group, shell.Inline("strake cluster remove %s --lose", req.Name)), out.Note)
	return out, err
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
