package bucket

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// store implements kv.Store. Apply writes a batch to local tables and queues it, and Sync uploads the queue to the
// journal. Once fenced, the store never writes again.
type store struct {
	*pebble.Tables
	opts    Options
	remote  *bucketClient
	cache   *pageCache
	tableFS *tieredFS
	log     *slog.Logger

	ctx            context.Context // ends with Close, or after Options.CloseTimeout
	cancel         context.CancelFunc
	background     sync.WaitGroup
	backgroundCtx  context.Context // a child of ctx
	stopBackground context.CancelFunc
	checkpointDue  chan struct{} // wakes runCheckpoints
	uploadDue      chan struct{} // wakes runUploads
	unlock         func() error
	lease          *leasedStore      // nil if the bucket has conditional writes
	hadTwins       bool              // the bucket had twins before this start
	deferred       *deferredTakeover // nil if the start has taken over
	full           fullTracker
	loss           *Loss // set by the start

	failed atomic.Pointer[error] // another writer took over, or the bucket is corrupt

	applyMu sync.Mutex // held while a batch is applied, until it is in the queue
	queue   uploadQueue
	journal journal
	chain   manifestChain

	lastOwnershipProof atomic.Int64 // Unix nanoseconds; see recordOwnership
}

var _ kv.Store = (*store)(nil)

// uploadQueue holds batches that are applied but not yet durable.
type uploadQueue struct {
	mu       sync.Mutex
	payloads []journalPayload // guarded by mu
	bytes    int64            // of payloads and of uploads in flight; guarded by mu
	drained  chans.Broadcast  // notified when bytes falls
}

// journalPayload is the content of one journal object.
type journalPayload struct {
	data []byte // encoded batches
	last kv.Position
}

// add queues c and returns the queue's new size in bytes.
func (q *uploadQueue) add(c kv.Commit, objectBytes int64) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := len(q.payloads)
	if n == 0 || int64(len(q.payloads[n-1].data)+len(c.Ops)) > objectBytes {
		q.payloads = append(q.payloads, journalPayload{})
		n++
	}
	p := &q.payloads[n-1]
	before := len(p.data)
	p.data = kv.AppendCommit(p.data, c)
	p.last = kv.Position{Seq: c.Seq, Stamp: c.Stamp}
	q.bytes += int64(len(p.data) - before)
	return q.bytes
}

// pop removes the oldest payload, if any. Its bytes count until release.
func (q *uploadQueue) pop() (p journalPayload, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.payloads) == 0 {
		return p, false
	}
	p = q.payloads[0]
	q.payloads[0] = journalPayload{}
	q.payloads = q.payloads[1:]
	return p, true
}

func (q *uploadQueue) release(n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.bytes -= n
	q.drained.Notify()
}

// waitIfFull returns a channel to wait on, or nil if the queue is below limit.
func (q *uploadQueue) waitIfFull(limit int64) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.bytes < limit {
		return nil
	}
	return q.drained.Next()
}

// failure returns the error that permanently stopped writes, or nil.
func (s *store) failure() error {
	if p := s.failed.Load(); p != nil {
		return *p
	}
	return nil
}

// fail permanently stops writes and returns the first error passed to it.
func (s *store) fail(err error) error {
	if s.failed.CompareAndSwap(nil, &err) {
		s.log.Error("metadata in the bucket: this process no longer writes", "store", s.remote.Info().URL, "err", err)
		s.queue.release(0) // wake Admit, which returns the error
	}
	return *s.failed.Load()
}

// Apply implements kv.Store.
func (s *store) Apply(c kv.Commit) error {
	if err := s.failure(); err != nil {
		return err
	}
	pending, err := s.applyAndQueue(c)
	if err != nil {
		return err
	}
	if pending >= min(s.opts.ObjectBytes, s.opts.PendingBytes) {
		chans.Wake(s.uploadDue)
	}
	return nil
}

