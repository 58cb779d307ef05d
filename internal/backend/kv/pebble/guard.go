package pebble

import (
	"io"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// guardFS hides from Pebble the I/O errors on which it would panic or exit. The first error on a WAL, manifest or directory freezes
// the guard: the directory stays as a crash would leave it, and later writes are dropped but reported as successful. Pebble
// survives errors on tables, so those are passed on, after a delay because it retries immediately. During Open, where Pebble would
// retry forever, a table error also freezes the guard, and further tables are written to memory.
type guardFS struct {
	vfs.FS
	dir    string
	clock  clock.Clock
	frozen chan struct{} // closed when frozen
	closed chan struct{} // closed when the database closes
	opened atomic.Bool   // Open has returned, so only Pebble's background goroutines can block here

	// committed returns a channel that is closed once the external log has committed everything in the memtables. It is
	// nil if batches are never rolled back.
	committed func() <-chan struct{}

	flushes, compactions tableBackoff

	mu            sync.Mutex
	err           error         // the cause of the freeze
	inFlight      int           // mutations in progress
	drained       chan struct{} // closed when inFlight reaches 0; nil without waiters
	deferRemovals bool          // the previous database may still read obsolete tables
	deferred      []string      // tables awaiting removal
	createdByOpen []string
	lastListing   []string   // of dir
	memFS         *vfs.MemFS // tables created after a freeze during Open, or nil
}

var _ vfs.FS = (*guardFS)(nil)

// A failed table write is delayed by tableRetry. After maxFlushFailures consecutive failures, the delay doubles up to
// maxTableRetry, because each attempt may refill a nearly full disk and wears it.
const (
	tableRetry    = 100 * time.Millisecond
	maxTableRetry = 5 * time.Second
)

// tableBackoff counts consecutive failures of flushes or of compactions.
type tableBackoff struct{ failures atomic.Int32 }

// nextDelay counts a failure and returns the delay for it.
func (b *tableBackoff) nextDelay() time.Duration {
	n := b.failures.Add(1) - maxFlushFailures
	return min(tableRetry<<min(max(n, 0), 10), maxTableRetry)
}

// categoryFlush is Pebble's write category for memtable flushes.
const categoryFlush vfs.DiskWriteCategory = "pebble-memtable-flush"

// resetBackoff records a successful flush or compaction.
func (g *guardFS) resetBackoff(flush bool) { g.backoffFor(flush).failures.Store(0) }

func (g *guardFS) backoffFor(flush bool) *tableBackoff {
	if flush {
		return &g.flushes
	}
	return &g.compactions
}

func newGuardFS(fs vfs.FS, dir string, c clock.Clock) *guardFS {
	return &guardFS{FS: fs, dir: dir, clock: c, frozen: make(chan struct{}), closed: make(chan struct{})}
}

// failure returns the error that froze the guard, or nil.
func (g *guardFS) failure() error {
	select {
	case <-g.frozen:
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.err
	default:
		return nil
	}
}

// fail freezes the guard. Only the first error is kept.
func (g *guardFS) fail(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		g.err = fsapi.Wrap(errKind(err), err, "kv: write the log")
		close(g.frozen)
	}
}

// freeze freezes the guard and waits for mutations in progress. Another database may then open the directory.
func (g *guardFS) freeze() {
	g.fail(fsapi.Errorf(fsapi.IO, "kv: the database in %s is being replaced", g.dir))
	g.mu.Lock()
	if g.inFlight > 0 && g.drained == nil {
		g.drained = make(chan struct{})
	}
	drained := g.drained
	g.mu.Unlock()
	if drained != nil {
		<-drained
	}
}

// beginMutation returns false if the guard is frozen. Otherwise the caller must call endMutation.
func (g *guardFS) beginMutation() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return false
	}
	g.inFlight++
	return true
}

func (g *guardFS) endMutation() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight--
	if g.inFlight == 0 && g.drained != nil {
		close(g.drained)
		g.drained = nil
	}
}

