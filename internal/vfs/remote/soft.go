package remote

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Presence tells whether an FS reaches its server. Safe for concurrent use.
type Presence struct {
	fs       *FS
	absences atomic.Uint64 // counts the returns of an FS that was away

	away        chan struct{}   // closed while calls fail with vfs.ErrAway; guarded by FS.mu
	connections uint64          // counts links; guarded by FS.mu
	session     fsapi.SessionID // of the newest link; guarded by FS.mu
}

// Connected reports whether the FS has a connection that is not known to be lost.
func (p *Presence) Connected() bool { return p.fs.linked.Load() }

// Connections counts the connections so far, including the present one.
func (p *Presence) Connections() uint64 {
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	return p.connections
}

// Link returns Connections, and the session of the newest connection. That is 0 if there has been none.
func (p *Presence) Link() (connections uint64, session fsapi.SessionID) {
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	return p.connections, p.session
}

// AwaitConnection waits until Connections exceeds n. It fails once ctx has ended or the FS is closed.
func (p *Presence) AwaitConnection(ctx context.Context, n uint64) error {
	for ctx.Err() == nil {
		p.fs.mu.Lock()
		connections, changed := p.connections, p.fs.linkChanged.Next()
		p.fs.mu.Unlock()
		if connections > n {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-p.fs.ctx.Done():
			return fsapi.Errorf(fsapi.Closed, "the volume is closed")
		}
	}
	return contextError(ctx)
}

// Away reports whether calls fail with vfs.ErrAway at present.
func (p *Presence) Away() bool {
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	return p.fs.refused == nil && chans.IsClosed(p.away)
}

// Wait waits until changed is closed, but at most a second. It fails as a call would that waits for the server.
func (p *Presence) Wait(ctx context.Context, changed <-chan struct{}) error {
	return p.fs.waitOrPoll(ctx, changed)
}

// awayFor returns a channel that is closed when a call is to stop waiting. It is nil for the FS's own calls, and
// without Options.Soft.
func (p *Presence) awayFor(ctx context.Context) <-chan struct{} {
	if p.fs.o.Soft == 0 || ctx == p.fs.ctx {
		return nil
	}
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	return p.away
}

// goAwayAfter makes calls fail after d, unless the FS has connected by then.
func (p *Presence) goAwayAfter(d time.Duration) {
	fs := p.fs
	fs.mu.Lock()
	connections := p.connections
	fs.mu.Unlock()
	due := fs.o.Clock.After(d)
	fs.running.Go(func() {
		select {
		case <-due:
		case <-fs.ctx.Done():
			return
		}
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if p.connections == connections {
			fs.o.Log.Warn("the server is unreachable: calls fail until it is back")
			close(p.away)
		}
	})
}

// comeBackLocked ends an absence, if there is one. REQUIRES FS.mu.
func (p *Presence) comeBackLocked() {
	p.fs.endInterruptedHandlesLocked()
	p.session = p.fs.link.session
	if p.connections++; chans.IsClosed(p.away) {
		p.away = make(chan struct{})
		p.absences.Add(1)
	}
}

// releaseAtServer runs a call that releases locks. It must reach a server that has kept the session, however late, so
// only the wait for it ends when a mount goes away, or its caller is killed.
func (p *Presence) releaseAtServer(ctx context.Context, call func(context.Context) error) error {
	fs := p.fs
	if !fs.Unsaved.spooled() && ctx.Err() == nil {
		return call(ctx)
	}
	result := make(chan error, 1)
	fs.running.Go(func() { result <- call(fs.ctx) })
	select {
	case err := <-result:
		return err
	case <-p.awayFor(context.WithoutCancel(ctx)):
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}
