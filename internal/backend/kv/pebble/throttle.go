package pebble

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxFlushFailures is the number of consecutive failed flushes after which stalled writers get the error and retries back off.
const maxFlushFailures = 5

// writeThrottle stalls writers while the memtables or level 0 are too large. Unlike Pebble's own write stall, it can be
// cancelled and reports flush errors. It rereads Pebble's metrics only after an event that may have changed them.
//
// Lock order: refreshMu, Pebble's locks, mu.
type writeThrottle struct {
	metricsStale atomic.Bool // the metrics must be reread
	stalled      atomic.Bool // writers must wait

	refreshMu sync.Mutex // serializes reading and evaluating the metrics

	mu       sync.Mutex
	changed  chan struct{} // closed at the next event; nil while nobody waits; guarded by mu
	flushErr error         // of the last flush; guarded by mu
	failures int           // consecutive failed flushes; guarded by mu

	maxMemBytes, maxL0Sublevels int64

	// Without a WAL, Pebble emits no event when a memtable fills, and a flush may be delayed for long. The metrics are
	// then also reread every refreshBytes. It is 0 with a WAL.
	refreshBytes int64
	written      atomic.Int64 // bytes since the last such refresh
}

// recordWrite accounts for n bytes written to the memtable.
func (t *writeThrottle) recordWrite(n int) {
	if t.refreshBytes > 0 && t.written.Add(int64(n)) >= t.refreshBytes {
		t.written.Store(0)
		t.metricsStale.Store(true)
	}
}

// memTables is the number of memtables above which Update stalls: one active, one being flushed and one queued.
const memTables = 3

// maxSublevels is the read amplification of level 0 above which Update stalls, unless compactions are disabled.
const maxSublevels = 24

func (t *writeThrottle) init(o Options) {
	t.maxMemBytes, t.maxL0Sublevels = memTables*o.MemTableBytes, maxSublevels
	t.metricsStale.Store(true)
}

// admit implements kv.Store.Admit.
func (d *database) admit(ctx context.Context) error {
	for {
		changed, err := d.checkStall()
		if err != nil && d.guard.failure() != nil {
			return nil // let apply report the failure, which triggers recovery
		}
		if changed == nil || err != nil {
			return err
		}
		select {
		case <-changed:
		case <-d.guard.frozen:
			return nil // apply reports the failure
		case <-ctx.Done():
			return fsapi.Errorf(fsapi.Interrupted, "kv: waiting for the disk: %w", context.Cause(ctx))
		}
	}
}

// checkStall returns nil if writers may proceed, and otherwise a channel that is closed when they should check again.
// It returns an error if flushes keep failing.
func (d *database) checkStall() (<-chan struct{}, error) {
	l := &d.throttle
	if !l.metricsStale.Load() && !l.stalled.Load() {
		return nil, nil
	}
	if !d.acquire() { // the database has been replaced
		return nil, nil
	}
	defer d.release()
	l.refreshMu.Lock()
	defer l.refreshMu.Unlock()
	for l.metricsStale.CompareAndSwap(true, false) {
		m := d.db.Metrics()
		l.stalled.Store(int64(m.MemTable.Size) > l.maxMemBytes || int64(m.Levels[0].Sublevels) > l.maxL0Sublevels)
	}
	if !l.stalled.Load() {
		return nil, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.flushErr; l.failures >= maxFlushFailures {
		return nil, fsapi.Wrap(errKind(err), err, "kv: memory is full and cannot be written to "+d.dir)
	}
	if l.changed == nil {
		c := make(chan struct{})
		if l.metricsStale.Load() { // an event raced with the refresh: check again immediately
			close(c)
			return c, nil
		}
		l.changed = c
	}
	return l.changed, nil
}

// notifyThrottle invalidates the metrics and wakes stalled writers. Pebble calls it with its own locks held.
func (d *database) notifyThrottle(flush bool, err error) {
	d.throttle.mu.Lock()
	defer d.throttle.mu.Unlock()
	if flush {
		d.throttle.flushErr = err
		d.throttle.failures++
	}
	if flush && err == nil {
		d.throttle.failures = 0
	}
	d.throttle.metricsStale.Store(true)
	if d.throttle.changed != nil {
		close(d.throttle.changed)
		d.throttle.changed = nil
	}
}

// eventListener routes Pebble's events to the throttle, the guard and the log.
func (d *database) eventListener() *pebble.EventListener {
	return &pebble.EventListener{
		WALCreated: func(pebble.WALCreateInfo) {
			d.memTableRotated.Store(true)
			d.needsWALMark.Store(true)
			d.notifyThrottle(false, nil)
		},
		FlushBegin: func(pebble.FlushInfo) { d.memTableRotated.Store(true) }, // without a WAL there is no WALCreated
		FlushEnd: func(i pebble.FlushInfo) {
			if i.Err == nil {
				d.guard.resetBackoff(true)
			}
			d.notifyThrottle(true, i.Err)
		},
		CompactionEnd: func(i pebble.CompactionInfo) {
			if i.Err == nil {
				d.guard.resetBackoff(false)
			}
			d.notifyThrottle(false, nil)
		},
		BackgroundError: func(err error) {
			if d.guard.failure() == nil && !pebble.IsCorruptionError(err) { // damage is logged once
				d.log.Warn("metadata store: background work failed; retrying", "dir", d.dir, "err", err.Error())
			}
		},
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			if d.guard.failure() == nil { // once frozen, the files belong to the successor
				d.onDamage(damagedFile(i.Path, i.Details))
			}
		},
		DiskSlow: func(i vfs.DiskSlowInfo) {
			d.log.Warn("metadata store: slow disk", "dir", d.dir, "op", i.String())
		},
	}
}
