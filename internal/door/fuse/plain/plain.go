// Package plain keeps unencrypted local copies of frequently read files, which the kernel reads without a
// request to the server (FUSE passthrough, Documentation/filesystems/fuse/fuse-passthrough.rst).
//
// The package decides which files of a mount get a copy, bounds the space of the copies, and keeps each in step
// with its file: after a change, an unused copy is dropped and one in use is updated in place. It must not know
// the FUSE protocol. The mount must be read-only, because the kernel would send writes to the copy too.
//
// Copies are unlinked files, so none remains after the server exits or crashes.
package plain

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// minSize is the size in bytes of the smallest file that gets a copy. The page cache suffices for smaller ones.
	minSize = 1 << 20
	// minReads is how many times its size must have been read from the server before a file gets a copy.
	minReads = 2
	// maxKnown is the number of tracked files at which the closed ones without a copy are forgotten.
	maxKnown = 1 << 16
)

// Kernel registers backing files for passthrough.
type Kernel interface {
	// RegisterBacking returns the ID by which a reply to OPEN refers to f. The kernel keeps f open until
	// UnregisterBacking, and after that for as long as programs use it.
	RegisterBacking(f *os.File) (id int32, err error)
	UnregisterBacking(id int32)
	// BackingInUse reports whether programs have the file open or mapped, through the kernel.
	BackingInUse(f *os.File) bool
}

// Options of New. All are needed.
type Options struct {
	FS        vfs.FS
	Dir       string                // the directory in which copies are created
	Free      func() (int64, error) // returns the free bytes in Dir
	Max       int64                 // limit of the total size of the copies, in bytes
	MaxCopies int                   // limit of their number; each takes a descriptor
	Kernel    Kernel
	Log       *slog.Logger
}

// Cache has the copies of one mount. Safe for concurrent use.
type Cache struct {
	o       Options
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	unwatch func()
	done    chan struct{}
	wake    chan struct{} // capacity 1

	mu        sync.Mutex
	files     map[fsapi.Ino]*file // guarded by mu
	hot       []*file             // queue of candidates for a copy; guarded by mu
	stale     map[*file]bool      // files whose copy needs an update; guarded by mu
	refreshed chans.Broadcast     // notified when a stale copy has become current
	usedBytes int64               // bytes of all copies; guarded by mu
	copies    int                 // their number; guarded by mu
	uses      uint64              // number of opens, the clock of the LRU order; guarded by mu
}

// file is the state of a file that the kernel has opened at least once.
type file struct {
	ino       fsapi.Ino
	bytesRead atomic.Int64 // bytes served by READ requests since the file last changed

	// These are guarded by Cache.mu.
	cached, passthrough int          // number of open handles that use the page cache, and that use the copy
	copy                *backingFile // nil: there is none
	last                uint64       // Cache.uses at the latest open
	hot                 bool         // it is in Cache.hot
	changes             int
}

// backingFile is the local copy of a file. All fields except f and id are guarded by Cache.mu.
type backingFile struct {
	f        *os.File
	id       int32
	size     int64
	from, to int64 // the stale byte range; to is 0 if there is none
	removed  bool  // the file was unlinked, so the copy is dropped when its last reader closes it
}

