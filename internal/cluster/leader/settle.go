package leader

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// Commands judge the nodes by their last heartbeats. After an election, a restart or one missed heartbeat, a healthy node
// looks unreachable for a moment, and its drives open later still. A refusal must not rest on that.
const (
	// settleTimeout is how long after it came or went a node may still be on its way, and how long a command waits for it.
	settleTimeout = lostTimeout
	settlePoll    = 200 * time.Millisecond
)

// AwaitSettled delays a command that would be refused while the state of the nodes is about to change. It returns when
// allowed holds, when all nodes but except (0: none) have settled, or after 15 seconds. The caller then makes its checks
// as usual. In a settled cluster it does not call allowed. It returns only errors of ctx.
func (ns *Nodes) AwaitSettled(ctx context.Context, except member.NodeID, allowed func() bool) error {
	if len(ns.Peers()) == 0 || ns.n.Config.Group != 0 { // a further group's commands come from the first, which asks again
		return nil
	}
	unsettled := func(p *Peer) bool { return p.Number != except && isUnsettled(ns, p) }
	timeout := ns.n.Clock.After(settleTimeout)
	for slices.ContainsFunc(ns.Peers(), unsettled) && !allowed() {
		select {
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the other nodes")
		case <-timeout:
			return nil
		case <-ns.n.Clock.After(settlePoll):
		}
	}
	return nil
}

// awaitNamed is AwaitSettled for a command that check refuses because of a node that it names.
func awaitNamed(ctx context.Context, ns *Nodes, names []string, check func(member.Member) error) error {
	return ns.AwaitSettled(ctx, 0, func() bool {
		return !slices.ContainsFunc(names, func(name string) bool {
			p, m, err := ns.peerByName(name)
			return err == nil && isUnsettled(ns, p) && check(m) != nil
		})
	})
}

// isUnsettled reports whether a node is not fully in service, but may be in a moment.
func isUnsettled(ns *Nodes, p *Peer) bool {
	m := ns.Member(p.Number)
	offers, status, since, err := p.Status()
	recent := since.IsZero() || ns.n.Clock.Now().Sub(since).Abs() < settleTimeout
	switch {
	case err != nil:
		return recent
	case ns.o.Term != nil && m.Voter != ns.isVoter(m.NodeID), status.Votes && (ns.o.Term == nil || !m.Voter && !m.Learner):
		return true // it gains or loses its vote
	}
	return recent && (status.Trouble != "" || slices.ContainsFunc(offers, func(o remote.Offer) bool {
		d := ns.o.Drives().Table.Get(o.ID)
		return o.ID != 0 && !d.Readable && drives.WantedState(d.DriveRecord) != drive.Retired
	}))
}
