package remote

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// link is the pair of connections to the server. If one is lost, both are closed. A new link carries ordinary calls
// only after all replies from the old one are applied and the FS has reclaimed its state.
type link struct {
	control, bulk *rpc.Client
	session       fsapi.SessionID
	epoch         int // of the session

	smallBatches, largeBatches batchQueue

	mu    sync.Mutex
	idle  sync.Cond // calls is 0
	calls int       // sent, with replies not yet applied; guarded by mu
	ended bool      // no more are sent; guarded by mu
}

// beginCall returns false if the link has ended. Otherwise call endCall after applying the reply.
func (l *link) beginCall() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended {
		l.calls++
	}
	return !l.ended
}

func (l *link) endCall() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.calls--; l.calls == 0 {
		l.idle.Broadcast()
	}
}

// closeAndDrain closes the link, and waits until all its replies are applied.
func (l *link) closeAndDrain() {
	l.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.ended = true; l.calls > 0; {
		l.idle.Wait()
	}
}

func (l *link) close() {
	for _, c := range []*rpc.Client{l.control, l.bulk} {
		if c != nil {
			c.Close()
		}
	}
}

func (l *link) connFor(op uint16) *rpc.Client {
	switch op {
	case message.OpRead, message.OpWrite, message.OpResend, message.OpReadDir, message.OpReadNames:
		return l.bulk
	}
	return l.control
}

// Pauses between attempts to connect. They are shorter than the time that a server waits for its clients after a
// restart.
const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second
)

const dialTimeout = 10 * time.Second

// isRefusal reports whether the server has rejected this client, so that calls should fail instead of waiting.
func isRefusal(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Unauthorized, fsapi.Access, fsapi.NotSupported, fsapi.NotExist:
		return !errors.Is(err, rpc.ErrBroken)
	}
	return false
}

// keepConnected keeps the FS connected until it is closed. l is nil if it has never been.
func (fs *FS) keepConnected(l *link) {
	if l == nil {
		if l = fs.reconnect(); l == nil {
			return
		}
	}
	for {
		select {
		case <-l.control.Done():
		case <-l.bulk.Done():
		case <-fs.ctx.Done():
			l.closeAndDrain()
			return
		}
		l.closeAndDrain()
		fs.dirLease.release(false) // the next server may not know the lease
		fs.setLink(nil, nil)
		if fs.ctx.Err() != nil {
			return
		}
		if fs.endingSession.Load() {
			fs.setLink(nil, fsapi.Errorf(fsapi.Closed, "the volume is closed"))
			return
		}
		if why := fs.revoked.Load(); why != nil {
			fs.setLink(nil, *why)
			fs.o.Log.Error("the server has ended this mount: unmount it", "err", *why)
			if fs.o.OnRevoked != nil {
				fs.o.OnRevoked()
			}
			return
		}
		fs.o.Log.Warn("the connection to the server was lost: calls wait until it is back")
		if fs.o.Soft != 0 {
			fs.Presence.goAwayAfter(fs.o.Soft)
		}
		start := time.Now()
		if l = fs.reconnect(); l == nil {
			return
		}
		fs.o.Log.Info("connected again", "after", time.Since(start).Round(time.Millisecond))
	}
}

// authRetryTimeout is how long a rejected credential is retried. The rejection may be temporary, as when the server
// was started on the wrong directory, but each attempt counts as a failed login from this machine's address.
const authRetryTimeout = time.Hour

// reconnect tries until it succeeds; nil: the FS was closed, or its credential is not accepted any more.
func (fs *FS) reconnect() *link {
	logged := ""
	var refusedSince time.Time // since when the credential is refused; zero: it is not
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		l, err := fs.connect(fs.ctx)
		if err == nil {
			return l
		}
		if fs.ctx.Err() != nil {
			return nil
		}
		if isRefusal(err) {
			fs.setLink(nil, err)
			if logged != err.Error() {
				logged = err.Error()
				fs.cache.reset(0, false)
				fs.cache.invalidate(fs.ctx, everyInode, afterMissedChanges)
				if !fs.o.ClosedWithVolume || !errors.Is(err, fsapi.NotExist) {
					fs.o.Log.Error("the server refuses this client; retrying", "err", err)
				}
			}
		}
		switch now := fs.o.Clock.Now(); {
		case !errors.Is(err, fsapi.Unauthorized):
			refusedSince = time.Time{}
		case refusedSince.IsZero():
			refusedSince = now
		case now.Sub(refusedSince) >= authRetryTimeout:
			fs.o.Log.Error("the server still refuses this client, which has stopped retrying: unmount it", "err", err)
			return nil
		default:
			pause = max(pause, now.Sub(refusedSince)/4)
		}
		if clock.Sleep(fs.ctx, fs.o.Clock, pause) != nil {
			return nil
		}
	}
}

