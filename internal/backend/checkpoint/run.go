package checkpoint

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file is the Shipper's main loop. It copies committed metadata batches to the drives in blobs called groups,
// which continue the newest checkpoint. After a gap in the batches it writes a new checkpoint.

// Run tails the engine until ctx ends or the engine closes. It ships the pending batches when they reach GroupBytes or
// the oldest reaches GroupAge. Failures are logged, shown in Status and retried; Run always returns nil.
func (s *Shipper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	pause, shipped := time.Duration(0), kv.Seq(0)
	for {
		err := s.tailEngine(ctx, &wg)
		switch {
		case ctx.Err() != nil || errors.Is(err, fsapi.Closed):
			return nil
		case err == nil:
			pause = 0
			continue
		}
		if seq := s.published().Seq; seq > shipped { // the last outage has ended, and this is a new one
			pause, shipped = 0, seq
		}
		pause = min(max(2*pause, minBackoff), maxBackoff)
		s.o.Log.Warn("metadata is not being copied to drives", "err", err, "retry", pause)
		if !s.publishError(ctx, err) || clock.Sleep(ctx, clock.Real, pause) != nil {
			return nil
		}
	}
}

// publishError shows err in Status. It returns false if ctx has ended.
func (s *Shipper) publishError(ctx context.Context, err error) bool {
	if lock(ctx, s.logMu) != nil {
		return false
	}
	defer unlock(s.logMu)
	s.publishStatus(err)
	return true
}

// pollInterval lets batches accumulate. Waking on every commit would cost the committers more than the copying does.
const pollInterval = 50 * time.Millisecond

// tailEngine ships batches until an error occurs. A nil result means that it should be called again at once.
func (s *Shipper) tailEngine(ctx context.Context, wg *sync.WaitGroup) error {
	next, err := s.prepareTail(ctx)
	if err != nil {
		return err
	}
	tail, err := s.o.Engine.Tail(next)
	if errors.Is(err, fsapi.NotExist) {
		return s.resetAfterGap(ctx)
	}
	if err != nil {
		return err
	}
	defer tail.Close()
	for {
		wake, err := s.runDueWork(ctx, wg)
		if err != nil {
			return err
		}
		full := false
		b, err := nextBatch(ctx, tail, wake)
		if err == nil {
			full, err = s.bufferAvailable(ctx, tail, b)
		}
		switch {
		case err == nil:
			if !full {
				_ = clock.Sleep(ctx, clock.Real, pollInterval)
			}
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, fsapi.NotExist):
			return s.resetAfterGap(ctx)
		case errors.Is(err, errWake):
		default:
			return err
		}
	}
}

// prepareTail resumes the log and returns the next batch to read.
func (s *Shipper) prepareTail(ctx context.Context) (kv.Seq, error) {
	if err := lock(ctx, s.logMu); err != nil {
		return 0, err
	}
	defer unlock(s.logMu)
	defer s.publishStatus(nil)
	if err := s.resume(ctx); err != nil {
		return 0, err
	}
	s.refreshDrives()
	s.notifyDrives()
	return s.lastBuffered + 1, nil
}

// resetAfterGap resets the log after the engine discarded unshipped batches.
func (s *Shipper) resetAfterGap(ctx context.Context) error {
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	defer unlock(s.logMu)
	s.resetLog("the engine no longer retains the batches to resume from")
	s.publishStatus(nil)
	return nil
}

// bufferAvailable buffers b and the batches committed after it, up to a full group.
func (s *Shipper) bufferAvailable(ctx context.Context, tail kv.Tail, b kv.Batch) (full bool, err error) {
	if err := lock(ctx, s.logMu); err != nil {
		return false, err
	}
	defer unlock(s.logMu)
	if b.Seq > s.lastBuffered+1 {
		s.resetLog("batches are missing in the engine's tail")
	}
	for newest := s.o.Engine.LastSeq(); ; {
		s.bufferBatch(b)
		if full = s.pendingFull(); full || b.Seq >= newest {
			if s.o.Consumed != nil {
				s.o.Consumed(b.Seq) // not lastBuffered: Flush may be ahead of this tail
			}
			return full, nil
		}
		if b, err = tail.Next(ctx); err != nil {
			return false, err
		}
	}
}

