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

// cachedOpen is a read-only handle of a small file that is served from the cache, without a handle at the server. It is
// promoted to a real handle when a call needs the server, or the file changes. So it never returns stale data, and
// stays readable after an unlink.
type cachedOpen struct {
	fs           *FS
	cred         *fsapi.Cred
	flags        vfs.OpenFlags
	openAttr     fsapi.Attr
	data         []byte      // the whole content; immutable
	stale        atomic.Bool // the file may have changed since
	readReported atomic.Bool // message.NoticeRead was sent
	closed       atomic.Bool

	opening chan struct{} // capacity 1; a cancellable mutex around promote

	mu         sync.Mutex
	real       vfs.File // nil: not promoted; guarded by mu
	deletedErr error    // promotion failed because the file was deleted; guarded by mu
}

var _ vfs.File = (*cachedOpen)(nil)

// cachedOpens indexes the unpromoted handles by inode. Safe for concurrent use.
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
	s.all[g.openAttr.Ino] = append(s.all[g.openAttr.Ino], g)
}

func (s *cachedOpens) remove(g *cachedOpen) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ino := g.openAttr.Ino
	if s.all[ino] = slices.DeleteFunc(s.all[ino], func(o *cachedOpen) bool { return o == g }); len(s.all[ino]) == 0 {
		delete(s.all, ino)
	}
}

func (s *cachedOpens) has(ino fsapi.Ino) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all[ino]) > 0
}