// setLink publishes the current link or the server's refusal, and wakes waiting calls.
func (fs *FS) setLink(l *link, refused error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.link, fs.refused = l, refused
	if fs.linked.Store(l != nil); l != nil {
		fs.Presence.comeBackLocked()
	}
	fs.linkChanged.Notify()
}

// deadline bounds how long an unsent call waits.
type deadline struct {
	fs    *FS
	ctx   context.Context // of the call
	since time.Time
}

// deadlineOf returns the deadline of a call. It is nil, and never passes, for the FS's own calls.
func deadlineOf(ctx context.Context, fs *FS) *deadline {
	if fs.o.Timeout == 0 || ctx == fs.ctx {
		return nil
	}
	return &deadline{fs, ctx, fs.o.Clock.Now()}
}

// check returns fsapi.TimedOut once the deadline has passed, unless Options.NoTimeout exempts the call.
func (d *deadline) check() error {
	if d == nil || d.fs.o.Clock.Now().Sub(d.since) < d.fs.o.Timeout {
		return nil
	}
	if exempt := d.fs.o.NoTimeout; exempt != nil && exempt(d.ctx) {
		return contextError(d.ctx)
	}
	return fsapi.Errorf(fsapi.TimedOut, "the server of volume %s is unreachable: retrying until it is back", d.fs.Volume())
}

// awaitLink waits for a link other than one that was lost.
func (fs *FS) awaitLink(ctx context.Context, lost *link, d *deadline) (*link, error) {
	for {
		fs.mu.Lock()
		up, changed := fs.link, fs.linkChanged.Next()
		fs.mu.Unlock()
		switch {
		case fs.ctx.Err() != nil:
			return nil, fsapi.Errorf(fsapi.Closed, "the volume is closed")
		case up != nil && up != lost:
			return up, nil
		}
		if err := d.check(); err != nil {
			return nil, err
		}
		if err := fs.waitOrPoll(ctx, changed); err != nil {
			return nil, err
		}
	}
}

// waitOrPoll waits until changed is closed, but at most maxBackoff; callers loop. It fails if ctx has ended, the
// calling process is exiting, the server refuses this client, or the FS is away or closed.
func (fs *FS) waitOrPoll(ctx context.Context, changed <-chan struct{}) error {
	fs.mu.Lock()
	refused := fs.refused
	fs.mu.Unlock()
	if refused != nil {
		return refused
	}
	if pid := vfs.CallerOf(ctx).Pid; pid != 0 && fs.o.IsExiting != nil && fs.o.IsExiting(pid) {
		return fsapi.Errorf(fsapi.Interrupted, "the program ended while it waited for the server")
	}
	select {
	case <-changed:
	case <-fs.Presence.awayFor(ctx):
		return vfs.ErrAway
	case <-fs.o.Clock.After(maxBackoff): // to check the calling process again
	case <-fs.ctx.Done():
		return fsapi.Errorf(fsapi.Closed, "the volume is closed")
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the server")
	}
	return nil
}

// connect opens and publishes a link, after reclaiming the state that the server lacks.
func (fs *FS) connect(ctx context.Context) (*link, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	l := &link{}
	l.idle.L = &l.mu
	w, first, err := fs.handshake(ctx, l)
	if err == nil && !w.Succeeds {
		fs.succession.CompareAndSwap(successionPending, successionBroken)
	}
	if err == nil && first && w.Succeeds {
		fs.succession.Store(successionPending)
	} else if err == nil && (w.State != message.StateLive || fs.reclaimPending) {
		err = fs.reclaim(l, w.State == message.StateNew && !first)
		fs.reclaimPending = err != nil && w.State != message.StateRestored // the server repeats StateRestored until a reclaim completes
	}
	if err != nil {
		l.close()
		return nil, err
	}
	if !first || fs.o.Soft != 0 { // before any call is answered: a lock must not be granted on top of outdated caches
		fs.cache.invalidate(fs.ctx, everyInode, afterMissedChanges)
	}
	fs.o.ServersChanged()
	fs.nfsClients.publishLink(fs, l)
	return l, nil
}

