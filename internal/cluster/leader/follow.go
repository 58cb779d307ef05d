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

// refuseInGroup refuses the commands that change the cluster map, in a group that follows it.
func refuseInGroup(ns *Nodes, list []rest.Endpoint) []rest.Endpoint {
	for i, e := range list {
		switch e.Path {
		case apiv1.InviteNode.Path, apiv1.SetOneCopy.Path, apiv1.SetVoters.Path, apiv1.SetLearners.Path,
			apiv1.CordonNode.Path, apiv1.DrainNode.Path, apiv1.UncordonNode.Path:
			command := path.Base(e.Path)
			if ns.o.Member != nil {
				list[i] = e.Refused(fsapi.Errorf(fsapi.Invalid, "all groups share the nodes: run 'strake cluster %s' without --group", command))
			}
		}
	}
	return list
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
