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

// Leader is the writable engine for one Raft term. When the term ends, new reads and writes fail with fsapi.Fenced, and
// batches that were visible but not durable may be rolled back. The caller must then close it.
type Leader struct {
	kv.Engine
	node   *Node
	term   *leaderTerm
	closed atomic.Bool
}

var _ kv.Engine = (*Leader)(nil)

// Term returns the Raft term. No other node ever leads in it, so it can serve as a fencing token.
func (l *Leader) Term() uint64 { return l.term.number }

// Done returns a channel that is closed when the term ends.
func (l *Leader) Done() <-chan struct{} { return l.term.done }

// BeginRequest marks the arrival of a client request. Call the returned function before replying: it blocks until a
// majority has every batch visible by then and has confirmed, after BeginRequest, that this node leads. No failover can
// then take back what the request read (promise D9). Concurrent callers share one round trip.
func (l *Leader) BeginRequest() (confirm func(ctx context.Context) error) {
	since := kv.Seq(l.term.applied.Load())
	return func(ctx context.Context) error { return l.confirm(ctx, since) }
}

// BeginRead is BeginRequest for a request that waits by itself for the batches that it depends on. Its function blocks only until
// a majority has confirmed that this node leads.
func (l *Leader) BeginRead() (confirm func(ctx context.Context) error) {
	since := kv.Seq(l.term.applied.Load())
	return func(ctx context.Context) error {
		if err := l.term.failure(); err != nil || l.DurableSeq() > since || l.ackedByMajority(ctx) {
			return err
		}
		return l.term.awaitQuorum(ctx, l.node.inbox.requestReadIndex(l.term))
	}
}

// Confirm is BeginRequest followed immediately by its confirm function.
func (l *Leader) Confirm(ctx context.Context) error { return l.BeginRequest()(ctx) }

func (l *Leader) confirm(ctx context.Context, since kv.Seq) error {
	if err := l.term.failure(); err != nil {
		return err
	}
	// The commit of a batch proposed after the request arrived also proves leadership. ReadIndex is needed only if
	// there is no such batch, and the request has not brought the proof.
	last := l.LastSeq()
	if last > since || l.ackedByMajority(ctx) {
		return l.term.awaitQuorum(ctx, l.term.committed.reached(last))
	}
	confirmed := l.node.inbox.requestReadIndex(l.term)
	if err := l.term.awaitQuorum(ctx, l.term.committed.reached(last)); err != nil {
		return err
	}
	return l.term.awaitQuorum(ctx, confirmed)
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
		err = l.term.awaitQuorum(ctx, l.term.committed.reached(seq))
	}
	return seq, err
}

// Sync implements kv.Engine. Replication starts as soon as a batch is visible, so Sync bypasses group commit and does
// not wait for later batches.
func (l *Leader) Sync(ctx context.Context) error {
	if l.closed.Load() {
		return fsapi.Errorf(fsapi.Closed, "kv: the engine is closed")
	}
	return l.term.awaitQuorum(ctx, l.term.committed.reached(l.LastSeq()))
}

// DurableSeq implements kv.Engine.
func (l *Leader) DurableSeq() kv.Seq { return l.term.committed.last() }

// Close implements kv.Engine. It ends the term: another node leads next, or this one in
// another term.
func (l *Leader) Close() error {
	l.closed.Store(true)
	return l.Engine.Close()
}

// leaderStore is a Leader's kv.Store: it applies batches to the tables and uses Raft as its log. It is not a
// kv.Recoverer, because another node takes over after a log failure.
type leaderStore struct {
	node   *Node
	term   *leaderTerm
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
	if err := s.term.failure(); err != nil {
		return nil, err
	}
	return s.tables.NewReader()
}

// Apply implements kv.Store. It makes the batch visible locally and then proposes it.
func (s *leaderStore) Apply(c kv.Commit) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.term.failure(); err != nil {
		return err
	}
	if err := s.tables.Apply(c); err != nil {
		s.node.resign(s.term, err)
		return s.term.failure()
	}
	s.term.applied.Store(uint64(c.Seq))
	data := encodeEntry(s.term.number, c)
	s.term.pendingBytes.Add(int64(len(data)))
	s.node.inbox.propose(s.term, c.Seq, data)
	return nil
}

// Admit implements kv.Store.
func (s *leaderStore) Admit(ctx context.Context) error {
	for {
		drained := s.term.drained.Next()
		if err := s.term.failure(); err != nil {
			return err
		}
		if s.term.pendingBytes.Load() < s.node.opts.PendingBytes {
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
	if err := s.tables.Admit(s.node.cancelledCtx); fsapi.KindOf(err) != fsapi.Interrupted {
		return err // fast path: no wait was needed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.term.ctx, cancel)()
	err := s.tables.Admit(ctx)
	if termErr := s.term.failure(); termErr != nil {
		return termErr
	}
	return err
}

// Sync implements kv.Store. It waits until a majority has every applied batch.
func (s *leaderStore) Sync() error {
	return s.term.awaitQuorum(context.Background(), s.term.committed.reached(kv.Seq(s.term.applied.Load())))
}

// Stats implements kv.Store.
func (s *leaderStore) Stats() kv.Stats {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.stopped {
		return kv.Stats{}
	}
	st := s.tables.Stats()
	st.LogBytes = s.node.log.size()
	return st
}

// Close implements kv.Store. It resigns the term, and leaves the node's tables open.
func (s *leaderStore) Close() error {
	s.node.resign(s.term, fsapi.Errorf(fsapi.Closed, "kv: the engine is closed"))
	return nil
}
