// Package plain keeps unencrypted copies of files that are read often, which the kernel reads by itself (FUSE passthrough,
// Documentation/filesystems/fuse/fuse-passthrough.rst).
//
// It owns: which files of a mount have a copy, the room of all copies, and that each says what its file says. It must not
// know the protocol of FUSE. It is for mounts through which nobody writes, as the kernel would write to the copy.
//
// Copies have no names, so that none is left when the server ends, however it ends.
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
	// smallest is the size of a file that gets a copy: the kernel's pages are enough for smaller ones.
	smallest = 1 << 20
	// often is how many times all of a file was asked for, before it gets a copy.
	often = 2
	// maxKnown bounds the files whose readers are remembered.
	maxKnown = 1 << 16
)

// Kernel takes files that it may read by itself.
type Kernel interface {
	// RegisterBacking returns the number by which a reply to OPEN names the file. The kernel has the file open until Unback, and
	// longer where programs have.
	RegisterBacking(f *os.File) (id int32, err error)
	UnregisterBacking(id int32)
	// BackingInUse reports whether programs have the file open or mapped, through the kernel.
	BackingInUse(f *os.File) bool
}

// Options of New. All are needed.
type Options struct {
	FS     vfs.FS
	Dir    string                // on whose file system the copies are
	Free   func() (int64, error) // bytes that are free there
	Max    int64                 // bytes of all copies
	Kernel Kernel
	Log    *slog.Logger
}

// Cache has the copies of one mount. Safe for concurrent use.
type Cache struct {
	o      Options
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	unlook func()
	done   chan struct{}
	wake   chan struct{} // capacity 1

	mu    sync.Mutex
	files map[fsapi.Ino]*file // guarded by mu
	hot   []*file             // that may be worth a copy; guarded by mu
	stale map[*file]bool      // whose copy does not say what the file says; guarded by mu
	right chans.Broadcast     // notified when a copy was made right
	room  int64               // bytes of all copies; guarded by mu
	uses  uint64              // counts them; guarded by mu
}

// file is one that was opened.
type file struct {
	ino   fsapi.Ino
	asked atomic.Int64 // bytes that the kernel had to ask for since the file changed

	// These are guarded by Cache.mu.
	cached, through int     // how many have it open without and with the copy
	copy            *copied // nil: there is none
	last            uint64  // the newest use
	hot             bool    // it is in Cache.hot
	changes         int
}

// copied is a copy. Its fields but f and id are guarded by Cache.mu.
type copied struct {
	f        *os.File
	id       int32
	size     int64
	from, to int64 // what is old of it; to 0: nothing
	removed  bool  // the file lost a name meanwhile
}

// New watches a volume and makes copies until Close.
func New(o Options) (*Cache, error) {
	if err := try(&o); err != nil {
		return nil, err
	}
	c := &Cache{o: o, done: make(chan struct{}), wake: make(chan struct{}, 1), files: map[fsapi.Ino]*file{}, stale: map[*file]bool{}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.unlook = o.FS.Watch(c.changed)
	go c.run()
	return c, nil
}

// try makes a copy of nothing: better now than when the first file is hot.
func try(o *Options) error {
	f, err := nameless(o.Dir)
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
	c.unlook()
	c.cancel()
	<-c.done
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.files {
		c.dropLocked(f)
	}
}

// Use is a file while a program has it open.
type Use struct {
	c *Cache
	f *file
	// Back is the number of the copy that the kernel must read; 0: it must not.
	Back int32
}

// Open notes that the kernel opens a file. It reads either by itself or through its cache, and not one program this way and
// another that way (fs/fuse/iomode.c).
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
	f.through++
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

// Settle waits until the copy says what the file says, at most for limit. It reports whether that is so.
func (u *Use) Settle(limit time.Duration) bool {
	var over <-chan time.Time
	for {
		u.c.mu.Lock()
		old, right := u.c.stale[u.f], u.c.right.Next()
		u.c.mu.Unlock()
		if !old {
			return true
		}
		if over == nil {
			over = time.After(limit)
		}
		select {
		case <-right:
		case <-over:
			return false
		}
	}
}

// Asked notes that the kernel asked for n bytes, as neither its cache nor a copy had them.
func (u *Use) Asked(n int) { u.f.asked.Add(int64(n)) }

// Close ends the use. The kernel has closed the file before (fuse_file_put in fs/fuse/file.c).
func (u *Use) Close() {
	c := u.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.Back != 0 {
		u.f.through--
		if p := u.f.copy; p != nil && p.removed && !c.readLocked(u.f) {
			c.dropLocked(u.f)
		}
		return
	}
	u.f.cached--
	if u.f.copy == nil && !u.f.hot && u.f.asked.Load() >= often*smallest {
		u.f.hot = true
		c.hot = append(c.hot, u.f)
		c.wakeUp()
	}
}

func (c *Cache) wakeUp() { chans.Wake(c.wake) }

// changed takes in a change of the volume.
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

// removedLocked drops the copy of a file that lost a name, which may have been the last: once nobody reads it any more.
func (c *Cache) removedLocked(f *file) {
	f.changes++ // a copy that is being made goes, too
	switch {
	case f.copy == nil:
	case c.readLocked(f):
		f.copy.removed = true
	default:
		c.dropLocked(f)
	}
}

// changedLocked drops the copy of a file that changed. One that programs read is made right instead.
func (c *Cache) changedLocked(f *file, off, n int64) {
	f.changes++
	f.asked.Store(0)
	switch {
	case f.copy == nil:
	case !c.readLocked(f):
		c.dropLocked(f)
	default:
		f.copy.outdate(off, n)
		c.stale[f] = true
		c.wakeUp()
	}
}

// readLocked reports whether programs read the copy. Who has mapped it may have closed the file.
func (c *Cache) readLocked(f *file) bool { return f.through > 0 || c.o.Kernel.BackingInUse(f.copy.f) }

// outdate notes that n bytes from off are old; n < 0: all from there.
func (p *copied) outdate(off, n int64) {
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
	c.room -= f.copy.size
	f.copy = nil
	delete(c.stale, f)
}

// nameless makes a file without a name (open(2), O_TMPFILE), on whatever file system.
func nameless(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "plain-*")
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "making an unencrypted copy of a file")
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, fsapi.Wrap(fsapi.IO, errors.Join(err, f.Close()), "making an unencrypted copy of a file")
	}
	return f, nil
}
