package tikv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tikv/client-go/v2/oracle"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// safePointTTL is the lifetime of this writer's GC safe point in PD (TiKV's placement driver), in seconds. Every fence check renews it.
const safePointTTL = 15 * 60

// runFenceChecks periodically checks for a takeover, protects the versions in use from TiKV's garbage collection, and
// triggers that collection if configured.
func (s *store) runFenceChecks() {
	warned, lastGC := false, s.opts.Clock.Now()
	for {
		if clock.Sleep(s.ctx, s.opts.Clock, s.opts.FenceCheckInterval) != nil {
			_ = s.setSafePoint(context.Background(), 0) // on an error the safe point expires by itself
			return
		}
		err := s.refreshTimestamp(s.ctx)
		if err == nil || errors.Is(err, fsapi.Fenced) {
			err = errors.Join(err, s.setSafePoint(s.ctx, safePointTTL))
		}
		if err == nil && s.opts.GCAge > 0 && s.opts.Clock.Now().Sub(lastGC) >= gcEvery {
			err, lastGC = s.collectGarbage(s.ctx), s.opts.Clock.Now()
		}
		if err != nil && !warned && s.ctx.Err() == nil {
			s.opts.Log.Warn("TiKV: the fencing check failed", "store", s.opts.Client.url, "err", err)
		}
		warned = err != nil
	}
}

// refreshTimestamp checks the fence and moves new views to the current timestamp.
func (s *store) refreshTimestamp(ctx context.Context) error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if err := s.fenced(); err != nil {
		return err
	}
	ts, p, err := s.readPosition(ctx)
	if err != nil {
		return s.recordIfFenced(err)
	}
	if p != s.committed {
		return nil // a commit has an unknown outcome, which its retry will resolve
	}
	s.cache.advanceTo(ts)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.view.Store(&view{ts: ts, overlays: s.view.Load().overlays})
	return nil
}

// readPosition returns the current timestamp and the stored position, or fsapi.Fenced after a takeover.
func (s *store) readPosition(ctx context.Context) (ts uint64, p kv.Position, err error) {
	t, err := s.opts.Client.begin()
	if err != nil {
		return 0, p, s.wrapError(err, "begin")
	}
	found, err := s.batchGet(ctx, t, s.keysToRead(nil))
	if err == nil {
		p, err = s.checkOwner(found)
	}
	if err != nil {
		return 0, p, s.wrapError(err, "read the fencing record")
	}
	return t.StartTS(), p, nil
}

// setSafePoint registers the oldest timestamp in use with PD for ttl seconds. A ttl of 0 removes it.
func (s *store) setSafePoint(ctx context.Context, ttl int64) error {
	ctx, cancel := context.WithTimeout(ctx, s.opts.ReadTimeout)
	defer cancel()
	_, err := s.opts.Client.kv.GetPDClient().UpdateServiceGCSafePoint(ctx, fmt.Sprintf("strake-%s-%x", s.opts.Client.name, s.head.writer[:4]), ttl, s.pins.oldest(s.view.Load))
	return s.wrapError(err, "tell PD which data is in use")
}

// gcEvery is the interval between garbage collections.
const gcEvery = 10 * time.Minute

// collectGarbage lets the cluster drop versions that were superseded more than Options.GCAge ago and that no safe point protects.
func (s *store) collectGarbage(ctx context.Context) error {
	cluster := s.opts.Client.kv
	now, err := cluster.CurrentTimestamp(oracle.GlobalTxnScope)
	if err != nil {
		return s.wrapError(err, "begin")
	}
	safe := oracle.ComposeTS(oracle.ExtractPhysical(now)-s.opts.GCAge.Milliseconds(), 0)
	// This is the name of TiDB's collector, for which PD requires an infinite TTL.
	used, err := cluster.GetPDClient().UpdateServiceGCSafePoint(ctx, "gc_worker", math.MaxInt64, safe)
	if err == nil {
		_, err = cluster.GC(ctx, min(safe, used))
	}
	return s.wrapError(err, "collect garbage")
}

// CheckFence returns fsapi.Fenced if another writer took over before the call. It is safe for concurrent use.
func (e *Engine) CheckFence(ctx context.Context) error {
	if err := e.s.fenced(); err != nil {
		return err
	}
	_, _, err := e.s.readPosition(ctx)
	return e.s.recordIfFenced(err)
}

// Checkpoint only syncs, because this engine has no log to replay at startup.
func (e *Engine) Checkpoint(ctx context.Context) error { return e.Sync(ctx) }

// Outage returns the error with which commits to TiKV currently fail, or nil.
func (e *Engine) Outage() error {
	if p := e.s.outageErr.Load(); p != nil {
		return *p
	}
	return nil
}

// HasStore reports whether the prefix contains a store, even an incomplete one.
func (c *Client) HasStore(ctx context.Context) (bool, error) {
	t, err := c.begin()
	if err == nil {
		_, err = t.Get(ctx, c.keyspace.table(tabHead))
	}
	if isNotFound(err) {
		return false, nil
	}
	return err == nil, c.wrapError(err, "look for a store")
}

// Stats implements kv.Engine. Failure also reports that an idle engine has been fenced.
func (e *Engine) Stats() kv.Stats {
	st := e.Engine.Stats()
	if st.Failure == nil {
		st.Failure = e.s.fenced()
	}
	return st
}
