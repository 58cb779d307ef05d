package remote

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// cachedOpen is a small file that is open for reading. The FS knows its bytes, and the server does not know that it is
// open. That changes with the first call that needs the server, and when somebody changes the file or its mode.
type cachedOpen struct {
	fs     *FS
	cred   *fsapi.Cred
	flags  vfs.OpenFlags
	first  fsapi.Attr  // when it was opened
	data   []byte      // all bytes; nobody changes them
	stale  atomic.Bool // the file may have changed since
	read   atomic.Bool // the server was told that somebody read it
	closed atomic.Bool

	opening chan struct{} // of one: full while the server opens it, which may take long

	mu   sync.Mutex
	real vfs.File // nil: the server does not know of it; guarded by mu
	gone error    // why it cannot be opened any more: the last name has gone; guarded by mu
}

var _ vfs.File = (*cachedOpen)(nil)

// cachedOpens are those that are open, by inode. Safe for concurrent use.
type cachedOpens struct {
	mu  sync.Mutex
	all map[fsapi.Ino][]*cachedOpen // guarded by mu
}

func (s *cachedOpens) add(g *cachedOpen) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[fsapi.Ino][]*cachedOpen{}
	}
	s.all[g.first.Ino] = append(s.all[g.first.Ino], g)
}

func (s *cachedOpens) remove(g *cachedOpen) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ino := g.first.Ino
	if s.all[ino] = slices.DeleteFunc(s.all[ino], func(o *cachedOpen) bool { return o == g }); len(s.all[ino]) == 0 {
		delete(s.all, ino)
	}
}

func (s *cachedOpens) has(ino fsapi.Ino) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all[ino]) > 0
}

// outdate takes those of an inode, 0 for all, whose bytes or attributes may not be the file's any more.
func (s *cachedOpens) outdate(ino fsapi.Ino) (list []*cachedOpen) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ino != 0 {
		list = slices.Clone(s.all[ino])
	} else {
		for _, l := range s.all {
			list = append(list, l...)
		}
	}
	for _, g := range list {
		g.stale.Store(true)
	}
	return list
}

// openAll has the server open files before somebody may remove them.
func openAll(ctx context.Context, list []*cachedOpen) {
	for _, g := range list {
		_, _ = g.open(ctx) // who uses it hears of it
	}
}

// openNamed has the server open the file that is about to lose a name: it keeps what is open. Where nobody knows which file
// that is, it may be any.
func (fs *FS) openNamed(ctx context.Context, dir fsapi.Ino, name string) {
	_ = fs.lease.await(ctx, dir) // after an error the change itself fails
	if ino, known := fs.cache.named(dir, name); ino != 0 || !known {
		openAll(ctx, fs.cachedOpens.outdate(ino))
	}
}

