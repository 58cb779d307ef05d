package local

import (
	"context"
	"errors"
	"maps"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Budget limits the memory used for dirty data, for one volume or several. Above half of the limit write-back starts
// early; near the limit writers block, those with the most dirty data first: see limitFor. Safe for concurrent use.
type Budget struct {
	max        atomic.Int64 // bytes
	initialMax int64        // fixes the slab size, also after Resize

	usedMirror    atomic.Int64 // used, for reading without mu
	isFenced      atomic.Bool  // fencedErr is set, for reading without mu
	waiting       atomic.Int64 // writers in admit; changed under mu
	admitted      atomic.Int64 // bytes reserved between admit and endAdmission
	spaceReserved atomic.Int64 // running total of the bytes that passed the free-space check of the drives

	fetches fetchLimiter
	idle    idleSlabs

	mu           sync.Mutex
	used         int64            // bytes of pages in use
	wake         chans.Broadcast  // notified when used falls or a flush fails
	failure      writebackFailure // the latest of any volume
	fencedErr    error            // another server has taken over, so no write-back can succeed
	overLimitErr error            // a write-back error since used went above max, or nil
	wakers       map[*FS]func()
}

// writebackFailure is the error of a write-back, with its number among those of a Budget.
type writebackFailure struct {
	seq uint64
	err error
}

// NewBudget makes a budget of max bytes.
func NewBudget(max int64) *Budget {
	b := &Budget{initialMax: max, wakers: map[*FS]func(){}}
	b.max.Store(max)
	return b
}

// Resize sets the limit to max bytes. Writers block until any excess has been written back.
func (b *Budget) Resize(max int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.max.Store(max)
	b.wakeLocked()
}

// Used returns the bytes of memory that hold dirty data.
func (b *Budget) Used() int64 { return b.usedMirror.Load() }

// unstored returns the bytes that were written and are on no drive yet: dirty here, or staged on other machines.
func (b *Budget) unstored() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	bytes := b.used
	for fs := range b.wakers {
		bytes += fs.writeback.offloads.bytes.Load()
	}
	return bytes
}

// underPressure reports whether dirty data should be flushed regardless of its age.
func (b *Budget) underPressure() bool { return b.usedMirror.Load() > b.max.Load()/2 }

// maxSlabSize returns a power of two that is small enough for a half-empty slab not to crowd out other writers.
func (b *Budget) maxSlabSize() int {
	free := max(b.max.Load()-b.Used(), 0)
	return min(1<<bits.Len64(uint64(min(b.initialMax/32, free/4))), maxSlab)
}

// isAmple reports whether less than a quarter is used.
func (b *Budget) isAmple() bool { return b.usedMirror.Load() < b.max.Load()/4 }

// hasWaiters reports whether a writer is blocked in admit.
func (b *Budget) hasWaiters() bool { return b.waiting.Load() > 0 }

// admit blocks until n more bytes fit, and reserves them until endAdmission. Memory is charged only when pages are
// allocated, so concurrent writers may overshoot the limit. It returns the error of ctx, or of a write-back that fails
// during the wait. After fsapi.Fenced it fails at once. writer is called only if memory is short, without a lock.
func (b *Budget) admit(ctx context.Context, n int64, writer func() writerState) error {
	if b.fits(n, b.max.Load()-b.headroom()) && !b.isFenced.Load() {
		b.admitted.Add(n)
		return nil
	}
	w := writer()
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fencedErr != nil {
		return b.fencedErr
	}
	failuresBefore := b.failure.seq
	b.waiting.Add(1)
	defer b.waiting.Add(-1)
	for !b.fits(n, b.limitFor(w, n)) {
		failure := w.pages.failure
		if b.fencedErr != nil || w.pages.inUse.Load() == 0 { // its own volume will free nothing
			failure = b.failure
		}
		if failure.seq > failuresBefore {
			return failure.err
		}
		wake := b.wake.Next()
		wakers := slices.Collect(maps.Values(b.wakers))
		b.mu.Unlock()
		for _, wakeFlushers := range wakers {
			wakeFlushers()
		}
		err := waitFor(ctx, wake)
		w = writer()
		b.mu.Lock()
		if err != nil {
			return err
		}
	}
	b.admitted.Add(n)
	return nil
}

// headroom returns the bytes below the limit that only small writers may use.
func (b *Budget) headroom() int64 { return b.max.Load() / 8 }

// limitFor returns up to how many bytes a write of n may fill the budget. Within the headroom, a file must leave twice its
// own dirty data free, as with the dynamic thresholds of a switch's shared buffer. A copy thus stops while smaller files
// still fit, also if it consists of many files. Files that expect an fsync have the same headroom again above the limit.
// A third is for volumes with little dirty data, so that a volume whose drives are unavailable stops no other.
func (b *Budget) limitFor(w writerState, n int64) int64 {
	if w.pages.inUse.Load() < b.headroom() {
		return b.max.Load() + 2*b.headroom()
	}
	limit := b.max.Load() - 2*(w.dirtyBytes+n)
	if w.expectsSync {
		limit += b.headroom()
	}
	return max(limit, b.max.Load()-b.headroom())
}

// fits reports whether n more bytes fit below limit. An empty budget accepts a write of any size.
func (b *Budget) fits(n, limit int64) bool {
	taken := b.usedMirror.Load() + b.admitted.Load()
	return taken <= 0 || taken+n <= limit
}

// endAdmission releases the reservation of admit, when the write is about to allocate its pages or has failed.
func (b *Budget) endAdmission(n int64) {
	// Above half of the bound, write-back is under way and wakes the writers.
	if left := b.admitted.Add(-n); b.hasWaiters() && b.usedMirror.Load()+left <= b.max.Load()/2 {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.wakeLocked()
	}
}

// overLimitError returns the last write-back error if it occurred while the limit is exceeded.
func (b *Budget) overLimitError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used <= b.max.Load() {
		return nil
	}
	return b.overLimitErr
}

func waitFor(ctx context.Context, ch <-chan struct{}) error {
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for write-back")
	}
}

// charge adds delta bytes, of either sign.
func (b *Budget) charge(delta int64) {
	if delta == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.used
	b.used += delta
	b.usedMirror.Store(b.used)
	if b.overLimitErr != nil && b.used <= b.max.Load() {
		b.overLimitErr = nil
	}
	if delta < 0 && b.hasWaiters() {
		b.wakeLocked()
	}
	if before <= b.max.Load()/2 && b.used > b.max.Load()/2 {
		for _, wakeFlushers := range b.wakers {
			wakeFlushers()
		}
	}
}

func (b *Budget) wakeLocked() {
	b.wake.Notify()
}

// recordFailure passes a write-back error of the volume with these pages to the writers that wait for it.
func (b *Budget) recordFailure(pages *pagePool, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.failure = writebackFailure{b.failure.seq + 1, err}
	pages.failure = b.failure
	if b.used > b.max.Load() && !errors.Is(err, fsapi.Lost) { // lost bytes use no memory
		b.overLimitErr = err
	}
	if errors.Is(err, fsapi.Fenced) {
		b.fencedErr = err
		b.isFenced.Store(true)
	}
	if b.hasWaiters() {
		b.wakeLocked()
	}
}

// register has wakeFlushers called under memory pressure. It must not block.
func (b *Budget) register(fs *FS, wakeFlushers func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wakers[fs] = wakeFlushers
}

func (b *Budget) unregister(fs *FS) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.wakers, fs)
}
