package raft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"
)

// filterWire delivers the messages for which pass returns true.
type filterWire struct {
	Transport
	pass func(*pb.Message) bool
}

func (w filterWire) Send(m Message) {
	if d, err := decodeMessage(m.Data, func(NodeID) bool { return true }, m.To); err != nil || w.pass(d) {
		w.Transport.Send(m)
	}
}

// TestFewMessages counts messages between two heartbeats: the bubble's clock stands still.
func TestFewMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rounds, empty, writing atomic.Uint64
		s := newSite(3)
		s.change = func(o *Options) {
			o.Transport = filterWire{o.Transport, func(m *pb.Message) bool {
				if m.GetType() == pb.MsgHeartbeat && len(m.GetContext()) > 0 {
					rounds.Add(1)
				}
				if m.GetType() == pb.MsgApp && len(m.GetEntries()) == 0 {
					empty.Add(1)
				}
				return m.GetType() != pb.MsgAppResp || m.GetFrom() != writing.Load()
			}}
		}
		g := s.start(t)
		defer func() { _ = g.Close() }()
		l := g.Engine.(*Leader)
		synctest.Wait()
		writing.Store(uint64(l.node.opts.ID%3 + 1)) // to the leader, this voter's disk is slow
		rounds.Store(0)

		resume := make(chan struct{})
		l.node.inbox.call(func() { <-resume })
		synctest.Wait()
		confirmed := l.node.inbox.requestReadIndex(l.term)
		seq := put(t, l, "k", "v")
		close(resume)
		<-confirmed
		synctest.Wait()
		if n := rounds.Load(); n > 0 {
			t.Errorf("a read beside a proposal took %d messages of its own", n)
		}
		for id, n := range g.nodes {
			if got := n.Follower().LastSeq(); got != seq {
				t.Errorf("node %d has applied batch %d before the next heartbeat, want %d", id, got, seq)
			}
		}

		empty.Store(0)
		for range 10 {
			must(t, l.Confirm(t.Context()))
			synctest.Wait()
		}
		if n := empty.Load(); n > 0 {
			t.Errorf("ten reads repeated the commit index %d times", n)
		}
		writing.Store(0)
	})
}
