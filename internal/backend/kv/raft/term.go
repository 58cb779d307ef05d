package raft

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// commitWatermark tracks the highest committed Seq and wakes goroutines that wait for one. It never decreases.
type commitWatermark struct {
	mu      sync.Mutex
	seq     kv.Seq         // guarded by mu
	waiting []commitWaiter // guarded by mu
}

type commitWaiter struct {
	seq  kv.Seq
	done chan struct{}
}

// reached returns a channel that is closed once seq is committed.
func (cw *commitWatermark) reached(seq kv.Seq) <-chan struct{} {
	cw.mu.Lock()
	defer cw.mu.Unlock()
	c := make(chan struct{})
	if seq <= cw.seq {
		close(c)
	} else {
		cw.waiting = append(cw.waiting, commitWaiter{seq, c})
	}
	return c
}

// last returns the highest committed Seq.
func (cw *commitWatermark) last() kv.Seq {
	cw.mu.Lock()
	defer cw.mu.Unlock()
	return cw.seq
}

// advance records that all batches up to seq are committed.
func (cw *commitWatermark) advance(seq kv.Seq) {
	cw.mu.Lock()
	defer cw.mu.Unlock()
	if seq <= cw.seq {
		return
	}
	cw.seq = seq
	rest := cw.waiting[:0]
	for _, w := range cw.waiting {
		if w.seq <= seq {
			close(w.done)
		} else {
			rest = append(rest, w)
		}
	}
	clear(cw.waiting[len(rest):])
	cw.waiting = rest
}

// leaderTerm is a term that this node leads. It starts when the term's first entry commits, after which no batch of an
// earlier term can commit. Once ended, it never resumes.
type leaderTerm struct {
	preferredSuccessors atomic.Pointer[[]NodeID] // see Node.PreferSuccessors; nil: none

	number       uint64
	firstIndex   uint64
	applied      atomic.Uint64   // seq of the newest batch in the leader's tables; set before it is proposed
	committed    commitWatermark // advanced only by this term's batches
	pendingBytes atomic.Int64    // size of the uncommitted batches
	drained      chans.Broadcast // fires when pendingBytes falls or the term ends

	once   sync.Once
	ctx    context.Context // ends with the term
	cancel context.CancelFunc
	done   <-chan struct{} // ctx.Done()
	err    error           // set before done is closed
}

func newTerm(number, first uint64) *leaderTerm {
	t := &leaderTerm{number: number, firstIndex: first}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.done = t.ctx.Done()
	return t
}

// end ends the term with fsapi.Fenced. Only the first call has an effect.
func (t *leaderTerm) end(err error) {
	t.once.Do(func() {
		t.err = fsapi.Wrap(fsapi.Fenced, err, "kv: this node is no longer the leader")
		t.cancel()
		t.drained.Notify()
	})
}

// failure returns the error that ended the term, or nil.
func (t *leaderTerm) failure() error {
	if chans.IsClosed(t.done) {
		return t.err
	}
	return nil
}

// markCommitted records that size more bytes of batches, up to seq, are committed.
func (t *leaderTerm) markCommitted(seq kv.Seq, size int64) {
	t.committed.advance(seq)
	t.pendingBytes.Add(-size)
	t.drained.Notify()
}
