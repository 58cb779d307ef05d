package ondemand

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Volume is an open volume. Safe for concurrent use.
type Volume interface {
	vfs.FS
	// Idle reports whether nothing is open or locked, and everything is saved.
	Idle() bool
	// Close saves all changes and releases the volume. No method may be called afterwards.
	Close(ctx context.Context) error
}

// Options of New. Open and Timeout must be set.
type Options struct {
	// Open makes one attempt to open the volume. Errors of the kinds Unauthorized, Access, NotSupported,
	// NotExist and Closed are permanent; all others are retried.
	Open func(ctx context.Context) (Volume, error)
	// Timeout is how long a call keeps retrying Open before it fails with fsapi.TimedOut.
	Timeout time.Duration
	// NoTimeout reports whether a call is exempt from Timeout. It may be nil.
	NoTimeout func(context.Context) bool
	Clock     clock.Clock // defaults to clock.Real
}

// The pause between attempts to open the volume, and the time limit of each.
const (
	retryDelay     = 250 * time.Millisecond
	attemptTimeout = 10 * time.Second
)

// FS is a volume that is open while it is used. Safe for concurrent use.
type FS struct {
	o     Options
	watch watchers

	mu        sync.Mutex
	open      Volume       // nil while the volume is closed; guarded by mu
	unwatch   func()       // stops watching the open volume; guarded by mu
	calls     int          // number of calls in flight; guarded by mu
	used      time.Time    // when the last call ended; guarded by mu
	opening   *openAttempt // the attempt in progress, or nil; guarded by mu
	closedErr error        // set by Close, and returned by all later calls; guarded by mu

	saving  []chan struct{} // one for each Suspend in progress, closed when it ends; guarded by mu
	saveErr error           // a failure of Suspend that Syncfs has yet to report; guarded by mu
}

// openAttempt is one call of Options.Open, shared by all calls that wait for it.
type openAttempt struct {
	ended     chan struct{}
	suspended bool  // Suspend was called meanwhile, so the result may be an outdated volume; guarded by FS.mu
	err       error // valid once ended is closed
}

// errSuspended fails an attempt that raced with Suspend. It is not permanent, so the waiting calls retry.
var errSuspended = fsapi.Errorf(fsapi.Busy, "the volume was closed while it was being opened")

var _ vfs.FS = (*FS)(nil)

// New returns an FS whose volume is still closed.
func New(o Options) *FS {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	return &FS{o: o}
}

// acquire returns the volume, and opens it first if necessary. The call counts as in flight until done is called.
func (fs *FS) acquire(ctx context.Context) (v Volume, done func(), err error) {
	for since := fs.o.Clock.Now(); ; {
		v, t, err := fs.acquireOrStartOpen()
		if v != nil || err != nil {
			return v, fs.release, err
		}
		select {
		case <-t.ended:
		case <-ctx.Done():
			return nil, nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the volume")
		}
		switch {
		case t.err == nil:
			continue
		case isPermanent(t.err):
			return nil, nil, t.err
		case fs.o.Clock.Now().Sub(since) >= fs.o.Timeout && (fs.o.NoTimeout == nil || !fs.o.NoTimeout(ctx)):
			return nil, nil, fsapi.Errorf(fsapi.TimedOut, "%w", t.err)
		}
		_ = clock.Sleep(ctx, fs.o.Clock, retryDelay)
	}
}

// acquireOrStartOpen does not block. If the volume is open, it returns the volume and counts a call in flight.
// Otherwise it returns the attempt to wait for, and starts one if none is in progress.
func (fs *FS) acquireOrStartOpen() (Volume, *openAttempt, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	switch {
	case fs.closedErr != nil:
		return nil, nil, fs.closedErr
	case fs.open != nil:
		fs.calls++
		return fs.open, nil, nil
	case fs.opening == nil:
		fs.opening = &openAttempt{ended: make(chan struct{})}
		go fs.runAttempt(fs.opening)
	}
	return nil, fs.opening, nil
}

