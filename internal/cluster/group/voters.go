package group

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Every voter applies the whole log of its group. So where more nodes may vote than the first group has voters, a new
// group gets those with the fewest votes. The first group's leader reaches a group through its own node, which the group
// must therefore trust with the keys: as a full node, or else as a voter.

// minVoters is the smallest number of voters that survives a failure.
const minVoters = 3

// pickVoters returns the sorted names of a group's voters. It extends keep to the size of first, the voters of
// group 0, rounded up to an odd number of at least three. It prefers the spare nodes that vote in the fewest
// groups, as counted by votes, and returns only keep if there are too few. It returns nil if the group must use
// the voters of group 0.
func pickVoters(first, keep, spare []member.Member, votes map[string]int) []string {
	if slices.ContainsFunc(first, func(m member.Member) bool { return m.Role == member.RoleStorage }) {
		return nil
	}
	spare = slices.Clone(spare)
	slices.SortStableFunc(spare, func(a, b member.Member) int { return votes[a.Name] - votes[b.Name] })
	target := max(minVoters, len(first)|1)
	if len(keep) > target {
		keep, spare = nil, keep
	}
	if all := leader.FillVoters(keep, spare, target); all != nil {
		return namesOf(all)
	}
	return namesOf(keep)
}

// namesOf returns the sorted names of nodes.
func namesOf(list []member.Member) []string { return slices.Sorted(slices.Values(member.Names(list))) }

// chooseVoters returns Record.Voters for a group, retaining the eligible nodes in keep.
func (gs *Groups) chooseVoters(recs []Record, keep []string) []string {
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
		case m.Role != member.RoleFull && !m.Voter:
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
	return p.Answers() || p == nil && m.Leader
}

// wantedVoters returns peer.GroupSpec.Want for a group whose current voters are have, and updates r.Voters. A
// healthy group keeps its voters even when group 0 has lost its own.
func (gs *Groups) wantedVoters(recs []Record, r *Record, have []string) []string {
	first := namesOf(gs.voters())
	keep := slices.Clone(r.Voters)
	switch {
	case len(keep) == 0 && len(first) >= minVoters:
		return first
	case len(keep) == 0 || len(have) == 0 && r.Settled:
		return keep
	}
	keep = slices.DeleteFunc(keep, func(name string) bool { // a dead node cannot get a vote, as after a recovery
		m, err := gs.o.Nodes.Table.ByName(name)
		return err != nil || r.Settled && !slices.Contains(have, name) && !gs.reachable(&m)
	})
	if r.Voters = gs.chooseVoters(recs, keep); r.Voters == nil {
		return gs.wantedVoters(recs, r, have)
	}
	return r.Voters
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

// trust gives a storage node the full role in this group. Only a leader of group 0 older than 0.23.0 calls it,
// since that has no cluster map.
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
