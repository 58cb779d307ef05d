package nbd

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// Setting and clearing disk.Attachment.Unflushed each cost a sync of the log. A client that flushes all the time would
// pay three syncs for each flush, so its mark stays set until it pauses.
const (
	clearBurst    = 16                     // flushes in a row that clear the mark before their reply
	clearInterval = 5 * time.Second        // after those, one in this time does
	clearPause    = 100 * time.Millisecond // the others clear it after this time without a write
	// idlePause is when the door syncs for a client that does not flush. Write-back has usually stored the data by then.
	idlePause = 10 * time.Second
)

// noteWrite must succeed before a finished change is acknowledged without a sync.
func (a *attachment) noteWrite() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.record.Unflushed {
		a.record.Unflushed = true
		if err := a.applyLocked(disk.OpSet); err != nil {
			a.record.Unflushed = false
			return err
		}
	}
	a.written.Add(1)
	a.settleAfterLocked(idlePause)
	return nil
}

// flush handles CmdFlush, and calls reply once. atArrival is a.failure when the request was read: all flushes that the
// client has sent before it could know of a failure report it.
func (a *attachment) flush(atArrival *error, reply func(error)) {
	err := a.sync()
	if errno(err) == nbd.ESHUTDOWN { // the client repeats the flush at the next server
		reply(err)
		return
	}
	a.reporting.Lock()
	defer a.reporting.Unlock()
	switch failure := a.failure.Swap(nil); {
	case failure != nil: // before err, which may be the volume's report of the same loss
		reply(*failure)
	case atArrival != nil:
		reply(*atArrival)
	default:
		reply(err)
	}
}

// sync makes the device durable for a request, whose reply must carry the error. It covers all connections to the device.
func (a *attachment) sync() error {
	all := a.table.of(a.key)
	written := make([]uint64, len(all))
	for i, other := range all {
		written[i] = other.written.Load()
	}
	if err := a.syncFile(a.ctx); err != nil {
		return err
	}
	for i, other := range all {
		other.noteFlushed(written[i])
	}
	return nil
}

// syncFile syncs the connection's handle. A loss also fails the next flush of each connection that it may concern.
// After any other error the volume still has the data, and a later sync stores it or fails too.
func (a *attachment) syncFile(ctx context.Context) error {
	a.syncing.RLock()
	err := a.file.Sync(ctx, true)
	if errors.Is(err, fsapi.Lost) {
		a.noteLoss(err)
	}
	a.syncing.RUnlock()
	a.awaitOtherSyncs()
	return err
}

// awaitOtherSyncs waits for the handle's concurrent syncs: it reports a loss to only one of them.
func (a *attachment) awaitOtherSyncs() {
	if !slices.ContainsFunc(a.table.of(a.key), (*attachment).hasUnflushedWrites) { // durable writes stay independent
		return
	}
	a.syncing.Lock()
	defer a.syncing.Unlock()
}

func (a *attachment) hasUnflushedWrites() bool { return a.flushed.Load() < a.written.Load() }

// noteLoss records that the device has lost writes, which may be those of any connection that has unflushed ones.
func (a *attachment) noteLoss(err error) {
	for _, other := range a.table.of(a.key) {
		other.mu.Lock()
		if other == a || other.hasUnflushedWrites() { // no later sync of a would tell of a write that is now in flight
			other.lost.Store(true)
			other.failure.Store(&err)
		}
		other.mu.Unlock()
	}
}

// noteFlushed records that the first n changes are durable.
func (a *attachment) noteFlushed(n uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.flushed.Store(max(a.flushed.Load(), n))
	switch {
	case !a.markIsStaleLocked():
	case a.mayClearNowLocked():
		a.clearLocked()
	default:
		a.settleAfterLocked(clearPause)
	}
}

// settle makes the connection's changes durable and clears its mark. After a failure the mark stays.
func (a *attachment) settle() {
	a.mu.Lock()
	written := a.written.Load()
	needsSync := a.hasUnflushedWrites() && !a.closed
	a.mu.Unlock()
	if needsSync && a.syncFile(a.ctx) != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.flushed.Store(max(a.flushed.Load(), written))
	if a.markIsStaleLocked() {
		a.clearLocked()
	}
}

// markIsStaleLocked reports whether the mark is set although a crash would hide nothing. REQUIRES a.mu.
func (a *attachment) markIsStaleLocked() bool {
	return a.record.Unflushed && !a.hasUnflushedWrites() && !a.lost.Load() && !a.closed
}

// mayClearNowLocked takes a token from a bucket of clearBurst, which is full again at a.clearDebt. REQUIRES a.mu.
func (a *attachment) mayClearNowLocked() bool {
	debt := max(time.Until(a.clearDebt), 0) + clearInterval
	if debt > clearBurst*clearInterval {
		return false
	}
	a.clearDebt = time.Now().Add(debt)
	return true
}

// clearLocked clears the mark. REQUIRES a.mu.
func (a *attachment) clearLocked() {
	a.record.Unflushed = false
	_ = a.applyLocked(disk.OpSet) // a mark that stays can only cause a needless error
}

// settleAfterLocked restarts the idle timer. REQUIRES a.mu.
func (a *attachment) settleAfterLocked(pause time.Duration) {
	if a.idle == nil {
		a.idle = time.AfterFunc(pause, a.settle)
		return
	}
	a.idle.Reset(pause)
}
