package agent

import (
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

// votersOf returns the names of the voters among members.
func votersOf(members []member.Member) []string { return member.Names(member.Voters(members)) }

// storedHolding reads the census entry of a group from disk, for a group whose agent is not running. name is this
// node's name.
func storedHolding(at datadir.Layout, name string) locate.Holding {
	if state, err := voter.OpenState(at.FS(), at.Voter()); err == nil && !state.Ended() {
		return locate.Holding{Term: state.Term(), Voters: votersOf(state.Members()), Lineage: history.Stored(at, state.Term())}
	} else if err != nil && osfs.MayExist(at.FS(), at.Meta()) {
		return locate.Holding{Voters: []string{name}, Lineage: history.Stored(at, 0)}
	}
	return locate.Holding{}
}

// holding returns the node's census entry for this agent's group.
func (l *Agent) holding() locate.Holding {
	h := l.history.Holding()
	h.Term = l.roster.freshTerm()
	if v := l.replica; v != nil && !v.state.Ended() {
		h.Term = max(h.Term, v.state.Term())
		if _, lost := v.failureState(); !lost {
			h.Voters = votersOf(v.state.Members())
		}
		if r := v.running(); r != nil && !v.witness {
			h.Commit = r.Status().Commit
		}
	}
	return h
}

// Census returns the node's census service, which reports on all its groups. own returns the entry for this part,
// which belongs to group number.
func (p *Part) Census(number uint32, own func() locate.Holding) member.Service {
	return locate.CensusService(func() locate.Holdings {
		h, parts := p.Host, map[uint32]runningPart{}
		h.each(func(number uint32, p *runningPart) { parts[number] = *p })
		m, _ := h.Map()
		all := locate.Holdings{Groups: map[uint32]locate.Holding{}, Map: m}
		for number, p := range parts {
			if p.agent != nil {
				all.Groups[number] = p.agent.holding()
			} else if self := h.member.Load(); self != nil {
				g := storedHolding(h.node.Dir.Group(number), self.Name())
				g.Term, g.Led = max(g.Term, p.state.Term), p.state.Term != 0
				all.Groups[number] = g
			}
		}
		all.Groups[number] = own()
		return all
	})
}
