package tikv

import (
	"context"
	"hash/maphash"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// store implements kv.Store. Apply adds a batch to the newest in-memory layer, and Sync commits the layers to TiKV,
// oldest first. A layer leaves the view only after it is committed.
type store struct {
	opts     Options
	keyspace keyspace
	seed     maphash.Seed
	head     head // this writer's; constant once it is open
	cache    *readCache
	pins     timestampPins

	ctx        context.Context // ends with the store
	cancel     context.CancelFunc
	background sync.WaitGroup

	commitMu   sync.Mutex         // one transaction at a time
	committed  kv.Position        // the last batch in TiKV; guarded by commitMu
	longValues map[string]longRef // keys whose values are stored in pieces; guarded by commitMu

	mu     sync.Mutex
	view   atomic.Pointer[view] // changed with mu held
	layers []*layer             // newest first, like view.overlays; all but the first are closed and not empty; guarded by mu

	pendingBytes atomic.Int64          // of uncommitted operations
	outageErr    atomic.Pointer[error] // of the last commit attempt, or nil
	fenceErr     atomic.Pointer[error] // set permanently after a takeover
}

var (
	_ kv.Store     = (*store)(nil)
	_ kv.Recoverer = (*store)(nil)
)

// fenced returns fsapi.Fenced once a takeover has been detected.
func (s *store) fenced() error {
	if p := s.fenceErr.Load(); p != nil {
		return *p
	}
	return nil
}

// Apply implements kv.Store.
func (s *store) Apply(c kv.Commit) error {
	if err := s.fenced(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.layers[0].bytes >= s.opts.LayerBytes {
		s.closeLayer()
	}
	v := s.view.Load()
	m, err := applyBatch(v.overlays[0], &c, s.seed)
	if err != nil {
		return err
	}
	overlays := slices.Clone(v.overlays)
	overlays[0] = m
	s.view.Store(&view{ts: v.ts, overlays: overlays})
	l := s.layers[0]
	l.last, l.bytes = c.Seq, l.bytes+int64(len(c.Ops))
	s.pendingBytes.Add(int64(len(c.Ops)))
	return nil
}

// closeLayer begins another layer, unless the newest is empty. REQUIRES mu.
func (s *store) closeLayer() {
	if s.layers[0].bytes == 0 {
		return
	}
	v := s.view.Load()
	s.layers = slices.Insert(s.layers, 0, &layer{})
	s.view.Store(&view{ts: v.ts, overlays: slices.Insert(slices.Clone(v.overlays), 0, (*changeMap)(nil))})
}

// Admit implements kv.Store. The engine itself limits the unsynced batches.
func (s *store) Admit(context.Context) error { return s.fenced() }

// Sync implements kv.Store.
func (s *store) Sync() error {
	began := s.opts.Clock.Now()
	for attempt := 0; ; attempt++ {
		err := s.commitAll()
		if err == nil || fsapi.KindOf(err) == fsapi.Fenced || s.ctx.Err() != nil || s.opts.Clock.Now().Sub(began) >= s.opts.SyncTimeout {
			return err
		}
		if attempt == 0 {
			s.opts.Log.Warn("cannot write metadata to TiKV; retrying", "store", s.opts.Client.url, "err", err)
		}
		_ = clock.Sleep(s.ctx, s.opts.Clock, s.opts.retryPolicy().Wait(attempt))
	}
}

// Recover implements kv.Recoverer. The layers still contain every uncommitted batch.
func (s *store) Recover(func(kv.Seq) iter.Seq2[kv.Commit, error]) error { return s.commitAll() }

// commitAll commits every batch that was applied before the call.
func (s *store) commitAll() error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.fenced(); err != nil {
		return err
	}
	s.mu.Lock()
	s.closeLayer()
	n := len(s.layers) - 1
	s.mu.Unlock()
	for range n {
		if err := s.commitOldest(); err != nil {
			s.outageErr.Store(&err)
			return s.recordIfFenced(err)
		}
	}
	s.outageErr.Store(nil)
	return nil
}

// commitOldest commits the oldest layer and removes it from the view. REQUIRES commitMu.
func (s *store) commitOldest() error {
	s.mu.Lock()
	last := len(s.layers) - 1
	l, m := s.layers[last], s.view.Load().overlays[last]
	s.mu.Unlock()
	ts, err := s.commitLayer(l, m)
	if err != nil {
		return err
	}
	s.cache.applyCommit(m, ts)
	s.mu.Lock()
	defer s.mu.Unlock()
	last = len(s.layers) - 1 // Apply may have prepended layers during the commit
	s.layers = s.layers[:last]
	s.view.Store(&view{ts: ts, overlays: slices.Clip(s.view.Load().overlays[:last])})
	s.pendingBytes.Add(-l.bytes)
	return nil
}

// recordIfFenced returns err, and makes it permanent if it is fsapi.Fenced.
func (s *store) recordIfFenced(err error) error {
	if fsapi.KindOf(err) == fsapi.Fenced {
		s.fenceErr.CompareAndSwap(nil, &err)
	}
	return err
}

// Stats implements kv.Store.
func (s *store) Stats() kv.Stats { return kv.Stats{LogBytes: s.pendingBytes.Load()} }

// Close implements kv.Store.
func (s *store) Close() error {
	s.cancel()
	s.background.Wait()
	return nil
}