// close unblocks Pebble's goroutines that are waiting after a failure.
func (g *guardFS) close() { close(g.closed) }

// isTable reports whether name is a table or blob file. Pebble survives errors on those.
func isTable(name string) bool {
	return strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob")
}

// mutate runs fn, a change to the file name, unless the guard is frozen. It returns errors only for tables.
func (g *guardFS) mutate(name string, c vfs.DiskWriteCategory, fn func() error) error {
	if !g.beginMutation() {
		return g.dropMutation(name)
	}
	err := fn()
	g.endMutation()
	switch {
	case err == nil:
		return nil
	case isTable(name) && g.opened.Load():
		g.sleep(g.backoffFor(c == categoryFlush).nextDelay())
		return err
	}
	g.fail(err)
	if isTable(name) {
		return err
	}
	return nil
}

// dropMutation returns the result of a change to a frozen directory. A table write blocks until the database closes and then fails,
// so that Pebble does not spin. For a checkpoint it fails immediately, because the checkpoint keeps the database open.
func (g *guardFS) dropMutation(name string) error {
	if !isTable(name) {
		return nil
	}
	if g.opened.Load() && path.Dir(name) == path.Clean(g.dir) {
		<-g.closed
	}
	return g.failure()
}

// sleep returns early if the database closes.
func (g *guardFS) sleep(wait time.Duration) {
	select {
	case <-g.clock.After(wait):
	case <-g.closed:
	}
}

// awaitCommitted delays a flush until the external log has committed all of its batches (only committed data on disk,
// D11). If the database closes first, it freezes the guard, so that the flush never reaches the disk.
func (g *guardFS) awaitCommitted() {
	if g.committed == nil || !g.opened.Load() {
		return
	}
	committed := g.committed()
	select {
	case <-committed:
		return
	case <-g.frozen:
	case <-g.closed:
	}
	select {
	case <-committed:
	default:
		g.fail(fsapi.Errorf(fsapi.Closed, "kv: the database in %s ends with batches that the log has not committed", g.dir))
	}
}

// create opens a file for writing with fn. If the guard is frozen, the file discards its writes.
func (g *guardFS) create(name string, c vfs.DiskWriteCategory, fn func() (vfs.File, error)) (vfs.File, error) {
	if c == categoryFlush {
		g.awaitCommitted()
	}
	if f, err := g.createInMemory(name); f != nil || err != nil {
		return f, err
	}
	var f vfs.File
	err := g.mutate(name, c, func() (err error) { f, err = fn(); return err })
	if err != nil {
		return nil, err
	}
	return &guardedFile{File: f, g: g, name: name, category: c}, nil
}

// Create implements vfs.FS.
func (g *guardFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return g.create(name, c, func() (vfs.File, error) {
		g.trackCreated(name)
		return g.FS.Create(name, c)
	})
}

// OpenReadWrite implements vfs.FS.
func (g *guardFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return g.create(name, c, func() (vfs.File, error) { return g.FS.OpenReadWrite(name, c, o...) })
}

// ReuseForWrite implements vfs.FS.
func (g *guardFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return g.create(to, c, func() (vfs.File, error) { return g.FS.ReuseForWrite(from, to, c) })
}

// OpenDir implements vfs.FS.
func (g *guardFS) OpenDir(name string) (vfs.File, error) {
	return g.create(name, vfs.WriteCategoryUnspecified, func() (vfs.File, error) { return g.FS.OpenDir(name) })
}

// Link implements vfs.FS.
func (g *guardFS) Link(from, to string) error {
	return g.mutate(to, vfs.WriteCategoryUnspecified, func() error { return g.FS.Link(from, to) })
}

// Remove implements vfs.FS. Errors do not freeze the guard: at worst they leave garbage for the next Open to remove.
func (g *guardFS) Remove(name string) error {
	if g.deferRemoval(name) || !g.beginMutation() {
		return nil
	}
	defer g.endMutation()
	return g.FS.Remove(name)
}

