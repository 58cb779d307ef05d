package group

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The groups' leaders should be on different nodes. Leadership is transferred only if that improves the balance, one
// group at a time, when no leader has changed for rebalanceDelay, all the group's nodes are online and little data is
// dirty.

const (
	rebalanceDelay = time.Minute
	maxDirty       = 32 << 20 // bytes that a leader may have to flush before a transfer
)

// leaderCounts returns how many groups each candidate in may leads. at has the leader of each group.
func leaderCounts(may []string, at []string) map[string]int {
	n := map[string]int{}
	for _, name := range may {
		n[name] = 0
	}
	for _, name := range at {
		if _, ok := n[name]; ok {
			n[name]++
		}
	}
	return n
}

// leastLoaded returns the first candidate that leads the fewest groups.
func leastLoaded(may []string, n map[string]int) (name string) {
	for _, m := range may {
		if name == "" || n[m] < n[name] {
			name = m
		}
	}
	return name
}

// candidates returns the names of the reachable nodes that can lead a group.
func (gs *Groups) candidates() (names []string) {
	for _, m := range gs.voters() {
		if p, err := gs.peer(uint32(m.NodeID)); err == nil && p.Unreachable() == nil && m.AdminState == member.InService && m.Role != member.RoleWitness {
			names = append(names, m.Name)
		}
	}
	return names
}

// leaders returns the leader of each group, including the first. For a new group that is its founder.
func (gs *Groups) leaders(recs []Record) (names []string) {
	if first, ok := gs.o.Nodes.Table.Leader(); ok {
		names = append(names, first.Name)
	}
	gs.mu.Lock()
	defer gs.mu.Unlock()
	for i := range recs {
		name := gs.seen[recs[i].Number].Leader
		if name == "" && !recs[i].Settled {
			name = gs.o.Nodes.Member(member.NodeID(recs[i].Founder)).Name
		}
		names = append(names, name)
	}
	return names
}

// rebalance transfers one leadership away from a node that leads two groups more than another.
func (gs *Groups) rebalance(ctx context.Context, recs []Record) {
	gs.mu.Lock()
	calm := gs.o.Clock.Now().Sub(gs.leaderChanged) > rebalanceDelay
	gs.mu.Unlock()
	if !calm || len(recs) == 0 {
		return
	}
	may := gs.candidates()
	n := leaderCounts(may, gs.leaders(recs))
	to := leastLoaded(may, n)
	for i := range recs {
		r := &recs[i]
		gs.mu.Lock()
		st := gs.seen[r.Number]
		gs.mu.Unlock()
		if n[st.Leader] < n[to]+2 || st.Err != nil || st.Pending != "" || !r.Settled || r.Removed || !gs.canTransfer(ctx, r, &st) {
			continue
		}
		_, err := call[api.ClusterChanged](ctx, gs, r, "POST", "/v1/cluster/move", api.Named{Name: to})
		if err == nil {
			gs.o.Log.Info("transferring a group's leadership to balance the nodes", "group", r.Number, "from", st.Leader, "to", to)
		} else if !errors.Is(err, fsapi.Busy) && ctx.Err() == nil {
			gs.o.Log.Warn("cannot transfer a group's leadership to balance the nodes", "group", r.Number, "from", st.Leader, "to", to, "err", err)
		}
		gs.mu.Lock()
		gs.leaderChanged = gs.o.Clock.Now()
		gs.mu.Unlock()
		return
	}
}

// canTransfer reports whether a group can change its leader now without risk.
func (gs *Groups) canTransfer(ctx context.Context, r *Record, st *State) bool {
	for i := range st.nodes {
		if v := &st.nodes[i]; v.State != api.NodeOnline {
			return false
		}
	}
	w, err := call[api.Wal](ctx, gs, r, "GET", "/v1/admin/wal", nil)
	return err == nil && w.DirtyBytes < maxDirty
}