// New watches a volume and makes copies until Close.
func New(o Options) (*Cache, error) {
	if err := probe(&o); err != nil {
		return nil, err
	}
	c := &Cache{o: o, done: make(chan struct{}), wake: make(chan struct{}, 1), files: map[fsapi.Ino]*file{}, stale: map[*file]bool{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.unwatch = o.FS.Watch(c.changed)
	go c.run()
	return c, nil
}

// probe registers an empty backing file, so that a bad setup fails the mount and not the first copy.
func probe(o *Options) error {
	f, err := createUnlinked(o.Dir)
	if err != nil {
		return err
	}
	id, err := o.Kernel.RegisterBacking(f)
	if err == nil {
		o.Kernel.UnregisterBacking(id)
	}
	return errors.Join(err, f.Close())
}

// Close drops all copies. Programs that have one open go on reading it.
func (c *Cache) Close() {
	c.unwatch()
	c.cancel()
	<-c.done
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.files {
		c.dropLocked(f)
	}
}

// Use represents one open handle of a file.
type Use struct {
	c *Cache
	f *file
	// BackingID identifies the copy that the kernel must read. It is 0 if the handle uses the page cache.
	BackingID int32
}

// Open records that the kernel opens a file, and chooses the handle's mode. The kernel does not allow cached
// and passthrough handles of one inode at the same time (fs/fuse/iomode.c), so a new copy is used only after
// all cached handles are closed.
func (c *Cache) Open(ino fsapi.Ino) *Use {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.knownLocked(ino)
	c.uses++
	f.last = c.uses
	if f.copy == nil || f.cached > 0 {
		f.cached++
		return &Use{c: c, f: f}
	}
	f.passthrough++
	return &Use{c, f, f.copy.id}
}

func (c *Cache) knownLocked(ino fsapi.Ino) *file {
	f := c.files[ino]
	if f != nil {
		return f
	}
	if len(c.files) >= maxKnown {
		for i, f := range c.files {
			if f.copy == nil && f.cached == 0 {
				delete(c.files, i)
			}
		}
	}
	f = &file{ino: ino}
	c.files[ino] = f
	return f
}

// AwaitCurrent waits up to limit until the copy reflects all reported changes, and reports whether it does.
func (u *Use) AwaitCurrent(limit time.Duration) bool {
	var timeout <-chan time.Time
	for {
		u.c.mu.Lock()
		old, refreshed := u.c.stale[u.f], u.c.refreshed.Next()
		u.c.mu.Unlock()
		if !old {
			return true
		}
		if timeout == nil {
			timeout = time.After(limit)
		}
		select {
		case <-refreshed:
		case <-timeout:
			return false
		}
	}
}

// CountRead records a READ request of n bytes, which neither the page cache nor a copy could serve.
func (u *Use) CountRead(n int) { u.f.bytesRead.Add(int64(n)) }

// Close releases the handle, and queues the file for copying if enough of it was read. By now the kernel has
// closed the handle's backing file (fuse_file_put in fs/fuse/file.c).
func (u *Use) Close() {
	c := u.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.BackingID != 0 {
		u.f.passthrough--
		if p := u.f.copy; p != nil && p.removed && !c.inUseLocked(u.f) {
			c.dropLocked(u.f)
		}
		return
	}
	u.f.cached--
	if u.f.copy == nil && !u.f.hot && u.f.bytesRead.Load() >= minReads*minSize {
		u.f.hot = true
		c.hot = append(c.hot, u.f)
		c.wakeUp()
	}
}

func (c *Cache) wakeUp() { chans.Wake(c.wake) }

// changed is the callback of vfs.FS.Watch.
func (c *Cache) changed(ch fsapi.Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch ch.Kind {
	case fsapi.ChangeContent:
		if f := c.files[ch.Ino]; f != nil {
			c.changedLocked(f, ch.Off, ch.Len)
		}
	case fsapi.ChangeRemove:
		if f := c.files[ch.Ino]; f != nil {
			c.removedLocked(f)
		}
	case fsapi.ChangeUnknown:
		for _, f := range c.files {
			c.changedLocked(f, 0, -1)
		}
	}
}

// removedLocked handles the removal of a name, which may have been the file's last. The copy is dropped as soon
// as it has no readers.
func (c *Cache) removedLocked(f *file) {
	f.changes++ // also aborts a copy in progress
	switch {
	case f.copy == nil:
	case c.inUseLocked(f):
		f.copy.removed = true
	default:
		c.dropLocked(f)
	}
}

// changedLocked drops the copy of a changed file, or schedules an update if programs are using it.
func (c *Cache) changedLocked(f *file, off, n int64) {
	f.changes++
	f.bytesRead.Store(0)
	switch {
	case f.copy == nil:
	case !c.inUseLocked(f):
		c.dropLocked(f)
	default:
		f.copy.markStale(off, n)
		c.stale[f] = true
		c.wakeUp()
	}
}

// inUseLocked reports whether programs use the copy. It also asks the kernel, because a mapping outlives its handle.
func (c *Cache) inUseLocked(f *file) bool {
	return f.passthrough > 0 || c.o.Kernel.BackingInUse(f.copy.f)
}

// markStale extends the stale range to cover n bytes at off, or everything from off if n is negative.
func (p *backingFile) markStale(off, n int64) {
	end := off + n
	if n < 0 {
		end = toEnd
	}
	if p.to == 0 {
		p.from, p.to = off, end
		return
	}
	p.from, p.to = min(p.from, off), max(p.to, end)
}

const toEnd = 1<<63 - 1

func (c *Cache) dropLocked(f *file) {
	if f.copy == nil {
		return
	}
	c.o.Kernel.UnregisterBacking(f.copy.id)
	_ = f.copy.f.Close()
	c.usedBytes -= f.copy.size
	c.copies--
	f.copy = nil
	delete(c.stale, f)
}

// createUnlinked creates a file without a name. Unlike O_TMPFILE, this works on every file system.
func createUnlinked(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "plain-*")
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "making an unencrypted copy of a file")
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, fsapi.Wrap(fsapi.IO, errors.Join(err, f.Close()), "making an unencrypted copy of a file")
	}
	return f, nil
}
