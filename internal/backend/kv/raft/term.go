package raft

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// signal wakes all who wait for a change of something they look at themselves.
type signal struct {
	mu sync.Mutex
	c  chan struct{} // closed at the next change; nil while nobody waits; guarded by mu
}

// next is closed at the next change. Ask before looking.
func (s *signal) next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

func (s *signal) send() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}

// progress says how far batches are committed, and wakes who waits for one.
type progress struct {
	mu      sync.Mutex
	seq     kv.Seq           // guarded by mu
	waiting []progressWaiter // guarded by mu
}

type progressWaiter struct {
	seq  kv.Seq
	done chan struct{}
}

// reached is closed as soon as seq is committed.
func (p *progress) reached(seq kv.Seq) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := make(chan struct{})
	if seq <= p.seq {
		close(c)
	} else {
		p.waiting = append(p.waiting, progressWaiter{seq, c})
	}
	return c
}

// last is the newest committed batch.
func (p *progress) last() kv.Seq {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.seq
}

// advance says that the batches up to seq are committed.
func (p *progress) advance(seq kv.Seq) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if seq <= p.seq {
		return
	}
	p.seq = seq
	rest := p.waiting[:0]
	for _, w := range p.waiting {
		if w.seq <= seq {
			close(w.done)
		} else {
			rest = append(rest, w)
		}
	}
	clear(p.waiting[len(rest):])
	p.waiting = rest
}

// term is a term in which this node leads, from the moment on when a majority has its
// first entry: then no batch of an earlier term can still come.
type term struct {
	preferred atomic.Pointer[[]NodeID] // see Node.PreferSuccessors; nil: none

	number    uint64
	first     uint64        // index of that entry
	applied   atomic.Uint64 // seq of the newest batch in the leader's tables; set before it is proposed
	committed progress      // batches of this term, and no other
	pending   atomic.Int64  // bytes of its batches that are not committed
	room      signal        // pending has fallen, or the term is over

	once   sync.Once
	ctx    context.Context // ends with the term
	cancel context.CancelFunc
	over   <-chan struct{} // of ctx
	err    error           // why it has ended; set before
}

func newTerm(number, first uint64) *term {
	t := &term{number: number, first: first}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.over = t.ctx.Done()
	return t
}

// end ends the term; the first reason counts.
func (t *term) end(err error) {
	t.once.Do(func() {
		t.err = fsapi.Wrap(fsapi.Fenced, err, "kv: this node is no longer the leader")
		t.cancel()
		t.room.send()
	})
}

// failure is why the term is over, or nil.
func (t *term) failure() error {
	select {
	case <-t.over:
		return t.err
	default:
		return nil
	}
}

// settle says that batches of some bytes, up to seq, are committed.
func (t *term) settle(seq kv.Seq, size int64) {
	t.committed.advance(seq)
	t.pending.Add(-size)
	t.room.send()
}
