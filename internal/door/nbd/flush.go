package nbd

import (
	"context"
	"errors"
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

// flush handles CmdFlush. atArrival is a.failure when the request was read: all flushes that the client has sent before
// it could know of a failure report it.
func (a *attachment) flush(atArrival *error) error {
	err := a.sync()
	if errno(err) == nbd.ESHUTDOWN { // the client repeats the flush at the next server
		return err
	}
	switch failure := a.failure.Swap(nil); {
	case failure != nil: // before err, which may be the volume's report of the same loss
		return *failure
	case atArrival != nil:
		return *atArrival
	case err != nil:
		return err
	}
	a.acknowledgeLosses()
	return nil
}

// sync makes the device durable for a request, whose reply must carry the error. It covers all connections to the device.
func (a *attachment) sync() error {
	all := a.table.of(a.key)
	written := make([]uint64, len(all))
	for i, other := range all {
		written[i] = other.written.Load()
	}
	a.syncing.RLock()
	err := a.file.Sync(a.ctx, true)
	if err != nil {
		a.unconfirmed.Store(true)
	}
	a.syncing.RUnlock()
	if err != nil {
		return err
	}
	for i, other := range all {
		other.noteFlushed(written[i])
	}
	return nil
}

// syncChange is sync for a single change. An error may concern earlier changes too, so the next flush repeats it.
func (a *attachment) syncChange() error {
	err := a.sync()
	if err == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.flushed < a.written.Load() {
		a.failure.Store(new(err))
	}
	return err
}

// syncUnasked is a sync that answers no request. It leaves a write-back error for the client's next flush.
func (a *attachment) syncUnasked(ctx context.Context) error {
	a.syncing.Lock()
	defer a.syncing.Unlock()
	err := a.file.Sync(ctx, true)
	if onlyDelayed := ctx.Err() != nil || errors.Is(err, fsapi.CodeOutage); err != nil && !onlyDelayed {
		a.failure.Store(&err)
		a.unconfirmed.Store(true)
	}
	return err
}

// noteFlushed records that the first n changes are durable.
func (a *attachment) noteFlushed(n uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.flushed = max(a.flushed, n)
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
	needsSync := a.flushed < written && !a.closed
	a.mu.Unlock()
	if needsSync && a.syncUnasked(a.ctx) != nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.flushed = max(a.flushed, written)
	if a.markIsStaleLocked() {
		a.clearLocked()
	}
}

// markIsStaleLocked reports whether the mark is set although a crash would hide nothing. REQUIRES a.mu.
func (a *attachment) markIsStaleLocked() bool {
	return a.record.Unflushed && a.flushed == a.written.Load() && !a.unconfirmed.Load() && !a.closed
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
