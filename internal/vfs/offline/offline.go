package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// Disk says where a mount keeps its state.
type Disk struct {
	Dir Dir // "": nowhere, so closing a file waits for the server
	// KeyFile has the key that encrypts unsent changes. It is created if missing, and several mounts may share it.
	// If it is "", the key is in Dir. A Dir that has a key keeps that one.
	KeyFile string
	// Volatile says that Dir may not survive a reboot or an outage. It is still used, but closing a file waits for the server.
	Volatile bool
}

// FS is a remote.FS with a disk tier. Safe for concurrent use.
type FS struct {
	vfs.FS // session, without its optional interfaces, whose calls would bypass the disk tier

	session   *remote.FS
	soft      bool
	lock      io.Closer // nil without a Dir
	locations locations
	shadows   shadows
	spool     spool
	cache     cache
	marker    lossMarker
	pages     lostPages
	kernel    pageCache

	slowUntil atomic.Int64 // Unix nanoseconds: see callWithTimeout
	unwatch   func()
	stop      context.CancelFunc
	running   sync.WaitGroup
}

// Open opens a session as remote.Open does, and delivers what earlier mounts have left on the disk. o.Soft enables
// the cache, and needs disk.Dir and o.LocalUser. Open returns fsapi.Busy if another FS uses the directory, and
// fsapi.Corrupt if it has changes that cannot be read.
func Open(ctx context.Context, disk Disk, o remote.Options) (*FS, error) {
	fs := newFS(disk, &o)
	if disk.Dir != "" {
		if err := fs.openDisk(); err != nil {
			return nil, err
		}
	}
	revoked := o.OnRevoked
	o.OnRevoked = func() {
		fs.Refresh() // the server refuses the pass, which then deletes the cached copies
		if revoked != nil {
			revoked()
		}
	}
	o.Spool = &fs.spool
	session, err := remote.Open(ctx, o)
	if fs.soft && errors.Is(err, fsapi.Unauthorized) { // access is revoked: a later offline start must not show the cached files
		err = errors.Join(err, os.RemoveAll(disk.Dir.join(cacheName)))
	}
	if err != nil {
		return nil, errors.Join(err, fs.closeDisk(nil))
	}
	fs.FS, fs.session, fs.spool.session = session, session, session
	fs.locations.init(session, fs.marker.set)
	fs.unwatch = session.Watch(func(c fsapi.Change) {
		fs.locations.apply(&c)
		fs.cache.apply(&c)
	})
	background, stop := context.WithCancel(context.Background())
	fs.stop = stop
	fs.running.Go(func() { fs.spool.runDelivery(background) })
	fs.running.Go(func() { fs.runCheckpoints(background) })
	if fs.soft {
		fs.running.Go(func() { fs.cache.run(background, session) })
	}
	return fs, nil
}

func newFS(disk Disk, o *remote.Options) *FS {
	fs := &FS{soft: o.Soft != 0}
	fs.spool = spool{
		dir: disk.Dir, volatile: disk.Volatile, host: o.Host, soft: fs.soft, log: cmp.Or(o.Log, slog.New(slog.DiscardHandler)), describe: fs.describe,
		onDelivered: fs.followDelivery,
		sendSoon:    make(chan struct{}, 1), saveSoon: make(chan struct{}, 1), journal: journal{dir: disk.Dir, keyFile: disk.KeyFile},
		journaled: map[fsapi.Ino]bool{},
	}
	if o.LocalUser != nil {
		fs.spool.journal.owner = writer{Uid: o.LocalUser.Uid, Gid: o.LocalUser.Gid}
	}
	fs.marker = lossMarker{dir: disk.Dir, wakeup: fs.spool.saveSoon}
	fs.shadows.enabled = fs.soft
	fs.cache.init()
	return fs
}

func (fs *FS) openDisk() (err error) {
	dir := fs.spool.dir
	deepest := string(dir)
	if fs.soft {
		deepest = dir.join(cacheName)
	}
	if err := osfs.MkdirSynced(osfs.OS{}, deepest, 0o700); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make the directory for unsent and offline files")
	}
	if fs.lock, err = (osfs.OS{}).Lock(dir.join(lockName)); err != nil {
		return fsapi.Wrap(fsapi.Busy, err, "another mount uses "+string(dir))
	}
	if err = fs.marker.open(); err == nil {
		err = fs.spool.load()
	}
	if err != nil {
		return errors.Join(err, fs.lock.Close())
	}
	if fs.soft {
		fs.cache.load(dir, fs.spool.journal.owner.cred())
	}
	return nil
}

// closeDisk releases the directory. lost is nil unless changes were only in memory.
func (fs *FS) closeDisk(lost error) error {
	if fs.lock == nil {
		return nil
	}
	fs.marker.close(lost)
	if !fs.soft && lost == nil {
		fs.spool.dir.removeIfUnused()
	}
	return fs.lock.Close()
}