// runDueWork ships a due group and starts a due checkpoint. It returns the result of nextWakeup.
func (s *Shipper) runDueWork(ctx context.Context, wg *sync.WaitGroup) (wake time.Time, err error) {
	if err := lock(ctx, s.logMu); err != nil {
		return time.Time{}, err
	}
	defer unlock(s.logMu)
	if err := s.resume(ctx); err != nil {
		return time.Time{}, err
	}
	now := time.Now()
	if s.groupDue(ctx, wg, now) {
		err = s.shipPending(ctx)
		s.publishStatus(err)
	} else if retry, ok := s.drives.retryAt(); ok && !now.Before(retry) || !now.Before(s.nextExpiry) {
		s.nextExpiry = now.Add(spaceEvery)
		s.refreshDrives()
		s.notifyDrives()
		s.publishStatus(nil)
	}
	if (err == nil || s.budget.anyFull()) && s.checkpointDue() || len(s.drives.refusedDisks()) > 0 {
		s.startCheckpoint(ctx, wg)
	}
	return s.nextWakeup(), err
}

// nextWakeup returns when work becomes due without a new batch, or zero for never. REQUIRES logMu.
func (s *Shipper) nextWakeup() (at time.Time) {
	wakeBy := func(t time.Time) {
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	if s.pending.size > 0 && !s.awaitsBase() {
		wakeBy(s.groupWakeup())
	}
	if retry, ok := s.drives.retryAt(); ok {
		if retry.IsZero() { // at once
			retry = time.Now()
		}
		wakeBy(retry)
	}
	for _, p := range s.drives {
		if !p.busySince.IsZero() { // poll for its end
			wakeBy(time.Now().Add(time.Second))
		}
		if p.history.bytes > 0 { // it ages, and other data may fill its disk
			wakeBy(s.nextExpiry)
		}
	}
	switch {
	case s.checkpointRunning: // poll for its result
		wakeBy(time.Now().Add(time.Second))
	case s.checkpointDue(), len(s.drives.refusedDisks()) > 0:
		wakeBy(s.checkpointRetry)
	}
	return at
}

// retryAt returns the earliest retry time of the idle failed drives, where zero means now. ok is false if there are
// none.
func (all driveStates) retryAt() (at time.Time, ok bool) {
	for _, p := range all {
		if p.err != nil && p.busySince.IsZero() && (!ok || p.retryAt.Before(at)) {
			at, ok = p.retryAt, true
		}
	}
	return at, ok
}

// startCheckpoint writes a checkpoint in the background, unless one is running or recently failed. REQUIRES logMu.
func (s *Shipper) startCheckpoint(ctx context.Context, wg *sync.WaitGroup) {
	if s.checkpointRunning || time.Now().Before(s.checkpointRetry) {
		return
	}
	s.checkpointRunning = true
	wg.Go(func() {
		err := s.checkpointIfDue(ctx)
		s.finishCheckpoint(ctx, err)
	})
}

// finishCheckpoint records the result of a background checkpoint.
func (s *Shipper) finishCheckpoint(ctx context.Context, err error) {
	s.logMu <- struct{}{} // not cancellable: checkpointRunning must be reset
	defer unlock(s.logMu)
	s.checkpointRunning = false
	if err == nil || ctx.Err() != nil {
		s.checkpointBackoff = 0
		return
	}
	s.checkpointBackoff = min(max(2*s.checkpointBackoff, minBackoff), maxBackoff)
	s.checkpointRetry = time.Now().Add(s.checkpointBackoff)
	s.o.Log.Warn("metadata checkpoint failed", "err", err, "retry", s.checkpointBackoff)
	s.publishStatus(err)
}

var errWake = errors.New("time to look again")

// nextBatch waits for a batch until a time, then fails with errWake.
func nextBatch(ctx context.Context, t kv.Tail, wake time.Time) (kv.Batch, error) {
	if wake.IsZero() {
		return t.Next(ctx)
	}
	limited, cancel := context.WithDeadline(ctx, wake)
	defer cancel()
	b, err := t.Next(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		err = errWake
	}
	return b, err
}
