package offline

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

const lockName = "lock"

// FS is a remote.FS with a disk tier. Safe for concurrent use.
type FS struct {
	vfs.FS // session, without its optional interfaces, whose calls would bypass the disk tier

	session   *remote.FS
	log       *slog.Logger
	lock      io.Closer
	locations locations
	shadows   shadows
	spool     spool
	cache     cache
	marker    lossMarker

	slowUntil atomic.Int64  // Unix nanoseconds: see callWithTimeout
	spooledAt atomic.Uint64 // the value of remote.Presence.Connections when unsaved changes were last spooled
	unwatch   func()
	stop      context.CancelFunc
	running   sync.WaitGroup
}

// Open opens a session as remote.Open does, with its disk tier in dir. o.Soft and o.LocalUser must be set. It
// returns fsapi.Busy if another FS uses dir.
func Open(ctx context.Context, dir Dir, o remote.Options) (*FS, error) {
	fs := &FS{log: cmp.Or(o.Log, slog.New(slog.DiscardHandler))}
	for _, name := range []string{spoolName, cacheName} {
		if err := osfs.MkdirSynced(osfs.OS{}, dir.join(name), 0o700); err != nil {
			return nil, fsapi.Wrap(fsapi.IO, err, "make the directory for unsent and offline files")
		}
	}
	var err error
	if fs.lock, err = (osfs.OS{}).Lock(dir.join(lockName)); err != nil {
		return nil, fsapi.Wrap(fsapi.Busy, err, "another mount uses "+string(dir))
	}
	opened := make(chan struct{})
	o.OnDisconnect = func() {
		<-opened
		fs.spool.outages.Add(1)
		fs.spoolUnsaved()
		fs.spooledAt.Store(fs.session.Presence.Connections())
	}
	revoked := o.OnRevoked
	o.OnRevoked = func() {
		<-opened
		fs.Refresh() // the server refuses the pass, which then deletes the cached copies
		if revoked != nil {
			revoked()
		}
	}
	fs.spool = spool{dir: dir, log: fs.log, wakeup: make(chan struct{}, 1)}
	fs.marker = lossMarker{dir: dir, atRisk: fs.atRisk, wakeup: make(chan struct{}, 1)}
	if err = errors.Join(fs.marker.open(), fs.spool.load()); err == nil {
		fs.session, err = remote.Open(ctx, o)
	}
	if errors.Is(err, fsapi.Unauthorized) { // access is revoked: a later offline start must not show the cached files
		err = errors.Join(err, os.RemoveAll(dir.join(cacheName)))
	}
	if err != nil {
		return nil, errors.Join(err, fs.lock.Close())
	}
	defer close(opened)
	fs.FS = fs.session
	user := &fsapi.Cred{Uid: o.LocalUser.Uid, Gid: o.LocalUser.Gid}
	fs.locations.init(fs.session, fs.marker.set)
	fs.cache.load(dir, user)
	fs.spool.replayer = replayer{session: fs.session, locations: &fs.locations, cred: user, host: o.Host, dir: dir}
	fs.unwatch = fs.session.Watch(func(c fsapi.Change) {
		fs.locations.apply(&c)
		fs.cache.apply(&c)
	})
	background, stop := context.WithCancel(context.Background())
	fs.stop = stop
	fs.running.Go(func() { fs.spool.run(background) })
	fs.running.Go(func() { fs.cache.run(background, fs.session) })
	fs.running.Go(func() { fs.marker.run(background) })
	return fs, nil
}

// atRisk reports whether acknowledged changes are only in memory, or lost. It checks the session before the
// spool, in the direction in which changes move, so that it cannot miss one in transit.
func (fs *FS) atRisk() bool {
	unsaved := &fs.session.Unsaved
	notSpooled := unsaved.Any() && fs.spooledAt.Load() != fs.session.Presence.Connections()
	return notSpooled || unsaved.Lost() != nil || len(fs.spool.onlyInMemory()) > 0
}

// spoolUnsaved adds the session's unsaved changes to the spool, which writes them to disk in the background.
func (fs *FS) spoolUnsaved() {
	if b := newBatch(fs.spool.dir, fs.session.Unsaved.List(), &fs.locations); b != nil {
		for _, e := range b.index.Entries {
			if e.Made == nil && (!e.Truncated || e.Floor > 0) { // otherwise the writes make up the whole file
				e.Base = fs.shadows.get(e.Ino)
			}
		}
		b.discards = fs.session.Unsaved.Discards()
		fs.spool.add(b)
	}
}

// Close saves everything at the server, or else in the spool, and ends the session. It fails if something is
// lost. ctx bounds the wait for the server.
func (fs *FS) Close(ctx context.Context) error {
	fs.stop()
	fs.running.Wait()
	fs.unwatch()
	if fs.session.Presence.Connected() {
		fs.spool.drain(ctx)
	}
	var err error
	if fs.session.Unsaved.Commit(ctx) == nil {
		err = fs.session.Close(ctx)
	} else {
		fs.spoolUnsaved()
		err = fs.session.Unsaved.Lost()
		now, cancel := context.WithCancel(ctx)
		cancel()
		_ = fs.session.Close(now) // the changes that Close reports as lost are in the spool
	}
	fs.cache.saveMoved()
	err = errors.Join(err, fs.spool.close())
	fs.marker.close(err)
	return errors.Join(err, fs.lock.Close())
}

// CanClose returns fsapi.Lost if Close would lose spooled changes because they cannot be written to the local disk.
func (fs *FS) CanClose() error { return fs.spool.storeAgain(0) }

// Commit makes all changes durable on the server, those in the spool included. It fails if any cannot be
// delivered, or if the session has lost changes.
func (fs *FS) Commit(ctx context.Context) error {
	if err := fs.session.Unsaved.Commit(ctx); err != nil {
		return err
	}
	return cmp.Or(fs.session.Unsaved.Lost(), fs.spool.flush(ctx, 0))
}

// Volume calls remote.FS.Volume.
func (fs *FS) Volume() string { return fs.session.Volume() }

// Session returns the underlying session. Changes that are made directly through it are not spooled.
func (fs *FS) Session() *remote.FS { return fs.session }

// Contended calls remote.FS.Contended.
func (fs *FS) Contended(ino fsapi.Ino) bool { return fs.session.Contended(ino) }

// Status returns the state of the spool and the cache. It does not wait for the server.
func (fs *FS) Status() api.OfflineStatus {
	fs.marker.update()
	s := fs.spool.status()
	s.Away = fs.session.Presence.Away()
	if err := fs.session.Unsaved.Lost(); err != nil {
		s.UnsentError = err.Error()
	}
	fs.cache.mu.Lock()
	defer fs.cache.mu.Unlock()
	s.Folders, s.Limit, s.Refreshed = fs.cache.folders, fs.cache.limit, fs.cache.top.Refreshed
	return s
}

// Refresh requests a full pass, which reads the Settings again and compares the cache with the server, if that
// is reachable. The channel is closed after the pass, and never if the FS is closed first.
func (fs *FS) Refresh() <-chan struct{} { return fs.cache.requestPass() }
