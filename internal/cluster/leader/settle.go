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
	// settleTimeout is how long a node counts as in transition after it became reachable or unreachable. It also
	// bounds how long a command waits.
	settleTimeout = lostTimeout
	settlePoll    = 200 * time.Millisecond
)

// AwaitSettled delays a command that would be refused while nodes are in transition. It returns when allowed
// returns true, when no node other than except (0 for none) is in transition, or after 15 seconds. The caller
// must then make its checks as usual. allowed is not called in a stable cluster. AwaitSettled fails only if ctx
// ends.
func (ns *Nodes) AwaitSettled(ctx context.Context, except member.NodeID, allowed func() bool) error {
	if len(ns.Peers()) == 0 || ns.n.Config.Group != 0 { // a further group's commands come from the first, which asks again
		return nil
	}
	changing := func(p *Peer) bool { return p.Number != except && inTransition(ns, p) }
	timeout := ns.n.Clock.After(settleTimeout)
	for slices.ContainsFunc(ns.Peers(), changing) && !allowed() {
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

// awaitNamed waits, as AwaitSettled does, while one of the named nodes is in transition and fails check.
func awaitNamed(ctx context.Context, ns *Nodes, names []string, check func(member.Member) error) error {
	return ns.AwaitSettled(ctx, 0, func() bool {
		return !slices.ContainsFunc(names, func(name string) bool {
			p, m, err := ns.peerByName(name)
			return err == nil && inTransition(ns, p) && check(m) != nil
		})
	})
}

// inTransition reports whether a node is not fully in service, but may be in a moment.
func inTransition(ns *Nodes, p *Peer) bool {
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