// handshake dials both connections, resumes or creates the session, and applies its lock losses. first means that the
// FS had no session before.
func (fs *FS) handshake(ctx context.Context, l *link) (w message.Welcome, first bool, err error) {
	fs.mu.Lock()
	hello := message.Hello{
		Session: fs.session, Volume: fs.o.Volume, VolumeID: fs.volumeID, VolumeCreated: fs.volumeCreated, Host: fs.o.Host, Dir: fs.o.Dir, Version: fs.o.Version, QuietDoor: fs.o.QuietDoor, AckedLoss: fs.ackedLoss,
		RevocableLocks: true, WantsCacheLeases: true, CanResend: true, CanFollowMove: true, RightsPreserved: true, HasRoamingClients: fs.hasRoamingClients.Load(), SelectiveNotices: fs.o.SelectiveNotices,
		CanWriteBack: fs.o.WriteBack != nil, Node: fs.o.Node, Features: message.AllFeatures,
	}
	fs.mu.Unlock()
	if first = hello.Session == 0; first || fs.Succession().Pending() {
		hello.Predecessor = fs.o.Predecessor
	}
	if l.control, err = fs.dial(ctx, &hello, &w); err != nil {
		return w, first, err
	}
	if fs.o.IdleTimeout != nil {
		if timeout := fs.o.IdleTimeout(); timeout > 0 {
			l.control.SetIdleTimeout(timeout)
		}
	}
	if w.User != nil && fs.o.LocalUser != nil {
		fs.idMap.Store(&idMap{w.User, *fs.o.LocalUser})
	}
	fs.welcome.Store(new(w))
	fs.cache.reset(time.Duration(w.LeaseMillis)*time.Millisecond, w.Confined)
	if w.Session != hello.Session {
		hello.AckedLoss = 0
	}
	if !first && w.Session != hello.Session || len(w.Losses) > 0 {
		fs.noteLockLoss(w.Session)
	}
	for _, loss := range w.Losses {
		fs.onLockLoss(loss.Ino)
		hello.AckedLoss = loss.Number
	}
	fs.mu.Lock()
	if w.VolumeID != 0 {
		fs.volumeID = w.VolumeID
	}
	if !w.VolumeCreated.IsZero() { // zero if the server could not read it: keep the old value, which identifies the volume
		fs.volumeCreated = w.VolumeCreated
	}
	hello.Session, hello.VolumeID, hello.Bulk = w.Session, fs.volumeID, true
	fs.mu.Unlock()
	if l.bulk, err = fs.dial(ctx, &hello, &message.Welcome{}); err != nil {
		return w, first, err
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if w.Session != fs.session {
		fs.epoch++
	}
	fs.session, l.session, l.epoch, fs.ackedLoss = w.Session, w.Session, fs.epoch, hello.AckedLoss
	if first {
		fs.volume = w.Volume
	}
	return w, first, nil
}

func (fs *FS) dial(ctx context.Context, hello *message.Hello, w *message.Welcome) (*rpc.Client, error) {
	conn, err := fs.o.Dial(ctx)
	if err != nil {
		return nil, err
	}
	p, routed := conn.(RoutedConn)
	if routed {
		conn, hello.Volume, hello.VolumeID = p.Conn, p.Volume, p.VolumeID
	}
	c, b, err := rpc.Connect(ctx, conn, rpc.Versions{Min: message.MinVersion, Max: message.Version}, message.Marshal(hello), fs.onNotice)
	if p.MayBeStale && errors.Is(err, fsapi.NotExist) {
		return nil, fsapi.Errorf(fsapi.Busy, "the volume has moved, and it is not known yet where: %s", err.Error())
	}
	if err != nil {
		return nil, err
	}
	if err := message.Unmarshal(b, w); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// onNotice handles a notice from the server. It must not wait for a call.
func (fs *FS) onNotice(op uint16, head []byte) {
	switch op {
	case message.NoticeServers:
		fs.o.ServersChanged()
	case message.NoticeArrived:
		onArrivalNotice(fs, head)
	case message.NoticeConflict, message.NoticeEvict:
		fs.nfsClients.onNotice(fs, op, head)
	case message.NoticeRecall:
		fs.dirLease.release(true)
	case message.NoticeWriteBack:
		fs.onWriteBackNotice(head)
	case message.NoticeResend:
		var w message.WriteID
		if message.Unmarshal(head, &w) == nil {
			fs.running.Go(func() { fs.replay.resendWrite(w) })
		}
	case message.NoticeChanges:
		var m message.Changes
		if fs.idMap.Load().decode(head, &m) != nil {
			return
		}
		if m.RevokedReason != "" {
			fs.revoked.Store(new(fsapi.Errorf(fsapi.Unauthorized, "%s", m.RevokedReason)))
			fs.dirLease.release(false)
		}
		fs.cache.applyNotice(&m)
	}
}

// notify sends a best-effort notice. It precedes any later call on the control connection.
func (fs *FS) notify(op uint16, m message.Message) {
	fs.mu.Lock()
	l := fs.link
	fs.mu.Unlock()
	if l != nil {
		_ = l.control.Notify(op, message.Marshal(m))
	}
}