// peek opens a small file without the server, or with one call that does not open it there. nil: open it as others.
func (fs *FS) peek(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (*cachedOpen, error) {
	if flags&^(vfs.OpenNoTime|vfs.OpenStable) != vfs.OpenRead || !mayLook(c) || ino >= fsapi.VirtualIno || c.Client != 0 || fs.holders.excludeReaders(ino) {
		return nil, nil //nolint:nilnil // as the comment says
	}
	var a fsapi.Attr
	var data []byte
	found := fs.cache.find(ctx, func() bool {
		k := fs.cache.nodes[ino]
		if k == nil || k.attr.Ino == 0 {
			return false
		}
		a, data = k.attr, k.data
		if flags&vfs.OpenStable != 0 && k.version != a.ContentVersion() { // attributes can overtake the notice of their change
			data = nil
		}
		return true
	})
	if !found || a.Type != fsapi.TypeRegular || a.Size > smallFile {
		return nil, nil //nolint:nilnil // as above
	}
	if data == nil {
		mark, wanted := fs.cache.mark(ino)
		if !wanted {
			return nil, nil //nolint:nilnil // as above
		}
		var m message.Glanced
		data = make([]byte, smallFile)
		n, err := fs.read(ctx, message.OpGlance, &message.Glance{Cred: *c, Ino: ino, Flags: flags &^ vfs.OpenStable, Most: smallFile - 1}, &m, data)
		if err != nil {
			return nil, err
		}
		if !m.Whole {
			return nil, nil //nolint:nilnil // as above
		}
		a, data = m.Attr, append(make([]byte, 0, n), data[:n]...)
		learnt := false
		fs.cache.learn(mark, ino, func(k *known) { k.attr, k.aged, k.data, k.version, learnt = a, false, data, a.ContentVersion(), true })
		if !learnt {
			return nil, nil //nolint:nilnil // it changes right now
		}
	}
	g := &cachedOpen{fs: fs, cred: c, flags: flags, first: a, data: data, opening: make(chan struct{}, 1)}
	fs.cachedOpens.add(g)
	if fs.holders.excludeReaders(ino) { // again after add: of this and claim.unused, at least one finds the other
		return nil, g.Close()
	}
	if !fs.cache.holds(ino, data) { // it changed before anybody could outdate g
		g.stale.Store(true)
	}
	return g, nil
}

// holds reports whether a file's bytes are still known to be data.
func (c *cache) holds(ino fsapi.Ino, data []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := c.nodes[ino]
	return k != nil && k.data != nil && len(k.data) == len(data) && (len(data) == 0 || &k.data[0] == &data[0])
}

// open has the server open the file.
func (g *cachedOpen) open(ctx context.Context) (vfs.File, error) {
	select {
	case g.opening <- struct{}{}:
		defer func() { <-g.opening }()
	case <-ctx.Done():
		return nil, ended(ctx)
	}
	if f, err := g.opened(); f != nil || err != nil {
		return f, err
	}
	f, err := g.fs.open(ctx, g.cred, g.first.Ino, g.flags&^vfs.OpenStable, nil)
	g.mu.Lock()
	defer g.mu.Unlock()
	switch kind := fsapi.KindOf(err); {
	case err == nil && g.closed.Load():
		return nil, errors.Join(g.isClosed(), f.Close())
	case err == nil:
		g.real = f
		g.stale.Store(true) // nobody tells it of changes from now on
		g.fs.cachedOpens.remove(g)
	case kind == fsapi.Stale || kind == fsapi.NotExist || kind == fsapi.ReadOnly:
		g.gone = err
	}
	return g.real, err
}

func (g *cachedOpen) isClosed() error {
	return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", g.first.Ino)
}

// stable reports whether the handle is of vfs.OpenStable: it then keeps to the bytes that it has.
func (g *cachedOpen) stable() bool { return g.flags&vfs.OpenStable != 0 }

// held reports whether the bytes are the file's.
func (g *cachedOpen) held(ctx context.Context) bool {
	return !g.stale.Load() && g.fs.cache.find(ctx, func() bool { return true }) && !g.stale.Load()
}

// Ino implements vfs.File, as do the methods below.
func (g *cachedOpen) Ino() fsapi.Ino { return g.first.Ino }

// OpenAttr is how the file was when it was opened.
func (g *cachedOpen) OpenAttr() fsapi.Attr { return g.first }

// ReadAt implements vfs.File.
func (g *cachedOpen) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if g.closed.Load() {
		return 0, g.isClosed()
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	if !g.stable() && !g.held(ctx) {
		f, err := g.open(ctx)
		if err == nil {
			return f.ReadAt(ctx, p, off)
		}
		if !g.isGone() {
			return 0, err
		}
	}
	if g.flags&vfs.OpenNoTime == 0 && !settledAtime(&g.first, g.fs.o.Clock.Now()) && !g.read.Swap(true) {
		g.fs.notify(message.NoticeRead, &message.Node{Ino: g.first.Ino})
		g.fs.cache.read(g.first.Ino)
	}
	return copy(p, g.data[min(off, int64(len(g.data))):]), nil
}

// isGone reports whether the file has no name any more. Nobody changes it then.
func (g *cachedOpen) isGone() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.gone != nil
}

