package leader

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// eraInterval is how often a leader with unreachable nodes checks whether the group was recovered without it.
const eraInterval = 5 * time.Second

func takeCensus(ctx context.Context, ns *Nodes) locate.Census {
	return locate.TakeCensus(ctx, ns.Table.Identity(), ns.Table.Members(), firstHeartbeatTimeout)
}

// beginFirstTerm begins this leader's term, in a new era if its metadata was recovered. A restored group 0 also learns
// of the nodes that have joined since its backup, which may be the voters of a healthy group.
func beginFirstTerm(ctx context.Context, ns *Nodes) error {
	if t := ns.o.Term; t != nil {
		return ns.BeginTerm(ctx, fsapi.Fence(t.Floor()))
	}
	restored, err := drives.Unserved(ctx, ns.o.Meta)
	if err != nil {
		return err
	}
	if !restored || ns.Table.Identity() == nil {
		return ns.BeginTerm(ctx, 0)
	}
	c, group := takeCensus(ctx, ns), ns.n.Config.Group
	if m := c.Map(); group == 0 && len(m.Members) > 0 {
		if err := ns.Table.CatchUp(ctx, m.Members, m.LastNode); err != nil {
			return err
		}
	}
	return ns.BeginTerm(ctx, fsapi.Fence(locate.NewEra(max(ns.Table.Term(), c.Term(group)), ns.n.Clock.Now())))
}

// checkEra returns fsapi.Fenced, and has this node put its metadata aside, if the group was recovered without it (D17).
func checkEra(ctx context.Context, ns *Nodes) error {
	if !ns.o.Part.MayRetire() || locate.Era(takeCensus(ctx, ns).Term(ns.n.Config.Group)) <= locate.Era(ns.Fence()) {
		return nil
	}
	return ns.o.Part.Retire(ns.n)
}

// watchEra repeats checkEra until ctx ends, and steps down if it fails. It checks only while a node is
// unreachable, which includes every node of a newer era, since those refuse this leader's heartbeats.
func watchEra(ctx context.Context, ns *Nodes) {
	for ns.o.Part.MayRetire() && clock.Sleep(ctx, clock.Aligned(ns.n.Clock), eraInterval) == nil {
		if slices.ContainsFunc(ns.Peers(), func(p *Peer) bool { return p.Unreachable() != nil }) && checkEra(ctx, ns) != nil {
			ns.stepDown()
			return
		}
	}
}
