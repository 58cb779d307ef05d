package fsal

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits of the open-file cache.
const (
	idleTime = 5 * time.Second // an unused file is closed after this time
	maxFiles = 8192            // above this, the next sweep closes all unused files
)

// Inode identifies an inode across volumes.
type Inode struct {
	Volume fsapi.VolumeID
	Ino    fsapi.Ino
}

// File is a reference-counted entry of the open-file cache, shared by the calls of one user. It is safe for
// concurrent use.
type File struct {
	vfs.File
	fs    vfs.FS // the FS that opened the file; a volume gets a new one when it moves
	inode Inode
	flags vfs.OpenFlags // OpenRead, OpenWrite or both
	cache *fileCache
	cred  fsapi.Cred  // the user who opened it
	dirty atomic.Bool // it has writes that no sync has covered
	// replaced is set if the file was read after a rename replaced it. It then stays readable until it is
	// closed.
	replaced atomic.Bool
	invalid  atomic.Bool // the handle may have died with a session, so new calls must reopen the file
	// reporting is read-locked by each sync until any loss that it detects has changed the write verifier.
	reporting sync.RWMutex
	syncs     atomic.Int32 // number in flight

	refs     int       // guarded by fileCache.mu
	lastUsed time.Time // when refs dropped to 0; guarded by fileCache.mu
}

// RecordError marks the file as invalid if err, the result of a call on it, means that the handle is dead.
func (f *File) RecordError(err error) {
	if invalidatesFile(err) {
		f.invalid.Store(true)
	}
}

// ValidFor reports whether the file can still be used for t. It must be reopened if its handle has died, or
// its volume or export has changed.
func (f *File) ValidFor(t *Target) bool { return !f.invalid.Load() && f.fs == t.FS }

// OpenedBy reports whether the file was opened with a user's ids.
func (f *File) OpenedBy(cred *fsapi.Cred) bool {
	return f.cred.Uid == cred.Uid && f.cred.Gid == cred.Gid && slices.Equal(f.cred.Groups, cred.Groups)
}

// Ref adds a reference. The caller must already hold one.
func (f *File) Ref() *File {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	f.refs++
	return f
}

// Unref drops a reference. The file stays cached for a few seconds after its last use.
func (f *File) Unref() { f.cache.unref(f) }

// Release syncs the file if it is dirty, drops a reference, and closes the file at once if that was the last.
func (f *File) Release(ctx context.Context) {
	if f.dirty.Load() {
		_ = f.cache.sync(ctx, f) // on failure the file stays dirty and cached
	}
	if f.cache.unrefAndEvict(f) {
		_ = f.Close()
	}
}

// invalidatesFile reports whether err means that an open file's unsynced writes are lost, or that their
// outcome is unknown because the volume has moved or a new session could not reopen the file.
func invalidatesFile(err error) bool {
	return err != nil && (errors.Is(err, fsapi.Lost) || errors.Is(err, fsapi.Closed) || errors.Is(err, fsapi.Stale))
}

// awaitReports waits until the syncs in flight have finished, including any change of the write verifier.
func (f *File) awaitReports() {
	f.reporting.Lock()
	defer f.reporting.Unlock()
}

// fileCache keeps files open between calls, since NFSv3 has no OPEN or CLOSE. It is safe for concurrent use.
//
// A volume may report lost writes only to the handle that wrote them. The cache therefore never evicts a dirty
// file: it stays open until a sync has either succeeded or changed the write verifier (N2).
type fileCache struct {
	onLostWrites func(error) // called when unstable writes are lost
	stop         chan struct{}
	done         chan struct{}

	mu    sync.Mutex
	open  map[Inode][]*File // guarded by mu
	count int               // of open files; guarded by mu
}

func newFileCache(lost func(error)) *fileCache {
	fs := &fileCache{onLostWrites: lost, stop: make(chan struct{}), done: make(chan struct{}), open: map[Inode][]*File{}}
	go fs.sweepLoop()
	return fs
}

// findLocked returns a new reference to a valid file with the same user and flags, or nil. REQUIRES fs.mu.
func (fs *fileCache) findLocked(volume vfs.FS, n Inode, flags vfs.OpenFlags, cred *fsapi.Cred) *File {
	for _, f := range fs.open[n] {
		if f.fs == volume && !f.invalid.Load() && f.flags == flags && f.cred.Client == cred.Client && f.OpenedBy(cred) {
			f.refs++
			return f
		}
	}
	return nil
}

// get returns a reference to a matching cached file, and calls open if there is none.
func (fs *fileCache) get(volume vfs.FS, n Inode, flags vfs.OpenFlags, cred *fsapi.Cred, open func() (vfs.File, error)) (*File, error) {
	fs.mu.Lock()
	f := fs.findLocked(volume, n, flags, cred)
	fs.mu.Unlock()
	if f != nil {
		return f, nil
	}
	file, err := open()
	if err != nil {
		return nil, err
	}
	fs.mu.Lock()
	if f = fs.findLocked(volume, n, flags, cred); f != nil { // opened by a concurrent call
		fs.mu.Unlock()
		_ = file.Close()
		return f, nil
	}
	f = &File{File: file, fs: volume, inode: n, flags: flags, cache: fs, cred: *cred, refs: 1}
	fs.open[n] = append(fs.open[n], f)
	fs.count++
	fs.mu.Unlock()
	return f, nil
}

