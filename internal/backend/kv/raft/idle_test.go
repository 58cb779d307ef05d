package raft

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// oldWire sends as a release that knows no pauses.
type oldWire struct{ Transport }

func (w oldWire) Send(m Message) {
	if d, err := decodeMessage(m.Data, func(NodeID) bool { return true }, m.To); err == nil && d.GetType() == pb.MsgHeartbeatResp {
		d.Vote = nil
		m, _ = encodeMessage(d)
	}
	w.Transport.Send(m)
}

func TestIdleGroupSendsFewerHeartbeats(t *testing.T) {
	simulateStalls(t, func(g *stalling) {
		var sent atomic.Int64
		l := g.leader(0)
		other := g.nodes[l.node.opts.ID%3+1]
		must(g.t, l.node.runOnLoop(g.t.Context(), func() error { l.node.opts.Transport = countingWire{l.node.opts.Transport, &sent}; return nil }))
		var period uint64
		expect := func(when string, perSecond int64) {
			time.Sleep(3*time.Second + time.Microsecond)
			sent.Store(0)
			time.Sleep(5 * time.Second)
			if now := l.node.IdlePeriod(); (now > period) != (perSecond == 2) || now != 0 && now == period {
				g.t.Errorf("%s: idle period %d after %d", when, now, period)
			}
			period = max(period, l.node.IdlePeriod())
			if got := sent.Load() / 2 / 5; got != perSecond || l.term.failure() != nil {
				g.t.Errorf("%s: %d heartbeats a second, want %d; the term: %v", when, got, perSecond, l.term.failure())
			}
		}
		expect("idle", 2)
		g.site.wires.cut.Store(uint64(other.opts.ID))
		expect("a follower is away", 10)
		g.site.wires.cut.Store(0)
		put(g.t, l, "k", "v")
		expect("it is back", 2)
		g.cpus[other.opts.ID].stall(time.Second)
		expect("it has stalled", 10)
		time.Sleep(stallWindow)
		expect("that is long ago", 2)
		must(g.t, other.runOnLoop(g.t.Context(), func() error { other.opts.Transport = oldWire{other.opts.Transport}; return nil }))
		expect("it runs an earlier release", 10)
	})
}

func TestIdleLeaderMayBeAsLateAsABusyOne(t *testing.T) {
	simulateStalls(t, func(g *stalling) {
		l := g.leader(0)
		for range 10 {
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(stallWindow + 5*time.Second - time.Millisecond)))
			g.cpus[l.node.opts.ID].stall(800 * time.Millisecond) // from just before a heartbeat
			time.Sleep(799 * time.Millisecond)
			for id, n := range g.nodes {
				if n.Status().Leader != l.node.opts.ID {
					g.t.Fatalf("node %d has given the leader up", id)
				}
			}
		}
	})
}

func TestIdleLeaderIsReplacedAndConfirmsNothing(t *testing.T) {
	simulateStalls(t, func(g *stalling) {
		time.Sleep(5*time.Second + 50*time.Millisecond)
		l := g.leader(0)
		g.site.wires.cut.Store(uint64(l.node.opts.ID))
		confirmed := make(chan error, 2)
		go func() { confirmed <- l.Confirm(context.Background()) }()
		go func() { confirmed <- l.BeginRead()(context.Background()) }()
		time.Sleep(2500 * time.Millisecond)
		for id, n := range g.nodes {
			if n != l.node && n.Status().Leader == l.node.opts.ID {
				g.t.Errorf("node %d still waits for the leader", id)
			}
		}
		if first, second := <-confirmed, <-confirmed; first == nil || second == nil {
			g.t.Error("a leader that is cut off has confirmed a read")
		}
		g.leader(l.node.opts.ID)
	})
}