// runAttempt opens the volume and installs it, unless Close or Suspend was called in the meantime.
func (fs *FS) runAttempt(t *openAttempt) {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	v, err := fs.o.Open(ctx)
	fs.mu.Lock()
	refused := fs.closedErr
	if refused == nil && t.suspended {
		refused = errSuspended
	}
	fs.opening = nil
	if err == nil && refused == nil {
		fs.open = v
		fs.unwatch = v.Watch(func(c fsapi.Change) { fs.watch.Notify(c) })
		fs.used = fs.o.Clock.Now()
	}
	fs.mu.Unlock()
	if err == nil && refused != nil {
		err = refused
		_ = v.Close(ctx) // no call has used it, so it has nothing to save
	}
	if err == nil {
		fs.watch.Notify(fsapi.Change{Kind: fsapi.ChangeUnknown}) // the watchers missed all changes while it was closed
	}
	t.err = err
	close(t.ended)
}

func (fs *FS) release() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.calls--
	fs.used = fs.o.Clock.Now()
}

func isPermanent(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Unauthorized, fsapi.Access, fsapi.NotSupported, fsapi.NotExist, fsapi.Closed:
		return true
	}
	return false
}

// CloseIfIdle closes the volume if it is idle, has no watcher, and has had no call for the duration unused. It reports
// whether the volume is still open.
func (fs *FS) CloseIfIdle(ctx context.Context, unused time.Duration) (open bool, err error) {
	fs.mu.Lock()
	v := fs.open
	if v == nil {
		fs.mu.Unlock()
		return false, nil
	}
	if fs.calls > 0 || fs.watch.any() || fs.o.Clock.Now().Sub(fs.used) < unused || !v.Idle() {
		fs.mu.Unlock()
		return true, nil
	}
	unwatch := fs.unwatch
	fs.open, fs.unwatch = nil, nil
	fs.mu.Unlock()
	unwatch()
	return false, v.Close(ctx)
}

// Close saves all changes and closes the volume for good: later calls fail with why, which must not be nil. If
// ctx ends before everything is saved, the error describes the loss.
func (fs *FS) Close(ctx context.Context, why error) error {
	fs.mu.Lock()
	fs.closedErr = why
	fs.mu.Unlock()
	return fs.Suspend(ctx)
}

// Suspend saves all changes and closes the volume even if files are open; their handles become unusable. The
// next call opens the volume again.
func (fs *FS) Suspend(ctx context.Context) error {
	fs.mu.Lock()
	v, unwatch := fs.open, fs.unwatch
	fs.open, fs.unwatch = nil, nil
	if fs.opening != nil {
		fs.opening.suspended = true
	}
	if v == nil {
		fs.mu.Unlock()
		return nil
	}
	ended := make(chan struct{})
	defer close(ended)
	fs.saving = append(fs.saving, ended)
	fs.mu.Unlock()

	unwatch()
	err := v.Close(ctx)

	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.saving = slices.DeleteFunc(fs.saving, func(c chan struct{}) bool { return c == ended })
	if err != nil {
		fs.saveErr = err
	}
	return err
}

// awaitSaved waits for the calls of Suspend that are in progress. It reports a failed Suspend once (D6). After a
// failed Close it always returns closedErr, as other calls do, since that may redirect the caller.
func (fs *FS) awaitSaved(ctx context.Context) error {
	fs.mu.Lock()
	saving := slices.Clone(fs.saving)
	fs.mu.Unlock()
	for _, ended := range saving {
		select {
		case <-ended:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait until the volume is saved")
		}
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	err := fs.saveErr
	if err != nil && fs.closedErr != nil {
		return fs.closedErr
	}
	fs.saveErr = nil
	return err
}

// IsOpen reports whether the volume is open or being opened.
func (fs *FS) IsOpen() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.open != nil || fs.opening != nil
}

// watchers adds a count of the subscribers to vfs.Watchers.
type watchers struct {
	vfs.Watchers
	mu    sync.Mutex
	count int // guarded by mu
}

func (w *watchers) any() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.count > 0
}

func (w *watchers) add(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count += n
}

// Watch implements vfs.FS. It starts to open the volume, which is not closed as idle while it has a watcher.
func (fs *FS) Watch(fn func(fsapi.Change)) (stop func()) {
	fs.watch.add(1)
	end := fs.watch.Add(fn)
	if v, _, _ := fs.acquireOrStartOpen(); v != nil { // otherwise the volume opens in the background
		fs.release()
	}
	return sync.OnceFunc(func() {
		end()
		fs.watch.add(-1)
	})
}
