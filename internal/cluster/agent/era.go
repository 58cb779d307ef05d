package agent

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/datadir"
)

var errSuperseded = fsapi.Errorf(fsapi.Fenced, "the metadata was recovered on another node: this node puts its own aside")

// votersOf returns the names of the voters among members.
func votersOf(members []member.Member) []string { return member.Names(member.Voters(members)) }

// storedHolding reads the census entry of a group from disk, for a group whose agent is not running. name is this
// node's name.
func storedHolding(at datadir.Layout, name string) locate.Holding {
	if state, err := voter.OpenState(at.FS(), at.Voter()); err == nil && !state.Ended() {
		return locate.Holding{Term: state.Term(), Voters: votersOf(state.Members())}
	} else if err != nil && osfs.MayExist(at.FS(), at.Meta()) {
		return locate.Holding{Voters: []string{name}}
	}
	return locate.Holding{}
}

// newestTerm returns the highest fencing term known from current heartbeats or the voter state.
func newestTerm(l *Agent) uint64 {
	if l.replica != nil {
		return max(l.roster.freshTerm(), l.replica.state.Term())
	}
	return l.roster.freshTerm()
}

func holdingOf(l *Agent) locate.Holding {
	h := locate.Holding{Term: newestTerm(l)}
	if v := l.replica; v != nil && !v.state.Ended() {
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
				all.Groups[number] = holdingOf(p.agent)
			} else if self := h.member.Load(); self != nil {
				g := storedHolding(h.node.Dir.Group(number), self.Name())
				g.Term = max(g.Term, p.state.Term)
				all.Groups[number] = g
			}
		}
		all.Groups[number] = own()
		return all
	})
}

// MayRetire implements leader.Part.
func (p *Part) MayRetire() bool { return p.Term != nil || p.Member != nil && p.Host.serve != nil }

// Retire implements leader.Part.
func (p *Part) Retire(n *datadir.Node) error {
	if p.Term != nil {
		p.Term.v.retire(errSuperseded.Error(), true)
		return errSuperseded
	}
	return cmp.Or(voter.CreateEnded(n.FS, n.Dir.Voter()), errSuperseded)
}

// admitEra enforces the order of recoveries (see locate.Era). It refuses a heartbeat from an earlier era. If the
// heartbeat is from a later era and does not list this replica, it retires the replica and keeps its log aside.
func admitEra(l *Agent, g *peer.Heartbeat) error {
	if locate.Era(g.Term) < locate.Era(newestTerm(l)) {
		return fsapi.Errorf(fsapi.Fenced, "it follows a leader whose metadata was recovered later")
	}
	v := l.replica
	if v == nil || v.state.Ended() || locate.Era(g.Term) <= locate.Era(v.state.Term()) {
		return nil
	}
	listed := slices.ContainsFunc(g.Members, func(m member.Member) bool {
		return m.NodeID == l.member.NodeID && (m.Voter || m.Learner) && m.Incarnation == v.state.Incarnation()
	})
	if !listed {
		// Refuse the heartbeat until the retirement is durable: accepting it would get the log deleted, not set
		// aside.
		if v.retire(errSuperseded.Error(), true); !v.state.Ended() {
			return fsapi.Errorf(fsapi.IO, "it cannot put its old metadata aside: see its log")
		}
	}
	return nil
}
