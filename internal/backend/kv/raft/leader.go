package raft

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Leader is the writable engine for one term. When the term ends, every call fails with fsapi.Fenced, and batches that
// were visible but not durable may be rolled back. The caller must then close it.
type Leader struct {
	kv.Engine
	n      *Node
	t      *leaderTerm
	closed atomic.Bool
}

var _ kv.Engine = (*Leader)(nil)

// Term returns the Raft term. No other node ever leads in it, so it can serve as a fencing token.
func (l *Leader) Term() uint64 { return l.t.number }

// Done returns a channel that is closed when the term ends.
func (l *Leader) Done() <-chan struct{} { return l.t.done }

// Call marks the arrival of a client request. Call the returned function before replying: it blocks until a majority
// has every batch visible by then and has confirmed, after Call, that this node leads (D9). Anything that the request
// read may then be disclosed. Concurrent callers share one round trip.
func (l *Leader) Call() (confirm func(ctx context.Context) error) {
	since := kv.Seq(l.t.applied.Load())
	return func(ctx context.Context) error { return l.confirm(ctx, since) }
}

// Confirm is Call followed immediately by its confirm function.
func (l *Leader) Confirm(ctx context.Context) error { return l.Call()(ctx) }

func (l *Leader) confirm(ctx context.Context, since kv.Seq) error {
	if err := l.t.failure(); err != nil {
		return err
	}
	// The commit of a batch proposed after the request arrived also proves leadership. ReadIndex is needed only if
	// there is no such batch.
	last := l.LastSeq()
	if last > since {
		return l.t.awaitQuorum(ctx, l.t.committed.reached(last))
	}
	confirmed := l.n.inbox.requestReadIndex(l.t)
	if err := l.t.awaitQuorum(ctx, l.t.committed.reached(last)); err != nil {
		return err
	}
	return l.t.awaitQuorum(ctx, confirmed)
}

// awaitQuorum blocks until c is closed. It fails if ctx or the term ends first.
func (t *leaderTerm) awaitQuorum(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.Interrupted, "kv: waiting for a majority of the nodes: %w", context.Cause(ctx))
	case <-t.done:
	}
	if chans.IsClosed(c) {
		return nil
	}
	return t.err
}

// Update implements kv.Engine.
func (l *Leader) Update(ctx context.Context, o kv.UpdateOptions, fn func(tx kv.Tx) error) (kv.Seq, error) {
	seq, err := l.Engine.Update(ctx, kv.UpdateOptions{}, fn)
	if err == nil && seq != 0 && o.Sync {
		err = l.t.awaitQuorum(ctx, l.t.committed.reached(seq))
	}
	return seq, err
}

// Sync implements kv.Engine. Replication starts as soon as a batch is visible, so Sync bypasses group commit and does
// not wait for later batches.
func (l *Leader) Sync(ctx context.Context) error {
	if l.closed.Load() {
		return fsapi.Errorf(fsapi.Closed, "kv: the engine is closed")
	}
	return l.t.awaitQuorum(ctx, l.t.committed.reached(l.LastSeq()))
}

// DurableSeq implements kv.Engine.
func (l *Leader) DurableSeq() kv.Seq { return l.t.committed.last() }

// Close implements kv.Engine. It ends the term: another node leads next, or this one in
// another term.
func (l *Leader) Close() error {
	l.closed.Store(true)
	return l.Engine.Close()
}

// leaderStore is a Leader's kv.Store: it applies batches to the tables and uses Raft as its log. It is not a
// kv.Recoverer, because another node takes over after a log failure.
type leaderStore struct {
	n      *Node
	t      *leaderTerm
	tables *pebble.Tables

	mu      sync.RWMutex // held for reading while tables are used
	stopped bool         // the replica has taken the tables back; guarded by mu
}

var _ kv.Store = (*leaderStore)(nil)

// stop waits for calls that use the tables. The term must have ended. Open readers stay valid.
func (s *leaderStore) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
}

// NewReader implements kv.Store. It fails after the term ends, to prevent stale reads.
func (s *leaderStore) NewReader() (kv.StoreReader, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.t.failure(); err != nil {
		return nil, err
	}
	return s.tables.NewReader()
}

// Apply implements kv.Store. It makes the batch visible locally and then proposes it.
func (s *leaderStore) Apply(c kv.Commit) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.t.failure(); err != nil {
		return err
	}
	if err := s.tables.Apply(c); err != nil {
		s.n.resign(s.t, err)
		return s.t.failure()
	}
	s.t.applied.Store(uint64(c.Seq))
	data := encodeEntry(s.t.number, c)
	s.t.pendingBytes.Add(int64(len(data)))
	s.n.inbox.propose(s.t, c.Seq, data)
	return nil
}

// Admit implements kv.Store.
func (s *leaderStore) Admit(ctx context.Context) error {
	for {
		drained := s.t.drained.Next()
		if err := s.t.failure(); err != nil {
			return err
		}
		if s.t.pendingBytes.Load() < s.n.o.PendingBytes {
			return s.admitToTables(ctx)
		}
		select {
		case <-drained:
		case <-ctx.Done():
			return fsapi.Errorf(fsapi.Interrupted, "kv: waiting for a majority of the nodes: %w", context.Cause(ctx))
		}
	}
}

// admitToTables waits for the tables' backpressure until ctx or the term ends.
func (s *leaderStore) admitToTables(ctx context.Context) error {
	if err := s.tables.Admit(s.n.cancelledCtx); fsapi.KindOf(err) != fsapi.Interrupted {
		return err // fast path: no wait was needed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.t.ctx, cancel)()
	err := s.tables.Admit(ctx)
	if termErr := s.t.failure(); termErr != nil {
		return termErr
	}
	return err
}

// Sync implements kv.Store. It waits until a majority has every applied batch.
func (s *leaderStore) Sync() error {
	return s.t.awaitQuorum(context.Background(), s.t.committed.reached(kv.Seq(s.t.applied.Load())))
}

// Stats implements kv.Store.
func (s *leaderStore) Stats() kv.Stats {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.stopped {
		return kv.Stats{}
	}
	st := s.tables.Stats()
	st.LogBytes = s.n.log.size()
	return st
}

// Close implements kv.Store. It resigns the term, and leaves the node's tables open.
func (s *leaderStore) Close() error {
	s.n.resign(s.t, fsapi.Errorf(fsapi.Closed, "kv: the engine is closed"))
	return nil
}
