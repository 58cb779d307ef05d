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

// Bounds of files held open between calls.
const (
	idleTime = 5 * time.Second // until a file that nobody uses is closed
	maxFiles = 8192            // beyond it, the next look closes all that nobody uses
)

// Inode is a file of one of the volumes.
type Inode struct {
	Volume fsapi.VolumeID
	Ino    fsapi.Ino
}

// File is a regular file that is held open for the calls of one user. Safe for concurrent use.
type File struct {
	vfs.File
	in    vfs.FS // a volume has another one after it has moved
	inode Inode
	flags vfs.OpenFlags // OpenRead, OpenWrite or both
	of    *files
	who   fsapi.Cred  // it was opened for
	dirty atomic.Bool // something was written and no COMMIT has covered it
	// replaced: it was read after a rename had replaced it, and stays readable until it is closed.
	replaced atomic.Bool
	spent    atomic.Bool // it may have ended with a session: further calls open the file again
	// reporting is held shared by each Sync, until the loss that it was told of has changed the verifier.
	reporting sync.RWMutex
	syncs     atomic.Int32 // under way

	users int       // guarded by files.mu
	used  time.Time // when users became 0; guarded by files.mu
}

// Note takes the result of a call of the file.
func (f *File) Note(err error) {
	if ends(err) {
		f.spent.Store(true)
	}
}

// Serves reports whether the file can be used for a target. Otherwise it must be opened again: it may have ended with a
// session, or its volume or export has changed.
func (f *File) Serves(t *Target) bool { return !f.spent.Load() && f.in == t.FS }

// OpenedBy reports whether the file was opened with a user's ids.
func (f *File) OpenedBy(who *fsapi.Cred) bool {
	return f.who.Uid == who.Uid && f.who.Gid == who.Gid && slices.Equal(f.who.Groups, who.Groups)
}

// Hold keeps the file open until one more Put. The caller must hold it already.
func (f *File) Hold() *File {
	f.of.mu.Lock()
	defer f.of.mu.Unlock()
	f.users++
	return f
}

// Put gives the file back. It is closed after a few seconds without use.
func (f *File) Put() { f.of.put(f) }

// Release is Put for a client that has closed the file: unless somebody needs it, it is closed at once.
func (f *File) Release(ctx context.Context) {
	if f.dirty.Load() {
		_ = f.of.sync(ctx, f) // the file stays open until that succeeds
	}
	if f.of.drop(f) {
		_ = f.Close()
	}
}

// ends reports whether an error of an open file says that its unsynced writes are lost, or that nobody can tell any more: the
// volume has moved, or a new session could not open the file again.
func ends(err error) bool {
	return err != nil && (errors.Is(err, fsapi.Lost) || errors.Is(err, fsapi.Closed) || errors.Is(err, fsapi.Stale))
}

// awaitReports returns when the Syncs under way have acted on their results.
func (f *File) awaitReports() {
	f.reporting.Lock()
	defer f.reporting.Unlock()
}

// files are those held open. Safe for concurrent use.
type files struct {
	lost func(error) // is told when what was written is lost
	stop chan struct{}
	done chan struct{}

	mu    sync.Mutex
	open  map[Inode][]*File // guarded by mu
	count int               // of open files; guarded by mu
}

func newFiles(lost func(error)) *files {
	fs := &files{lost: lost, stop: make(chan struct{}), done: make(chan struct{}), open: map[Inode][]*File{}}
	go fs.tend()
	return fs
}

// findLocked is a file that was opened by the same user for the same; nil: there is none.
// REQUIRES fs.mu.
func (fs *files) findLocked(in vfs.FS, n Inode, flags vfs.OpenFlags, who *fsapi.Cred) *File {
	for _, f := range fs.open[n] {
		if f.in == in && !f.spent.Load() && f.flags == flags && f.who.Client == who.Client && f.OpenedBy(who) {
			f.users++
			return f
		}
	}
	return nil
}

// take is an open file; put gives it back.
func (fs *files) take(in vfs.FS, n Inode, flags vfs.OpenFlags, who *fsapi.Cred, open func() (vfs.File, error)) (*File, error) {
	fs.mu.Lock()
	f := fs.findLocked(in, n, flags, who)
	fs.mu.Unlock()
	if f != nil {
		return f, nil
	}
	file, err := open()
	if err != nil {
		return nil, err
	}
	fs.mu.Lock()
	if f = fs.findLocked(in, n, flags, who); f != nil { // another call was faster
		fs.mu.Unlock()
		_ = file.Close()
		return f, nil
	}
	f = &File{File: file, in: in, inode: n, flags: flags, of: fs, who: *who, users: 1}
	fs.open[n] = append(fs.open[n], f)
	fs.count++
	fs.mu.Unlock()
	return f, nil
}