// describe turns a session's changes into entries. It does not call the session.
func (fs *FS) describe(unsaved []remote.UnsavedInode) (entries []*entry) {
	for i := range unsaved {
		e := newEntry(&unsaved[i])
		if len(e.Ranges) > 0 && e.needsServer() {
			e.Base = fs.shadows.get(e.Ino)
		}
		entries = append(entries, e)
	}
	fs.locations.describe(entries)
	return entries
}

// checkpoint updates the journal and the marker, and reports whether the end of the process would lose nothing.
func (fs *FS) checkpoint() bool {
	fs.pages.updateReport(fs.spool.dir)
	return fs.marker.update(func() bool {
		complete, err := fs.spool.save(storeInterval)
		return complete && err == nil
	})
}

// runCheckpoints calls checkpoint while the session has changes, until ctx ends.
func (fs *FS) runCheckpoints(ctx context.Context) {
	for ctx.Err() == nil {
		if !fs.checkpoint() {
			_ = clock.Sleep(ctx, clock.Real, savePoll)
			continue
		}
		var again <-chan time.Time
		if fs.spool.journals(0) { // the session does not tell when it has committed
			again = time.After(time.Second)
		}
		select {
		case <-fs.spool.saveSoon:
			_ = clock.Sleep(ctx, clock.Real, savePoll)
		case <-again:
		case <-ctx.Done():
		}
	}
}

// Close saves everything at the server, or else on the disk, and ends the session. ctx bounds the wait for the server.
// It returns fsapi.Lost if the mount has lost changes, or is a hard mount that leaves some to the next.
func (fs *FS) Close(ctx context.Context) error {
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	unsent := fs.session.Unsaved.Commit(ctx)
	if unsent != nil {
		defer time.AfterFunc(byeTimeout, giveUp).Stop()
	}
	fs.stop()
	fs.running.Wait()
	fs.unwatch()
	closeErr := fs.session.Close(ctx)
	fs.cache.saveMoved()
	_, lost := fs.spool.save(0)
	if lost != nil && fs.soft {
		_ = os.RemoveAll(fs.spool.dir.join(cacheName)) // the server has all of it, and the journal needs the space
		_, lost = fs.spool.save(0)
	}
	var kept error
	switch s := fs.spool.status(); {
	case s.UnsentFiles == 0:
		lost = nil
	case lost != nil:
		lost = fmt.Errorf("the changes of %q are lost: %w", s.UnsentPaths, lost)
	case !fs.soft:
		kept = fsapi.Errorf(fsapi.Lost, "the changes of %s could not be saved on the server (%v): they are kept in %s, and the next mount of this volume sends them",
			someOf(s.UnsentPaths), unsent, fs.spool.dir)
	}
	fs.spool.closeJournal()
	earlier := errors.Join(fs.spool.lossError(), fs.CheckPages())
	return errors.Join(closeErr, lost, kept, earlier, fs.closeDisk(lost))
}

// CanClose returns fsapi.Lost if Close would lose changes because they cannot be written to the local disk. For a hard
// mount it ignores those that Close waits for.
func (fs *FS) CanClose() error {
	if !fs.soft && fs.spool.status().UnsentError == "" {
		return nil
	}
	_, err := fs.spool.save(0)
	return err
}

// Commit makes all changes durable on the server, those in the spool included. It fails if any cannot be
// delivered, or if the mount has lost changes.
func (fs *FS) Commit(ctx context.Context) error {
	if err := fs.session.Unsaved.Commit(ctx); err != nil {
		return err
	}
	fs.checkpoint()
	return cmp.Or(fs.spool.lossError(), fs.CheckPages())
}

// Volume calls remote.FS.Volume.
func (fs *FS) Volume() string { return fs.session.Volume() }

// Session returns the underlying session. Programs must not change files through it.
func (fs *FS) Session() *remote.FS { return fs.session }

// Spools reports whether the spool has changes that it has taken over from the session.
func (fs *FS) Spools() bool { return fs.spool.Pending() }

// Contended calls remote.FS.Contended.
func (fs *FS) Contended(ino fsapi.Ino) bool { return fs.session.Contended(ino) }

// Status returns the state of the spool and the cache. It does not wait for the server.
func (fs *FS) Status() api.OfflineStatus {
	fs.checkpoint()
	s := fs.spool.status()
	for _, path := range fs.pages.paths() { // there may be no disk for their report
		s.LostFiles = addNamed(s.LostFiles, path)
	}
	s.Away = fs.session.Presence.Away()
	fs.cache.mu.Lock()
	defer fs.cache.mu.Unlock()
	s.Folders, s.Limit, s.Refreshed = fs.cache.folders, fs.cache.limit, fs.cache.top.Refreshed
	return s
}

// Refresh requests a full pass, which reads the Settings again and compares the cache with the server, if that
// is reachable. The channel is closed after the pass, and never if the FS is closed first. A hard mount has no pass.
func (fs *FS) Refresh() <-chan struct{} {
	if fs.soft {
		return fs.cache.requestPass()
	}
	done := make(chan struct{})
	close(done)
	return done
}

// AwaitNames is remote.FS.AwaitNames.
func (fs *FS) AwaitNames(ctx context.Context, dir fsapi.Ino) error {
	return fs.session.AwaitNames(ctx, dir)
}