// RemoveAll implements vfs.FS.
func (g *guardFS) RemoveAll(name string) error {
	if !g.beginMutation() {
		return nil
	}
	defer g.endMutation()
	return g.FS.RemoveAll(name)
}

// Rename implements vfs.FS.
func (g *guardFS) Rename(from, to string) error {
	return g.mutate(to, vfs.WriteCategoryUnspecified, func() error {
		g.trackCreated(to)
		return g.FS.Rename(from, to)
	})
}

// MkdirAll implements vfs.FS.
func (g *guardFS) MkdirAll(name string, perm os.FileMode) error {
	return g.mutate(name, vfs.WriteCategoryUnspecified, func() error { return g.FS.MkdirAll(name, perm) })
}

// Unwrap implements vfs.FS.
func (g *guardFS) Unwrap() vfs.FS { return g.FS }

// guardedFile routes writes through its guard. File is nil if the guard was frozen when it was opened.
type guardedFile struct {
	vfs.File
	g        *guardFS
	name     string
	category vfs.DiskWriteCategory
}

var _ vfs.File = (*guardedFile)(nil)

// Write implements vfs.File.
func (f *guardedFile) Write(p []byte) (int, error) {
	err := f.g.mutate(f.name, f.category, func() error {
		n, err := f.File.Write(p)
		if err == nil && n < len(p) {
			err = io.ErrShortWrite
		}
		return err
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteAt implements vfs.File.
func (f *guardedFile) WriteAt(p []byte, off int64) (int, error) {
	err := f.g.mutate(f.name, f.category, func() error { _, err := f.File.WriteAt(p, off); return err })
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// Sync implements vfs.File.
func (f *guardedFile) Sync() error {
	return f.g.mutate(f.name, f.category, func() error { return f.File.Sync() })
}

// SyncData implements vfs.File.
func (f *guardedFile) SyncData() error {
	return f.g.mutate(f.name, f.category, func() error { return f.File.SyncData() })
}

// SyncTo implements vfs.File.
func (f *guardedFile) SyncTo(n int64) (full bool, err error) {
	err = f.g.mutate(f.name, f.category, func() (err error) { full, err = f.File.SyncTo(n); return err })
	return full, err
}

// Preallocate implements vfs.File; it is a hint.
func (f *guardedFile) Preallocate(off, n int64) error {
	if f.File != nil && f.g.beginMutation() {
		_ = f.File.Preallocate(off, n)
		f.g.endMutation()
	}
	return nil
}

// Close implements vfs.File.
func (f *guardedFile) Close() error {
	if f.File == nil {
		return nil
	}
	err := f.File.Close()
	if err == nil || isTable(f.name) {
		return err
	}
	f.g.fail(err)
	return nil
}

// Fd implements vfs.File.
func (f *guardedFile) Fd() uintptr {
	if f.File == nil {
		return vfs.InvalidFd
	}
	return f.File.Fd()
}

// Stat implements vfs.File. It hides errors on other files than tables, because Pebble panics if it cannot stat a
// recycled WAL.
func (f *guardedFile) Stat() (vfs.FileInfo, error) {
	if f.File == nil {
		return emptyFileInfo{}, nil
	}
	info, err := f.File.Stat()
	if err == nil || isTable(f.name) {
		return info, err
	}
	f.g.fail(err)
	return emptyFileInfo{}, nil
}

// emptyFileInfo describes a file whose writes are discarded.
type emptyFileInfo struct{}

var _ vfs.FileInfo = emptyFileInfo{}

func (emptyFileInfo) Name() string           { return "nowhere" }
func (emptyFileInfo) Size() int64            { return 0 }
func (emptyFileInfo) Mode() os.FileMode      { return 0 }
func (emptyFileInfo) ModTime() time.Time     { return time.Time{} }
func (emptyFileInfo) IsDir() bool            { return false }
func (emptyFileInfo) Sys() any               { return nil }
func (emptyFileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
