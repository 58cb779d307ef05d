package group

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Rebalancing spreads the groups' leaders over the nodes, weighted by their load. It transfers one leadership at
// a time, and only if that improves the balance, no leader has changed for rebalanceDelay, and all the group's
// voters are online. Ongoing writes do not postpone it: the old leader flushes first, and clients wait for the
// new one.

const (
	rebalanceDelay = time.Minute
	// minGain is the least weight by which a transfer must improve the balance. It keeps leaders from following noise.
	minGain = 0.5
)

// leadership describes where one group's leader runs, and how much load it causes.
type leadership struct {
	group      uint32
	leader     string
	weight     float64
	candidates []string // the nodes that can take it now
}

// weightOf is 1 for an idle leader, and 5 for one whose calls take all its processors.
func weightOf(l api.GroupLoad) float64 {
	const idle = 100 // calls a second, below which processor time is that of upkeep
	if l.CallsPerSecond < idle {
		return 1
	}
	return 1 + float64(l.CPUPercent)/25
}

// weights returns the total weight of the leaderships on each node.
func weights(list []leadership) map[string]float64 {
	sum := map[string]float64{}
	for _, s := range list {
		sum[s.leader] += s.weight
	}
	return sum
}

// leastLoaded returns the first of candidates with the lowest weight, or "" if there is none.
func leastLoaded(candidates []string, sum map[string]float64) (name string) {
	for _, m := range candidates {
		if name == "" || sum[m] < sum[name] {
			name = m
		}
	}
	return name
}

// bestTransfer returns the leadership whose transfer improves the balance most, and its new node. to is "" if no
// transfer gains more than minGain.
func bestTransfer(list []leadership) (best leadership, to string) {
	sum, bestGain := weights(list), minGain
	for _, s := range list {
		name := leastLoaded(s.candidates, sum)
		if gain := sum[s.leader] - s.weight - sum[name]; name != "" && gain > bestGain {
			best, to, bestGain = s, name, gain
		}
	}
	return best, to
}

// candidates returns those of voters that are reachable and can lead.
func (gs *Groups) candidates(voters []string) []string {
	return member.Names(member.Where(gs.o.Nodes.Table.Members(), func(m member.Member) bool {
		return slices.Contains(voters, m.Name) && gs.reachable(&m) && m.AdminState == member.InService && m.Role != member.RoleWitness
	}))
}

// leaderships returns one entry for each group. That of group 0 never moves, and a new group counts towards its
// founder.
func (gs *Groups) leaderships(recs []Record) (list []leadership) {
	loads := gs.Loads()
	if first, ok := gs.o.Nodes.Table.Leader(); ok {
		list = append(list, leadership{leader: first.Name, weight: weightOf(loads[0])})
	}
	for i := range recs {
		r := &recs[i]
		gs.mu.Lock()
		st := gs.seen[r.Number]
		gs.mu.Unlock()
		s := leadership{group: r.Number, leader: st.Leader, weight: weightOf(loads[r.Number])}
		away := func(v api.ClusterNode) bool { return v.Voter && v.State != api.NodeOnline }
		switch {
		case !r.Settled:
			s.leader = gs.o.Nodes.Member(member.NodeID(r.Founder)).Name
		case st.Err == nil && st.Pending == "" && !r.Removed && !slices.ContainsFunc(st.nodes, away):
			s.candidates = gs.candidates(st.voters())
		}
		list = append(list, s)
	}
	return list
}

// rebalance transfers one leadership, if that is due.
func (gs *Groups) rebalance(ctx context.Context, recs []Record) {
	gs.mu.Lock()
	calm := gs.o.Clock.Now().Sub(gs.leaderChanged) > rebalanceDelay
	gs.mu.Unlock()
	if !calm || len(recs) == 0 {
		return
	}
	s, to := bestTransfer(gs.leaderships(recs))
	if to == "" {
		return
	}
	_, err := call(ctx, gs, &Record{Number: s.group, Settled: true}, apiv1.MoveLeader, api.Named{Name: to})
	if err == nil {
		gs.o.Log.Info("transferring a group's leadership to balance the nodes", "group", s.group, "from", s.leader, "to", to)
	} else if !errors.Is(err, fsapi.Busy) && ctx.Err() == nil {
		gs.o.Log.Warn("cannot transfer a group's leadership to balance the nodes", "group", s.group, "from", s.leader, "to", to, "err", err)
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	gs.leaderChanged = gs.o.Clock.Now()
}
