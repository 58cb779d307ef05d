package dir

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"path"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// This file lets go of a disk that has failed, and opens it again: see "Life cycle" in the package comment.

// watchInterval is how soon an idle drive lets go of a disk that was unplugged.
const watchInterval = 5 * time.Second

// errInterrupted fails a call or a writer whose session has ended. The drive may be back, so its kind is not fsapi.NoDevice.
var errInterrupted = fsapi.Errorf(fsapi.IO, "an outage of the drive has interrupted it")

// session is the time from one opening of the directory to its release. It holds all that a hung call can keep busy.
type session struct {
	lock     io.Closer   // nil if the drive is read-only, or its file system has no locks
	watchdog *time.Timer // nil without a lock; guarded by Drive.sessionMu
	handles  handles
	names    [256]sync.RWMutex // see lockName
	closed   chan struct{}     // closed once its descriptors are
}

func (d *Drive) newSession(lock io.Closer) *session {
	return &session{lock: lock, handles: newHandles(d.opts.OpenFiles), closed: make(chan struct{})}
}

// handles returns the open files of the current session, or nil if there is none.
func (d *Drive) handles() *handles {
	if s := d.session.Load(); s != nil {
		return &s.handles
	}
	return nil
}

// beginSession locks the directory, calls admit, and prepares it for writing. REQUIRES d.sessionMu.
func (d *Drive) beginSession(admit func() error) error {
	lock, err := d.fs.Lock(d.private(lockFile))
	switch {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return d.errLocked()
	case osfs.Lockless(err):
		lock = nil
	case err != nil:
		return d.describe(missingDirAsIO(err), "lock", "")
	}
	s := d.newSession(lock)
	if err = admit(); err == nil { // first: the temporary files may belong to another server
		err = d.clearTemps()
	}
	if err != nil {
		s.end()
		return err
	}
	d.direct.Store(d.opts.Write == WriteDirect && d.probeDirect())
	d.hasProbeFile.Store(d.traits().InlineData && (d.readProbeFile(0) == nil || d.writeProbeFile() == nil)) // a full disk must open

	_ = d.traits().Union.Record() // a full disk must open; a commit reports the error
	if lock != nil {
		s.watchdog = time.AfterFunc(watchInterval, func() { d.watch(s) })
	}
	d.session.Store(s)
	return nil
}

func (d *Drive) errLocked() error {
	advice := ""
	if d.traits().Shared { // see breakOwnLock
		advice = ". If no machine uses it, the file server has kept the lock through an outage: rename " + d.private(lockFile)
	}
	return fsapi.Errorf(fsapi.Busy, "drive %s in %s is in use by another process%s", d.info.ID, d.opts.Path, advice)
}

// breakOwnLock removes a lock file that is still locked by an earlier session, and reports whether it did. A soft NFS mount drops
// the unlock that it cannot deliver, and the file server then keeps the lock for as long as this machine has any mount of it. An
// SMB server keeps it until it notices that the old connection is dead.
// REQUIRES d.sessionMu, and no session.
func (d *Drive) breakOwnLock(ctx context.Context) bool {
	if !d.traits().Shared {
		return false // the kernel's own locks cannot leak
	}
	// Another holder that has not claimed the drive loses its lock too. The owner record and the marks then keep the two apart, as
	// on a NAS without locks.
	if stillOwner := d.ownership != nil && d.ownership.Verify(ctx, 0) == nil; !stillOwner {
		return false
	}
	// SMB removes a file only at its last close, and until then refuses to create its name. So the name is freed first.
	aside := d.private(lockFile + "-" + rand.Text())
	if osfs.Rename(d.fs, d.private(lockFile), aside) != nil {
		return false
	}
	_ = d.fs.Remove(aside) // it is empty, and nothing reads it
	return true
}

// closeTimeout is how long a mount that hangs can delay the use of its successor.
const closeTimeout = 3 * time.Second

// end closes the session's descriptors. REQUIRES Drive.sessionMu.
func (s *session) end() {
	if s.watchdog != nil {
		s.watchdog.Stop()
	}
	go func() {
		defer close(s.closed)
		if s.handles.closeAll(); s.lock != nil {
			_ = s.lock.Close() // nothing was written; it fails on a dead disk, and on rclone
		}
	}()
	select {
	case <-s.closed:
	case <-time.After(closeTimeout):
	}
}

