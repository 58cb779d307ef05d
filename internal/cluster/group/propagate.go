package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Commands given to the first group that must take effect in all groups.

// nodeStates returns a node as each group's leader last saw it, by group number.
func (gs *Groups) nodeStates(name string) map[uint32]api.ClusterNode {
	gs.mu.Lock()
	defer gs.mu.Unlock()
	out := map[uint32]api.ClusterNode{}
	for number, st := range gs.seen {
		if i := slices.IndexFunc(st.nodes, func(v api.ClusterNode) bool { return v.Name == name }); i >= 0 {
			out[number] = st.nodes[i]
		}
	}
	return out
}

// unresponsive names a group whose nodes are unknown, because it is unreachable or this leader has just started. Any
// node may hold its only copy of some data. It returns "" if all groups have answered.
func (gs *Groups) unresponsive(ctx context.Context) string {
	list, err := gs.inService(ctx)
	if err != nil {
		return "the list of groups cannot be read: " + problem.OneLine(err)
	}
	for i := range list {
		if len(list[i].nodes) == 0 {
			return fmt.Sprintf("group %d does not answer now, and may need the node: try again when it does", list[i].Number)
		}
	}
	return ""
}

// DrainBlocker says why a drained node must stay on; "" if no group needs it.
func (gs *Groups) DrainBlocker(ctx context.Context, name string) string {
	if why := gs.unresponsive(ctx); why != "" {
		return "leave it on: " + why
	}
	var why []string
	for number, v := range gs.nodeStates(name) {
		switch {
		case v.AdminState != string(member.Draining):
			why = append(why, fmt.Sprintf("leave it on: group %d was not told yet", number))
		case !v.Drained:
			why = append(why, fmt.Sprintf("group %d: %s", number, v.Note))
		}
	}
	slices.Sort(why)
	return strings.Join(why, "; ")
}

// RemovalBlocker says what must happen before a node that has a part in groups can leave the cluster; "" if nothing.
func (gs *Groups) RemovalBlocker(ctx context.Context, name string) string {
	if why := gs.unresponsive(ctx); why != "" {
		return why
	}
	for number, v := range gs.nodeStates(name) {
		if !v.Drained {
			return fmt.Sprintf("Strake moves its part of group %d to other nodes. 'strake cluster status' shows the progress: "+
				"run this command again when it is done", number)
		}
	}
	return ""
}

// ReleaseNode has all further groups give up the drives of a node that is about to be removed. It fails if one would lose
// data or its majority, or does not answer, unless req accepts that.
func (gs *Groups) ReleaseNode(ctx context.Context, req api.ClusterRemove) error {
	recs, err := gs.records(ctx)
	if err != nil {
		return err
	}
	states := peer.Gather(recs, func(r Record) (st State) {
		gs.pollNodes(ctx, &r, &st)
		return st
	})
	for i, r := range recs {
		if err := gs.checkMajority(ctx, &r, &states[i], req.Name); err != nil && r.Settled && !r.Removed && !req.AcceptLoss {
			return err
		}
	}
	publish := sync.OnceValue(func() error { return gs.Publish(ctx) })
	for i, r := range recs {
		if !r.Settled || r.Removed || states[i].Err != nil {
			continue
		}
		_ = publish()                                            // see drives.Sharing.BeginRemoval; a group that misses it refuses
		limited, cancel := context.WithTimeout(ctx, time.Minute) // it looks at all its segments
		_, err := call(limited, gs, &r, apiv1.RemoveNode, req)
		cancel()
		if m, _ := gs.o.Host.Map(); m == nil && errors.Is(err, fsapi.Invalid) && (states[i].Leader != req.Name || gs.o.Host.States()[r.Number].Term != 0) {
			// An unconverted group has checked its data by now. It refuses only because the node is one of its
			// voters, or because it was restored here and still has the lost leader's name.
			continue
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("group %d", r.Number))
		}
	}
	return nil
}

// checkMajority returns fsapi.Busy unless a group keeps its majority without the named node. If that node is one
// of two voters and the other is online, it also starts making the other the only voter.
func (gs *Groups) checkMajority(ctx context.Context, r *Record, st *State, name string) error {
	if st.Err != nil {
		return fsapi.Errorf(fsapi.Busy, "group %d does not answer now, and may need the node: try again when it does, or add --lose", r.Number)
	}
	var left []string
	for i := range st.nodes {
		if v := &st.nodes[i]; v.Voter && v.State == api.NodeOnline && v.Name != name {
			left = append(left, v.Name)
		}
	}
	switch all := st.voters(); {
	case !slices.Contains(all, name) || len(left) > len(all)/2:
		return nil
	case len(all) == 2 && len(left) == 1:
		return cmp.Or(gs.change(ctx, r.Number, func(r *Record) { r.Voters = left }),
			fsapi.Errorf(fsapi.Busy, "%s is giving up its vote in group %d: run this command again in some seconds", name, r.Number))
	}
	return fsapi.Errorf(fsapi.Busy,
		"group %d would have no majority without %s: first bring its other voters back, or add --lose and recover the group", r.Number,
		name)
}