// Attr implements vfs.File.
func (g *cachedOpen) Attr(ctx context.Context) (fsapi.Attr, error) {
	if g.stable() {
		return g.first, nil
	}
	if err := g.fs.lease.await(ctx, g.first.Ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := g.fs.cache.attr(ctx, g.first.Ino); ok && !g.closed.Load() && (vfs.FirstReadOf(ctx) == nil || g.held(ctx)) {
		return a, nil
	}
	f, err := g.open(ctx)
	if err == nil {
		return f.Attr(ctx)
	}
	if !g.isGone() {
		return fsapi.Attr{}, err
	}
	a := g.first
	a.Nlink, a.Change = 0, math.MaxUint64 // it was renamed before, say, and changes no more
	return a, nil
}

// WriteAt implements vfs.File.
func (g *cachedOpen) WriteAt(context.Context, []byte, int64) (int, error) { return 0, g.readOnly() }

func (g *cachedOpen) readOnly() error {
	return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for writing", g.first.Ino)
}

// Truncate implements vfs.File.
func (g *cachedOpen) Truncate(context.Context, int64) error { return g.readOnly() }

// Allocate implements vfs.File.
func (g *cachedOpen) Allocate(context.Context, vfs.AllocMode, int64, int64) error {
	return g.readOnly()
}

// opened is the file at the server; nil: it is not open there. The error says why it cannot be any more.
func (g *cachedOpen) opened() (vfs.File, error) {
	if g.closed.Load() {
		return nil, g.isClosed()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.real, g.gone
}

// Flush implements vfs.File. The POSIX locks that it ends may have been taken through another file. Who has none does not wait
// for the server: execve(2) closes files, too.
func (g *cachedOpen) Flush(ctx context.Context, owner vfs.LockOwner) error {
	f, err := g.opened()
	if f == nil && err == nil && g.fs.locked(g.first.Ino, owner) {
		f, err = g.open(ctx)
	}
	if g.isGone() {
		return nil
	}
	if f == nil || err != nil {
		return err
	}
	return f.Flush(ctx, owner)
}

// Sync implements vfs.File: of what others wrote, too.
func (g *cachedOpen) Sync(ctx context.Context, dataOnly bool) error {
	f, err := g.open(ctx)
	if g.isGone() {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Sync(ctx, dataOnly)
}

// Seek implements vfs.File.
func (g *cachedOpen) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if !g.stable() { // else holes count as data, as lseek(2) allows
		f, err := g.open(ctx)
		if err == nil {
			return f.Seek(ctx, off, hole)
		}
		if !g.isGone() {
			return 0, err
		}
	}
	switch size := int64(len(g.data)); {
	case off < 0 || off >= size:
		return 0, fsapi.Errorf(fsapi.NoDevice, "inode %d has no data at offset %d", g.first.Ino, off)
	case hole:
		return size, nil
	}
	return off, nil
}

// CopyRange implements vfs.File.
func (g *cachedOpen) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	if g.stable() {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "only this machine is sure to have the opened content of inode %d", g.first.Ino)
	}
	f, err := g.open(ctx)
	if g.isGone() { // the kernel, like cp(1), then reads and writes
		return 0, fsapi.Errorf(fsapi.CrossDevice, "inode %d was deleted, and only this machine has its bytes", g.first.Ino)
	}
	if err != nil {
		return 0, err
	}
	return f.CopyRange(ctx, off, dst, dstOff, n)
}

// GetLock implements vfs.File.
func (g *cachedOpen) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	f, err := g.open(ctx)
	if err != nil {
		return vfs.Lock{}, err
	}
	return f.GetLock(ctx, l)
}

// SetLock implements vfs.File. Who has a lock reads what the server has.
func (g *cachedOpen) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	f, err := g.open(ctx)
	if err != nil {
		return err
	}
	g.stale.Store(true)
	return f.SetLock(ctx, l, wait)
}

// Close implements vfs.File.
func (g *cachedOpen) Close() error {
	if g.closed.Swap(true) {
		return g.isClosed()
	}
	g.fs.cachedOpens.remove(g)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.real == nil {
		return nil
	}
	return g.real.Close()
}