func (fs *files) put(f *File) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f.users--
	if f.users == 0 {
		f.used = time.Now()
	}
}

// readsReplaced reports whether n was replaced by a rename, and is still open for a reader.
func (fs *files) readsReplaced(n Inode) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.ContainsFunc(fs.open[n], func(f *File) bool { return f.replaced.Load() })
}

// written are the open files through which something of n was written, to be put back.
func (fs *files) written(n Inode) (list []*File) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.open[n] {
		if f.dirty.Load() || f.syncs.Load() > 0 { // in this order: see stable
			f.users++
			list = append(list, f)
		}
	}
	return list
}

// commit makes a file durable, whoever wrote it. Only who wrote is told of what was lost, and
// so all of them are asked.
func (fs *files) commit(ctx context.Context, n Inode, open func() (vfs.File, error)) error {
	list := fs.written(n)
	if len(list) == 0 {
		f, err := open()
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		return f.Sync(ctx, false)
	}
	var errs []error
	for _, f := range list {
		errs = append(errs, fs.sync(ctx, f))
		f.awaitReports() // a file reports a loss once, and another call may have got it
		fs.put(f)
	}
	return errors.Join(errs...)
}

// sync makes durable what was written of a file. Where a part was lost before it was durable,
// clients are told, and it is no error.
func (fs *files) sync(ctx context.Context, f *File) error {
	if err := fs.stable(ctx, f); !errors.Is(err, ErrResend) {
		return err
	}
	return nil
}

// ErrResend has a client repeat a call.
var ErrResend = fsapi.Errorf(fsapi.Closed, "written data may be lost")

// stable is sync for a WRITE that asks for it. Its client keeps no copy, and compares no verifier (RFC 1813, 3.3.7):
// ErrResend where a part may be lost.
func (fs *files) stable(ctx context.Context, f *File) error {
	f.reporting.RLock()
	defer f.reporting.RUnlock()
	f.syncs.Add(1)
	defer f.syncs.Add(-1)
	f.dirty.Store(false)
	err := f.Sync(ctx, false)
	if err != nil && !errors.Is(err, fsapi.Lost) {
		// It may be of the past: what could not be stored was kept, and may be durable now.
		err = f.Sync(ctx, false)
	}
	if ends(err) {
		f.spent.Store(true)
		fs.lost(err)
		return ErrResend
	}
	if err != nil {
		f.dirty.Store(true)
	}
	return err
}

// tend closes files that nobody used for a while.
func (fs *files) tend() {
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

// sweep closes files that nobody used for as long as idle. What could not be made durable
// stays open, since its errors would go with it.
func (fs *files) sweep(idle time.Duration) {
	var list []*File
	fs.mu.Lock()
	many := fs.count > maxFiles
	for _, of := range fs.open {
		for _, f := range of {
			if f.users == 0 && (many || time.Since(f.used) >= idle) {
				f.users++
				list = append(list, f)
			}
		}
	}
	fs.mu.Unlock()
	for _, f := range list {
		f.Release(context.Background())
	}
}

// closeIdle closes those of an inode that nobody uses.
func (fs *files) closeIdle(ctx context.Context, n Inode) {
	fs.mu.Lock()
	list := slices.Clone(fs.open[n])
	for _, f := range list {
		f.users++
	}
	fs.mu.Unlock()
	for _, f := range list {
		f.Release(ctx)
	}
}

// drop gives a file back and forgets it; false where somebody needs it.
func (fs *files) drop(f *File) bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f.users--
	if f.users > 0 || f.dirty.Load() {
		f.used = time.Now()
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

func (fs *files) close() error {
	close(fs.stop)
	<-fs.done
	fs.mu.Lock()
	defer fs.mu.Unlock()
	var errs []error
	for _, of := range fs.open {
		for _, f := range of {
			if f.dirty.Load() {
				errs = append(errs, f.Sync(context.Background(), false))
			}
			errs = append(errs, f.Close())
		}
	}
	clear(fs.open)
	return errors.Join(errs...)
}
