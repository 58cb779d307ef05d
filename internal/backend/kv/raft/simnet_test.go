package raft

import (
	"context"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// link is the way from one node to another.
type link struct{ from, to NodeID }

// simNet delivers messages late, in another order, twice or not at all. Each way has
// chances of its own, so that one does not depend on what happens on another.
type simNet struct {
	seed uint64

	mu    sync.Mutex
	nodes map[NodeID]*simNode
	cut   map[link]bool
	odds  map[link]*rand.Rand
	loss  float64       // of messages; guarded by mu
	delay time.Duration // at most; guarded by mu
}

func newSimNet(seed uint64) *simNet {
	return &simNet{seed: seed, nodes: map[NodeID]*simNode{}, cut: map[link]bool{}, odds: map[link]*rand.Rand{}, delay: 5 * time.Millisecond}
}

// route is when a message arrives, if it does, and whether it does so twice.
func (s *simNet) route(l link) (delay time.Duration, arrives, twice bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.odds[l]
	if r == nil {
		r = rand.New(rand.NewPCG(s.seed, uint64(l.from)<<32|uint64(l.to)))
		s.odds[l] = r
	}
	arrives = r.Float64() >= s.loss && !s.cut[l]
	delay = 50*time.Microsecond + time.Duration(r.Int64N(int64(s.delay)))
	if r.IntN(50) == 0 {
		delay *= 20
	}
	return delay, arrives, r.IntN(100) == 0
}

func (s *simNet) at(id NodeID) *simNode {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nodes[id]
}

// change is for what the seed decides.
func (s *simNet) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// simWire is the Transport of one life of a node.
type simWire struct {
	net  *simNet
	from *simNode
}

// Send implements Transport.
func (w simWire) Send(m Message) {
	delay, arrives, twice := w.net.route(link{w.from.id, m.To})
	if !arrives || w.from.disk.dead.Load() {
		if node := w.from.node.Load(); node != nil && twice { // now and then it notices
			time.AfterFunc(delay, func() { node.ReportUnreachable(m.To) })
		}
		return
	}
	deliver := func() {
		if to := w.net.at(m.To); to != nil && to.node.Load() != nil && !to.disk.dead.Load() {
			_ = to.node.Load().Receive(only(w.from.id), m.Data)
		}
	}
	time.AfterFunc(delay, deliver)
	if twice {
		time.AfterFunc(3*delay, deliver)
	}
}

// Fetch implements Transport: connections break off.
func (w simWire) Fetch(ctx context.Context, from NodeID, f CheckpointFile, offset int64) (io.ReadCloser, error) {
	delay, arrives, breaks := w.net.route(link{w.from.id, from})
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	to := w.net.at(from)
	if !arrives || to == nil || to.node.Load() == nil || to.disk.dead.Load() {
		return nil, fsapi.Errorf(fsapi.IO, "node %d does not answer", from)
	}
	r, err := to.node.Load().ReadFile(f, offset)
	if err != nil || !breaks {
		return r, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(r, 1000), r}, nil
}