// watch covers the drives that nobody probes: those that sleep, hold only backups, or have no leader.
func (d *Drive) watch(s *session) {
	if d.releaseIfStale(s) {
		return
	}
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	if d.session.Load() == s {
		s.watchdog.Reset(watchInterval)
	}
}

// releaseIfStale ends s, which may be nil, if its mount has gone or was replaced. It reports whether s was stale.
func (d *Drive) releaseIfStale(s *session) bool {
	stale := s != nil && osfs.LockIsStale(s.lock)
	if stale {
		d.release(s)
	}
	return stale
}

// release ends s, unless it is nil or over. It closes every descriptor that no call is using, and fails the writers.
func (d *Drive) release(s *session) {
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	if s == nil || !d.session.CompareAndSwap(s, nil) {
		return
	}
	d.mu.Lock()
	writers := slices.Collect(maps.Keys(d.writers))
	d.mu.Unlock()
	for _, w := range writers {
		go w.interrupt() // the caller may be that writer
	}
	s.end()
}

// resume begins a new session if there is none. It fails if the drive is not there, or if write is set and the drive cannot be
// written. A disk that has turned read-only thus serves reads, while nothing keeps it from being unmounted.
func (d *Drive) resume(ctx context.Context, write bool) error {
	if s := d.session.Load(); s != nil && (!write || !d.releaseIfStale(s)) {
		return nil
	}
	if err := d.probe(); err != nil {
		d.turnedReadOnly.Store(false)
		return err
	}
	reopened, err := d.reopen(ctx)
	d.turnedReadOnly.Store(errors.Is(err, syscall.EROFS))
	if reopened && d.opts.OnReopen != nil {
		d.opts.OnReopen(d)
	}
	if write {
		return err
	}
	return d.ownership.TakeoverError()
}

func (d *Drive) reopen(ctx context.Context) (reopened bool, err error) {
	d.sessionMu.Lock()
	defer d.sessionMu.Unlock()
	if d.session.Load() != nil {
		return false, nil
	}
	if d.opts.ReadOnly {
		d.session.Store(d.newSession(nil))
		return false, nil
	}
	if d.traits().Union == nil { // a union must remember its branches
		d.knownTraits.Store(nil) // it may be mounted differently now
	}
	admit := func() error {
		if err := d.ownership.Verify(ctx, 0); err != nil {
			return err
		}
		if err := d.reloadMark(); err != nil {
			return err
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		clear(d.synced)
		clear(d.unsynced)
		d.used.Forget()
		return nil
	}
	err = d.beginSession(admit)
	if errors.Is(err, fsapi.Busy) && d.breakOwnLock(ctx) {
		err = d.beginSession(admit)
	}
	return err == nil, err
}

// Released reports whether the drive has let go of its disk, and whether that is there but has turned read-only. It does no I/O.
func (d *Drive) Released() (released, readOnly bool) {
	released = d.session.Load() == nil
	return released, released && d.turnedReadOnly.Load()
}

// checkUnbroken returns errInterrupted if s has ended, or its mount has. s may be nil.
func (d *Drive) checkUnbroken(s *session) error {
	if s != nil && (d.releaseIfStale(s) || s != d.session.Load()) {
		return errInterrupted
	}
	return nil
}

// traits reads the mount table once for each session, and for a read-only drive only when that is needed.
func (d *Drive) traits() *device.Traits {
	t := d.knownTraits.Load()
	if t == nil {
		t = new(device.TraitsOf(d.opts.Path))
		d.knownTraits.Store(t)
	}
	return t
}

func (d *Drive) private(name string) string { return path.Join(d.opts.Path, privateDir, name) }

// Locked reports whether a process has the drive open for writing, by briefly taking its lock. It returns false
// on a file system without locks.
func Locked(fsys osfs.FS, root string) bool {
	lock, err := fsys.Lock(path.Join(root, privateDir, lockFile))
	if err == nil {
		_ = lock.Close() // nothing was written
	}
	return errors.Is(err, syscall.EWOULDBLOCK)
}
