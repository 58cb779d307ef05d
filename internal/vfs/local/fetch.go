package local

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Limits for fetching staged writes (see staged.go) from the machine that buffers them.
const (
	maxFetchBytes    = 32 << 20 // per file, before they are stored
	fetchConcurrency = 8        // writes fetched in parallel
	budgetShares     = 1 << 20  // units into which the budget is divided, because its size may change
)

// fetchLimiter limits the staged bytes being fetched and stored to half of a Budget, and those from one machine to a
// quarter, so that a hung machine does not block the others.
//
// Unlike a write, a fetch cannot wait for dirty memory: it is part of write-back, which frees that memory. It waits
// only for other fetches, and those wait only for their own file. Safe for concurrent use.
type fetchLimiter struct {
	mu       sync.Mutex
	all      *semaphore.Weighted            // guarded by mu
	machines map[uint32]*semaphore.Weighted // guarded by mu
}

// acquire blocks until the machine may send that many shares of the budget.
func (l *fetchLimiter) acquire(ctx context.Context, machine uint32, shares int64) (release func(), err error) {
	l.mu.Lock()
	if l.all == nil {
		l.all, l.machines = semaphore.NewWeighted(budgetShares/2), map[uint32]*semaphore.Weighted{}
	}
	if l.machines[machine] == nil {
		l.machines[machine] = semaphore.NewWeighted(budgetShares / 4)
	}
	all, own := l.all, l.machines[machine]
	l.mu.Unlock()
	shares = min(shares, budgetShares/4) // a single write may be larger
	if err = own.Acquire(ctx, shares); err == nil {
		if err = all.Acquire(ctx, shares); err == nil {
			return func() { all.Release(shares); own.Release(shares) }, nil
		}
		own.Release(shares)
	}
	return nil, fsapi.Wrap(fsapi.KindOf(err), err, "wait to fetch what another machine wrote")
}

// fetchStaged turns the oldest staged writes, up to sequence number last, into local dirty data, and then returns store(n). If the
// budget is full of data that cannot be stored, it fails like a write and leaves them staged. REQUIRES n.flushMu.
func (wb *writeback) fetchStaged(n *node, last uint64, store func(*node) error) error {
	limit := max(wb.budget.max.Load(), 1)
	n.mu.RLock()
	writes, bytes := oldestWrites(n.staged, min(maxFetchBytes, limit/8))
	writes = slices.DeleteFunc(slices.Clone(writes), func(w stagedWrite) bool { return w.seq > last })
	n.mu.RUnlock()
	if len(writes) == 0 { // truncated away meanwhile
		return store(n)
	}
	release, err := wb.budget.fetches.acquire(wb.ctx, writes[0].Node, bytes*budgetShares/limit+1)
	if err != nil {
		return err
	}
	defer release()
	if err := wb.budget.overLimitError(); err != nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		wb.recordErrorLocked(n, err) // not recordError: another file's fsapi.Stale must not discard this one
		return err
	}
	if err := wb.fetchWrites(n, writes); err != nil {
		return err
	}
	return store(n)
}

// fetchWrites reads staged writes in parallel and applies them in order. REQUIRES n.flushMu.
func (wb *writeback) fetchWrites(n *node, writes []stagedWrite) error {
	data, errs := make([][]byte, len(writes)), make([]error, len(writes))
	var failed atomic.Bool
	var all errgroup.Group
	all.SetLimit(fetchConcurrency)
	for i := 0; i < len(writes) && !failed.Load(); i++ {
		data[i] = make([]byte, writes[i].N)
		all.Go(func() error {
			if errs[i] = writes[i].Bytes.ReadAt(wb.ctx, data[i], writes[i].skip); errs[i] != nil {
				failed.Store(true)
			}
			return nil
		})
	}
	_ = all.Wait() // see errs
	for i := 0; i < len(writes) && data[i] != nil; i++ {
		if err := wb.applyFetched(n, writes[i].seq, data[i], errs[i]); err != nil {
			if errors.Is(err, fsapi.Lost) { // caches may have the size that the dropped writes gave it
				wb.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Len: -1})
				_ = wb.saveLossRecord(n) // the next flush tries again
			}
			return err
		}
		data[i] = nil // it was copied
	}
	return nil
}

// applyFetched replaces the oldest staged write with its data, or handles the error of fetching it.
func (wb *writeback) applyFetched(n *node, seq uint64, data []byte, err error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case len(n.staged) == 0 || n.staged[0].seq != seq: // truncated away meanwhile
		return nil
	case errors.Is(err, fsapi.Lost):
		wb.dropLostWritesLocked(n, err)
	case err == nil:
		if n.data == nil {
			n.data = newDirtyData()
		}
		w := &n.staged[0]
		n.data.write(&wb.pages, data[:w.N], w.Off, 0)
		w.Bytes.Done()
		w.total.Add(-w.N)
		n.staged = slices.Delete(n.staged, 0, 1)
	}
	return err
}