// applyAndQueue returns the queue's new size in bytes.
func (s *store) applyAndQueue(c kv.Commit) (pending int64, err error) {
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	if err := s.Tables.Apply(c); err != nil || s.opts.Staged {
		return 0, err
	}
	return s.queue.add(c, s.opts.ObjectBytes), nil
}

// uploadApplied makes every applied batch durable, unless they are staged.
func (s *store) uploadApplied(ctx context.Context) error {
	if s.opts.Staged {
		return s.failure()
	}
	if err := s.deferred.await(ctx); err != nil {
		return err
	}
	s.applyMu.Lock() // ensures that the last applied batch is queued
	seq := s.Applied()
	s.applyMu.Unlock()
	return s.uploadThrough(s.full.track(ctx), seq)
}

// runUploads uploads the queue whenever it fills a journal object, even without a Sync.
func (s *store) runUploads() {
	for {
		select {
		case <-s.uploadDue:
			if err := s.uploadApplied(s.backgroundCtx); err != nil && s.failure() != nil {
				return
			}
		case <-s.backgroundCtx.Done():
			return
		}
	}
}

// Admit implements kv.Store. It rejects a fenced writer before the transaction reads, because a read of a deleted table
// would give a less helpful error.
func (s *store) Admit(ctx context.Context) error {
	for {
		if err := s.failure(); err != nil {
			return err
		}
		drained := s.queue.waitIfFull(s.opts.PendingBytes)
		if drained == nil {
			break
		}
		err := s.full.await(ctx, func(ctx context.Context) error {
			select {
			case <-drained:
				return nil
			case <-s.ctx.Done():
				return fsapi.Errorf(fsapi.Closed, "kv: the engine is closed")
			case <-ctx.Done():
				return s.errInterrupted(ctx)
			}
		})
		if isFull(err) { // without kv.ErrQueued, since nothing was committed
			return fsapi.Errorf(fsapi.NoSpace, "kv: no more changes fit into memory: %v", err)
		}
		if err != nil {
			return err
		}
	}
	return s.Tables.Admit(ctx)
}

func (s *store) errInterrupted(ctx context.Context) error {
	since, err := s.remote.outage.state()
	if err == nil {
		return fsapi.Errorf(fsapi.Interrupted, "kv: waiting for %s: %w", s.remote.Info().URL, context.Cause(ctx))
	}
	return fsapi.Errorf(fsapi.Interrupted, "kv: %s has rejected writes since %s: %w (%v)",
		s.remote.Info().URL, since.Format(time.RFC3339), context.Cause(ctx), err)
}

// Stats implements kv.Store.
func (s *store) Stats() kv.Stats {
	st := s.Tables.Stats()
	st.LogBytes = s.journal.size()
	return st
}

// Sync implements kv.Store: everything in the queue goes to the journal.
func (s *store) Sync() error { return s.uploadApplied(s.ctx) }

// Close implements kv.Store. The engine has synced before, unless it failed.
func (s *store) Close() error {
	s.stopBackground()
	s.background.Wait()
	if s.failure() == nil && s.ctx.Err() == nil && !s.opts.Staged {
		s.checkpointOnClose()
	}
	s.cancel()
	return s.releaseResources()
}

// manifestChain is the writer's copy of the head and the current manifest.
type manifestChain struct {
	mu            sync.Mutex      // held during a checkpoint
	head          head            // guarded by mu
	current       manifest        // guarded by mu
	pendingHead   *conditionalPut // a head write with unknown outcome; guarded by mu
	repairs       []twin.Damage   // made by the start, until a scrub reports them; guarded by mu
	keepCurrent   bool            // the next manifest keeps the objects of current; guarded by mu
	orphansMarked bool            // guarded by mu
	gcFailed      bool            // the last garbage collection failed; guarded by mu
}

// conditionalPut is a write of the head or of a journal object. It is repeated with the same bytes until its outcome is known.
type conditionalPut struct {
	key  string
	body []byte

	head     head           // head writes only
	manifest *manifest      // head writes only; nil if the manifest is unchanged
	payload  journalPayload // journal writes only

	sent, stored bool // journal writes only; guarded by journal.mu
}
