package ondemand

import (
	"cmp"
	"context"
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
	// Close saves everything, and ends the use. Nothing may be called after it.
	Close(ctx context.Context) error
}

// Options of New. Open and Timeout must be set.
type Options struct {
	// Open tries once to open the volume. An error of kind Unauthorized, Access, NotSupported or NotExist means that
	// another attempt will not do better.
	Open func(ctx context.Context) (Volume, error)
	// Timeout is for how long a call waits until the volume can be opened.
	Timeout time.Duration
	// Patient, where set, reports whether a call is exempt from Timeout.
	Patient func(context.Context) bool
	Clock   clock.Clock // clock.Real
}

// Between attempts to open a volume, and for how long one may go on.
const (
	pause   = 250 * time.Millisecond
	attempt = 10 * time.Second
)

// FS is a volume that is open while it is used. Safe for concurrent use.
type FS struct {
	o     Options
	watch watchers

	mu      sync.Mutex
	open    Volume    // nil: it is not open; guarded by mu
	unwatch func()    // of open; guarded by mu
	calls   int       // under way in open; guarded by mu
	used    time.Time // when the last of them ended; guarded by mu
	trying  *trial    // nil: nobody opens it now; guarded by mu
	over    error     // why it cannot be used any more; nil: it can; guarded by mu
}

// trial is an attempt to open the volume.
type trial struct {
	ended chan struct{}
	late  bool  // the volume was suspended since: it may be another by now; guarded by FS.mu
	err   error // valid once ended is closed
}

// errLate ends an attempt that was late. Whoever waits has it made again.
var errLate = fsapi.Errorf(fsapi.Busy, "the volume was closed while it was being opened")

var _ vfs.FS = (*FS)(nil)

// New makes the FS. It opens nothing.
func New(o Options) *FS {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	return &FS{o: o}
}

// use is the volume, open until done is called.
func (fs *FS) use(ctx context.Context) (v Volume, done func(), err error) {
	for since := fs.o.Clock.Now(); ; {
		v, t, err := fs.look()
		if v != nil || err != nil {
			return v, fs.done, err
		}
		select {
		case <-t.ended:
		case <-ctx.Done():
			return nil, nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the volume")
		}
		switch {
		case t.err == nil:
			continue
		case final(t.err):
			return nil, nil, t.err
		case fs.o.Clock.Now().Sub(since) >= fs.o.Timeout && (fs.o.Patient == nil || !fs.o.Patient(ctx)):
			return nil, nil, fsapi.Errorf(fsapi.TimedOut, "%w", t.err)
		}
		_ = clock.Sleep(ctx, fs.o.Clock, pause)
	}
}

// look is the volume where it is open, for a call that has begun; else the attempt to open it.
func (fs *FS) look() (Volume, *trial, error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	switch {
	case fs.over != nil:
		return nil, nil, fs.over
	case fs.open != nil:
		fs.calls++
		return fs.open, nil, nil
	case fs.trying == nil:
		fs.trying = &trial{ended: make(chan struct{})}
		go fs.try(fs.trying)
	}
	return nil, fs.trying, nil
}

func (fs *FS) try(t *trial) {
	ctx, cancel := context.WithTimeout(context.Background(), attempt)
	defer cancel()
	v, err := fs.o.Open(ctx)
	fs.mu.Lock()
	refused := fs.over
	if refused == nil && t.late {
		refused = errLate
	}
	if fs.trying = nil; err == nil && refused == nil {
		fs.open, fs.unwatch, fs.used = v, v.Watch(func(c fsapi.Change) { fs.watch.Notify(c) }), fs.o.Clock.Now()
	}
	fs.mu.Unlock()
	if err == nil && refused != nil {
		err = refused
		_ = v.Close(ctx) // nobody has used it
	}
	if err == nil {
		fs.watch.Notify(fsapi.Change{Kind: fsapi.ChangeUnknown}) // while it was closed
	}
	t.err = err
	close(t.ended)
}

func (fs *FS) done() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.calls--
	fs.used = fs.o.Clock.Now()
}

func final(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Unauthorized, fsapi.Access, fsapi.NotSupported, fsapi.NotExist, fsapi.Closed:
		return true
	}
	return false
}

// Rest closes the volume where nobody has used it for a time. open reports whether it still is.
func (fs *FS) Rest(ctx context.Context, unused time.Duration) (open bool, err error) {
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

// Close saves everything, and refuses all calls with why from then on. Where that is not done before ctx ends, the
// error says what is lost.
func (fs *FS) Close(ctx context.Context, why error) error {
	fs.mu.Lock()
	fs.over = why
	fs.mu.Unlock()
	return fs.Suspend(ctx)
}

// Suspend saves everything, and closes the volume though files may be open: these cannot be used any more. The next call
// opens it again.
func (fs *FS) Suspend(ctx context.Context) error {
	fs.mu.Lock()
	v, unwatch := fs.open, fs.unwatch
	fs.open, fs.unwatch = nil, nil
	if fs.trying != nil {
		fs.trying.late = true
	}
	fs.mu.Unlock()
	if v == nil {
		return nil
	}
	unwatch()
	return v.Close(ctx)
}

// IsOpen reports whether the volume is open now, or about to be.
func (fs *FS) IsOpen() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.open != nil || fs.trying != nil
}

// watchers are vfs.Watchers that say whether there are any.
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

// Watch implements vfs.FS. The volume is open as long as somebody watches, from the first call on.
func (fs *FS) Watch(fn func(fsapi.Change)) (stop func()) {
	fs.watch.add(1)
	end := fs.watch.Add(fn)
	if v, _, _ := fs.look(); v != nil { // else it is opened meanwhile
		fs.done()
	}
	return sync.OnceFunc(func() {
		end()
		fs.watch.add(-1)
	})
}
