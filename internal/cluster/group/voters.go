package group

import (
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Every voter applies the whole log of its group. So where more nodes may vote than the first group has voters, a new
// group gets those with the fewest votes. The first group's leader reaches a group through its own node, which the group
// must therefore trust with the keys: as a full node, or else as a voter.

// pickVoters completes keep to as many voters as first has, from spare. votes counts the groups in which each node
// votes. It returns nil if the group must have the voters of the first.
func pickVoters(first, keep, spare []member.Member, votes map[string]int) []string {
	if slices.ContainsFunc(first, func(m member.Member) bool { return m.Role == member.RoleStorage }) {
		return nil
	}
	spare = slices.Clone(spare)
	slices.SortStableFunc(spare, func(a, b member.Member) int { return votes[a.Name] - votes[b.Name] })
	if len(keep) > len(first) {
		keep, spare = nil, keep
	}
	return namesOf(leader.FillVoters(keep, spare, len(first)))
}

// namesOf returns the sorted names of nodes.
func namesOf(list []member.Member) (names []string) {
	for i := range list {
		names = append(names, list[i].Name)
	}
	slices.Sort(names)
	return names
}

// chooseVoters returns the value for Record.Voters of a group that keeps the voters keep, and does not get without.
func (gs *Groups) chooseVoters(recs []Record, keep []string, without string) []string {
	first := gs.voters()
	votes := map[string]int{}
	for _, r := range append([]Record{{}}, recs...) {
		if len(r.Voters) == 0 {
			r.Voters = namesOf(first)
		}
		for _, name := range r.Voters {
			votes[name]++
		}
	}
	var kept, spare []member.Member
	for _, m := range gs.o.Nodes.Table.Members() {
		switch {
		case m.Name == without || m.Role != member.RoleFull && !m.Voter:
		case slices.Contains(keep, m.Name):
			kept = append(kept, m)
		case m.AdminState == member.InService && gs.reachable(&m):
			spare = append(spare, m)
		}
	}
	return pickVoters(first, kept, spare, votes)
}

func (gs *Groups) reachable(m *member.Member) bool {
	p := gs.o.Nodes.Peer(m.NodeID)
	return p != nil && p.Unreachable() == nil
}

// wantedVoters returns the sorted names of the voters that a group is to have, and stores a change of its own ones.
func (gs *Groups) wantedVoters(ctx context.Context, r *Record, st *State) ([]string, error) {
	first := namesOf(gs.voters())
	if len(r.Voters) == 0 {
		return first, nil
	}
	recs, err := gs.records(ctx)
	if err != nil {
		return nil, err
	}
	want := gs.chooseVoters(recs, r.Voters, "")
	shutOut := func(v api.ClusterNode) bool {
		return v.Role == member.RoleStorage.Name() && slices.Contains(first, v.Name) && !slices.Contains(want, v.Name)
	}
	switch {
	case want == nil || slices.ContainsFunc(st.nodes, shutOut):
		return first, nil
	case slices.Equal(want, r.Voters):
		return want, nil
	}
	return want, gs.change(ctx, r.Number, func(now *Record) {
		if slices.Equal(now.Voters, r.Voters) {
			now.Voters = want
		}
	})
}

// releaseVotes takes its votes in further groups from a node that is to be removed. fsapi.Busy until it has none.
func (gs *Groups) releaseVotes(ctx context.Context, recs []Record, name string) (err error) {
	on := gs.nodeStates(name)
	for i := range recs {
		r := &recs[i]
		if r.Removed {
			continue
		}
		if slices.Contains(r.Voters, name) {
			r.Voters = gs.chooseVoters(recs, r.Voters, name)
			if err := gs.change(ctx, r.Number, func(now *Record) { now.Voters = r.Voters }); err != nil {
				return err
			}
			gs.Wake()
		}
		if on[r.Number].Voter {
			err = fsapi.Errorf(fsapi.Busy, "%s %w: another node takes its vote in group %d. Run this command again when 'strake cluster group list' shows no change under way", name, leader.ErrVoteMoving, r.Number)
		}
	}
	return err
}

// voters returns the sorted names of a group's voters, as its leader sees them.
func (st *State) voters() (names []string) {
	for i := range st.nodes {
		if st.nodes[i].Voter {
			names = append(names, st.nodes[i].Name)
		}
	}
	slices.Sort(names)
	return names
}

// syncVoters gives a group the voters want.
func (gs *Groups) syncVoters(ctx context.Context, r *Record, st *State, want []string) error {
	have := st.voters()
	if slices.Equal(want, have) {
		return nil
	}
	changing := fsapi.Errorf(fsapi.Busy, "its voters are changing to %s", strings.Join(want, ", "))
	now := gs.o.Clock.Now()
	if now.Sub(st.votersSet) < votersRetry {
		return changing
	}
	if len(have) > 0 && !slices.Contains(want, st.Leader) {
		may := gs.candidates(want)
		if i := slices.IndexFunc(may, func(name string) bool { return slices.Contains(have, name) }); i >= 0 {
			if _, err := call[api.ClusterChanged](ctx, gs, r, "POST", "/v1/cluster/move", api.Named{Name: may[i]}); err != nil {
				return fsapi.Wrap(fsapi.KindOf(err), err, "transfer its leadership")
			}
			return fsapi.Errorf(fsapi.Busy, "its leadership is moving to %s", may[i])
		}
	}
	if !slices.Contains(want, st.Leader) && len(want) > 0 { // no voter stays, so the leader goes last
		want = append(slices.Clone(want[1:]), st.Leader)
	}
	if _, err := call[api.ClusterChanged](ctx, gs, r, "POST", "/v1/cluster/voters", api.ClusterVoters{Names: want}); err != nil {
		return err
	}
	st.votersSet = now
	return changing
}

// syncLearners makes the learners of the first group learners of a group, unless they vote there. Nothing waits for it.
func syncLearners(ctx context.Context, gs *Groups, r *Record, st *State, voters []string) {
	var want []string
	differs := false
	for i := range st.nodes {
		v := &st.nodes[i]
		m, err := gs.o.Nodes.Table.ByName(v.Name)
		learns := err == nil && m.Learner && !v.Voter && !slices.Contains(voters, v.Name)
		if learns { // also while it is away: a node restarts when it becomes one
			want = append(want, v.Name)
		}
		differs = differs || v.State == api.NodeOnline && learns != v.Learner
	}
	if differs {
		_, _ = call[api.ClusterChanged](ctx, gs, r, "POST", "/v1/cluster/learners", api.ClusterVoters{Names: want}) // the next round tries again
	}
}

const trustPath = "/v1/cluster/groups/trust"

// syncRoles makes the full nodes of the first group full nodes of a group. Its founder is none at first, nor is a node
// that joined under an earlier release.
func (gs *Groups) syncRoles(ctx context.Context, r *Record, st *State) error {
	for i := range st.nodes {
		v := &st.nodes[i]
		if m, err := gs.o.Nodes.Table.ByName(v.Name); err != nil || m.Role != member.RoleFull || v.Role != member.RoleStorage.Name() {
			continue
		}
		if _, err := call[api.Empty](ctx, gs, r, "POST", trustPath, api.Named{Name: v.Name}); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "make "+v.Name+" a full node")
		}
		v.Role = member.RoleFull.Name()
	}
	return nil
}

// trust is a further group's end of syncRoles.
func (gs *Groups) trust(ctx context.Context, req api.Named) (out api.Empty, err error) {
	if gs.o.Config.Group == 0 {
		return out, fsapi.Errorf(fsapi.Invalid, "this is for further groups: 'strake cluster auto' gives nodes the keys")
	}
	m, err := gs.o.Nodes.Table.ByName(req.Name)
	if err != nil || m.Role != member.RoleStorage {
		return out, err
	}
	return out, gs.o.Nodes.Table.Update(ctx, m.NodeID, func(m *member.Member) { m.Role, m.Keyless = member.RoleFull, false })
}