// markStale marks the handles of an inode, or of everyInode, as stale and returns them.
func (s *cachedOpens) markStale(ino fsapi.Ino) (list []*cachedOpen) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ino != everyInode {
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

// promoteAll opens the files at the server, which then keeps them after an unlink.
func promoteAll(ctx context.Context, list []*cachedOpen) {
	for _, g := range list {
		_, _ = g.promote(ctx) // the handle's next use reports the error
	}
}

// openCached opens a small file from the cache, fetching its content if needed. It returns nil, nil if the file needs
// an ordinary open.
func openCached(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (*cachedOpen, error) {
	if flags&^(vfs.OpenNoAtime|vfs.OpenStable) != vfs.OpenRead || !skipsPermissionCheck(c) || ino >= fsapi.FirstVirtualIno || c.Client != 0 || fs.nfsClients.excludeReaders(ino) {
		return nil, nil //nolint:nilnil // as the comment says
	}
	var a fsapi.Attr
	var data []byte
	found := fs.cache.underLease(ctx, func() bool {
		entry := fs.cache.entries[ino]
		if entry == nil || entry.attr.Ino == 0 {
			return false
		}
		a, data = entry.attr, entry.data
		if flags&vfs.OpenStable != 0 && entry.version != a.ContentVersion() { // attributes can overtake the notice of their change
			data = nil
		}
		return true
	})
	if !found || a.Type != fsapi.TypeRegular || a.Size > smallFileBytes {
		return nil, nil //nolint:nilnil // as above
	}
	if data == nil {
		startSeq, wantLease := fs.cache.beginFill(ino)
		if !wantLease {
			return nil, nil //nolint:nilnil // as above
		}
		var m message.SmallFile
		data = make([]byte, smallFileBytes)
		n, err := fs.callInto(ctx, message.OpReadSmall, &message.ReadSmall{Cred: *c, Ino: ino, Flags: flags &^ vfs.OpenStable, MaxSize: smallFileBytes - 1}, &m, data)
		if err != nil {
			return nil, err
		}
		if !m.HasData {
			return nil, nil //nolint:nilnil // as above
		}
		a, data = m.Attr, append(make([]byte, 0, n), data[:n]...)
		filled := false
		fs.cache.fill(startSeq, ino, func(entry *cacheEntry) {
			entry.attr, entry.attrStale, entry.data, entry.version, filled = a, false, data, a.ContentVersion(), true
		})
		if !filled {
			return nil, nil //nolint:nilnil // it changes right now
		}
	}
	g := &cachedOpen{fs: fs, cred: c, flags: flags, openAttr: a, data: data, opening: make(chan struct{}, 1)}
	fs.cachedOpens.add(g)
	if fs.nfsClients.excludeReaders(ino) { // again after add: this or claim.checkLocalOpens sees the other
		return nil, g.Close()
	}
	if !fs.cache.hasData(ino, data) { // it changed before g was registered
		g.stale.Store(true)
	}
	return g, nil
}

// hasData reports whether data is still the cached content of a file.
func (c *cache) hasData(ino fsapi.Ino, data []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.entries[ino]
	return entry != nil && entry.data != nil && len(entry.data) == len(data) && (len(data) == 0 || &entry.data[0] == &data[0])
}

// promote opens the file at the server, once.
func (g *cachedOpen) promote(ctx context.Context) (vfs.File, error) {
	select {
	case g.opening <- struct{}{}:
		defer func() { <-g.opening }()
	case <-ctx.Done():
		return nil, contextError(ctx)
	}
	if f, err := g.promoted(); f != nil || err != nil {
		return f, err
	}
	f, _, err := g.fs.openAtServer(ctx, g.cred, g.openAttr.Ino, g.flags&^vfs.OpenStable, firstRead{})
	g.mu.Lock()
	defer g.mu.Unlock()
	switch kind := fsapi.KindOf(err); {
	case err == nil && g.closed.Load():
		return nil, errors.Join(g.errClosed(), f.Close())
	case err == nil:
		g.real = f
		g.stale.Store(true) // it gets no more invalidations
		g.fs.cachedOpens.remove(g)
	case kind == fsapi.Stale || kind == fsapi.NotExist || kind == fsapi.ReadOnly:
		g.deletedErr = err
	}
	return g.real, err
}

func (g *cachedOpen) errClosed() error {
	return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", g.openAttr.Ino)
}

// isPointInTime reports whether the handle has vfs.OpenStable, and so keeps serving its original content.
func (g *cachedOpen) isPointInTime() bool { return g.flags&vfs.OpenStable != 0 }

// isCurrent reports whether g.data is still the file's content, under a valid lease.
func (g *cachedOpen) isCurrent(ctx context.Context) bool {
	return !g.stale.Load() && g.fs.cache.underLease(ctx, func() bool { return true }) && !g.stale.Load()
}

// Ino implements vfs.File, as do the methods below.
func (g *cachedOpen) Ino() fsapi.Ino { return g.openAttr.Ino }

// OpenAttr returns the attributes at the time of the open.
func (g *cachedOpen) OpenAttr() fsapi.Attr { return g.openAttr }

// ReadAt implements vfs.File.
func (g *cachedOpen) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if g.closed.Load() {
		return 0, g.errClosed()
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	if !g.isPointInTime() && !g.isCurrent(ctx) {
		f, err := g.promote(ctx)
		if err == nil {
			return f.ReadAt(ctx, p, off)
		}
		if !g.isDeleted() {
			return 0, err
		}
	}
	if g.flags&vfs.OpenNoAtime == 0 && !atimeIsCurrent(&g.openAttr, g.fs.o.Clock.Now()) && !g.readReported.Swap(true) {
		g.fs.notify(message.NoticeRead, &message.Inode{Ino: g.openAttr.Ino})
		g.fs.cache.invalidate(ctx, g.openAttr.Ino, afterRead)
	}
	return copy(p, g.data[min(off, int64(len(g.data))):]), nil
}

// isDeleted reports whether the file was deleted. g.data is then its final content.
func (g *cachedOpen) isDeleted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.deletedErr != nil
}

// Attr implements vfs.File.
func (g *cachedOpen) Attr(ctx context.Context) (fsapi.Attr, error) {
	if g.isPointInTime() {
		return g.openAttr, nil
	}
	if err := g.fs.dirLease.flushInode(ctx, g.openAttr.Ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := g.fs.cache.attr(ctx, g.openAttr.Ino); ok && !g.closed.Load() {
		return a, nil
	}
	f, err := g.promote(ctx)
	if err == nil {
		return f.Attr(ctx)
	}
	if !g.isDeleted() {
		return fsapi.Attr{}, err
	}
	a := g.openAttr
	a.Nlink, a.Change = 0, math.MaxUint64 // it was renamed before, say, and changes no more
	return a, nil
}

// WriteAt implements vfs.File.
func (g *cachedOpen) WriteAt(context.Context, []byte, int64) (int, error) { return 0, g.errReadOnly() }

func (g *cachedOpen) errReadOnly() error {
	return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for writing", g.openAttr.Ino)
}

// Truncate implements vfs.File.
func (g *cachedOpen) Truncate(context.Context, int64) error { return g.errReadOnly() }

// Allocate implements vfs.File.
func (g *cachedOpen) Allocate(context.Context, vfs.AllocMode, int64, int64) error {
	return g.errReadOnly()
}

// promoted returns the real handle or nil, and an error if there can never be one.
func (g *cachedOpen) promoted() (vfs.File, error) {
	if g.closed.Load() {
		return nil, g.errClosed()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.real, g.deletedErr
}

// Flush implements vfs.File. It needs the server only if owner has POSIX locks, perhaps through another handle.
// Otherwise it must not block: execve(2) closes files, too.
func (g *cachedOpen) Flush(ctx context.Context, owner vfs.LockOwner) error {
	f, err := g.promoted()
	if f == nil && err == nil && g.fs.hasPOSIXLocks(g.openAttr.Ino, owner) {
		f, err = g.promote(ctx)
	}
	if g.isDeleted() {
		return nil
	}
	if f == nil || err != nil {
		return err
	}
	return f.Flush(ctx, owner)
}

// Sync implements vfs.File. It covers other clients' writes, too.
func (g *cachedOpen) Sync(ctx context.Context, dataOnly bool) error {
	f, err := g.promote(ctx)
	if g.isDeleted() {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Sync(ctx, dataOnly)
}

// Seek implements vfs.File.
func (g *cachedOpen) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if !g.isPointInTime() { // else holes count as data, as lseek(2) allows
		f, err := g.promote(ctx)
		if err == nil {
			return f.Seek(ctx, off, hole)
		}
		if !g.isDeleted() {
			return 0, err
		}
	}
	switch size := int64(len(g.data)); {
	case off < 0 || off >= size:
		return 0, fsapi.Errorf(fsapi.NoDevice, "inode %d has no data at offset %d", g.openAttr.Ino, off)
	case hole:
		return size, nil
	}
	return off, nil
}

// CopyRange implements vfs.File.
func (g *cachedOpen) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	if g.isPointInTime() {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "only this machine is sure to have the opened content of inode %d", g.openAttr.Ino)
	}
	f, err := g.promote(ctx)
	if g.isDeleted() { // the kernel, like cp(1), then reads and writes
		return 0, fsapi.Errorf(fsapi.CrossDevice, "inode %d was deleted, and only this machine has its bytes", g.openAttr.Ino)
	}
	if err != nil {
		return 0, err
	}
	return f.CopyRange(ctx, off, dst, dstOff, n)
}

// GetLock implements vfs.File.
func (g *cachedOpen) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	f, err := g.promote(ctx)
	if err != nil {
		return vfs.Lock{}, err
	}
	return f.GetLock(ctx, l)
}

// SetLock implements vfs.File. Reads under a lock go to the server.
func (g *cachedOpen) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	f, err := g.promote(ctx)
	if err != nil {
		return err
	}
	g.stale.Store(true)
	return f.SetLock(ctx, l, wait)
}

// Close implements vfs.File.
func (g *cachedOpen) Close() error {
	if g.closed.Swap(true) {
		return g.errClosed()
	}
	g.fs.cachedOpens.remove(g)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.real == nil {
		return nil
	}
	return g.real.Close()
}