func (fs *fileCache) unref(f *File) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f.refs--
	if f.refs == 0 {
		f.lastUsed = time.Now()
	}
}

// readsReplaced reports whether n was replaced by a rename, and is still open for a reader.
func (fs *fileCache) readsReplaced(n Inode) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.ContainsFunc(fs.open[n], func(f *File) bool { return f.replaced.Load() })
}

// unsynced returns new references to the files of n that are dirty or being synced.
func (fs *fileCache) unsynced(n Inode) (list []*File) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.open[n] {
		if f.dirty.Load() || f.syncs.Load() > 0 { // the order matters: syncStable increments syncs before it clears dirty
			f.refs++
			list = append(list, f)
		}
	}
	return list
}

// commit makes all writes to n durable. It syncs every handle that has written, because only that handle
// is sure to learn of a loss. When commit returns, the write verifier reflects any such loss.
func (fs *fileCache) commit(ctx context.Context, n Inode, open func() (vfs.File, error)) error {
	list := fs.unsynced(n)
	if len(list) == 0 {
		f, err := open()
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		err = f.Sync(ctx, false)
		if errors.Is(err, fsapi.Lost) { // the writes went through another node, and the client may still have them
			fs.onLostWrites(err)
			return f.Sync(ctx, false)
		}
		return err
	}
	var errs []error
	for _, f := range list {
		errs = append(errs, fs.sync(ctx, f))
		f.awaitReports() // a file reports a loss only once, possibly to a concurrent call
		fs.unref(f)
	}
	return errors.Join(errs...)
}

// sync makes the writes through f durable. Lost writes are not an error: they change the write verifier, so
// that clients resend them.
func (fs *fileCache) sync(ctx context.Context, f *File) error {
	if err := fs.syncStable(ctx, f); !errors.Is(err, ErrResend) {
		return err
	}
	return nil
}

// ErrResend makes the client repeat a stable write. It maps to NFS3ERR_JUKEBOX or NFS4ERR_DELAY.
var ErrResend = fsapi.Errorf(fsapi.Closed, "written data may be lost")

// syncStable is like sync, but also returns ErrResend if writes may have been lost. After a stable WRITE the
// client keeps no copy and compares no verifier (RFC 1813, 3.3.7), so the call itself must fail.
func (fs *fileCache) syncStable(ctx context.Context, f *File) error {
	f.reporting.RLock()
	defer f.reporting.RUnlock()
	f.syncs.Add(1)
	defer f.syncs.Add(-1)
	f.dirty.Store(false)
	err := f.Sync(ctx, false)
	if err != nil && !errors.Is(err, fsapi.Lost) {
		// The error may be from an earlier write-back whose data was retained, and may be durable by now.
		err = f.Sync(ctx, false)
	}
	if invalidatesFile(err) {
		f.invalid.Store(true)
		fs.onLostWrites(err)
		return ErrResend
	}
	if err != nil {
		f.dirty.Store(true)
	}
	return err
}

// sweepLoop closes idle files until the cache is closed.
func (fs *fileCache) sweepLoop() {
	defer close(fs.done)
	for {
		select {
		case <-fs.stop:
			return
		case <-clock.Aligned(clock.Real).After(idleTime / 2):
			fs.sweep(idleTime)
		}
	}
}

// sweep closes the files that have been unused for idle. A file that cannot be synced stays open, because
// closing it would discard its error.
func (fs *fileCache) sweep(idle time.Duration) {
	var list []*File
	fs.mu.Lock()
	many := fs.count > maxFiles
	for _, files := range fs.open {
		for _, f := range files {
			if f.refs == 0 && (many || time.Since(f.lastUsed) >= idle) {
				f.refs++
				list = append(list, f)
			}
		}
	}
	fs.mu.Unlock()
	for _, f := range list {
		f.Release(context.Background())
	}
}

// closeIdle closes the unused files of n.
func (fs *fileCache) closeIdle(ctx context.Context, n Inode) {
	fs.mu.Lock()
	list := slices.Clone(fs.open[n])
	for _, f := range list {
		f.refs++
	}
	fs.mu.Unlock()
	for _, f := range list {
		f.Release(ctx)
	}
}

// unrefAndEvict drops a reference. If f is then unused and clean, it removes f from the cache and returns
// true.
func (fs *fileCache) unrefAndEvict(f *File) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f.refs--
	if f.refs > 0 || f.dirty.Load() {
		f.lastUsed = time.Now()
		return false
	}
	fs.count--
	left := slices.DeleteFunc(fs.open[f.inode], func(o *File) bool { return o == f })
	if len(left) == 0 {
		delete(fs.open, f.inode)
	} else {
		fs.open[f.inode] = left
	}
	return true
}

func (fs *fileCache) close() error {
	close(fs.stop)
	<-fs.done
	fs.mu.Lock()
	defer fs.mu.Unlock()
	var errs []error
	for _, files := range fs.open {
		for _, f := range files {
			if f.dirty.Load() {
				errs = append(errs, f.Sync(context.Background(), false))
			}
			errs = append(errs, f.Close())
		}
	}
	clear(fs.open)
	return errors.Join(errs...)
}
