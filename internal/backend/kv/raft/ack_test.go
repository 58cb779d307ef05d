package raft

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestAckSavesTheRound, but only where it makes a majority, and never the wait for a commit. The leader is cut off, so
// no round can succeed.
func TestAckSavesTheRound(t *testing.T) {
	for _, voters := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			s := newSite(voters)
			g := s.start(t)
			defer func() { _ = g.Close() }()
			l := g.Engine.(*Leader)
			put(t, l, "k", "committed")
			must(t, l.Sync(t.Context()))
			synctest.Wait()
			ack := g.nodes[l.node.opts.ID%3+1].Ack()
			s.wires.cut.Store(uint64(l.node.opts.ID))
			check := func(what string, a Ack, want bool) {
				ctx, cancel := context.WithTimeout(WithAck(t.Context(), a), 10*time.Millisecond)
				defer cancel()
				if err := l.Confirm(ctx); (err == nil) != want {
					t.Errorf("%d voters, %s: %v", voters, what, err)
				}
			}
			check("a voter", ack, voters == 3)
			check("nobody", Ack{}, false)
			check("the leader itself", l.node.Ack(), false)
			check("a node that does not vote", Ack{99, ack.Term}, false)
			check("a later term", Ack{ack.Node, ack.Term + 1}, false)
			put(t, l, "k", "not committed")
			check("an uncommitted batch", ack, false)
			s.wires.cut.Store(0)
		})
	}
}
