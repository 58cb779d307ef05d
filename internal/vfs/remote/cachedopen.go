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
//
// Under the directory lease it may also be opened without the content, which many programs never read: see openLeased.
type cachedOpen struct {
	fs           *FS
	cred         *fsapi.Cred
	flags        vfs.OpenFlags
	openAttr     fsapi.Attr
	opener       uint32      // see file.opener
	data         []byte      // the whole content, or nil; immutable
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

func (co *cachedOpens) add(g *cachedOpen) {
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.all == nil {
		co.all = map[fsapi.Ino][]*cachedOpen{}
	}
	co.all[g.openAttr.Ino] = append(co.all[g.openAttr.Ino], g)
}

func (co *cachedOpens) remove(g *cachedOpen) {
	co.mu.Lock()
	defer co.mu.Unlock()
	ino := g.openAttr.Ino
	if co.all[ino] = slices.DeleteFunc(co.all[ino], func(o *cachedOpen) bool { return o == g }); len(co.all[ino]) == 0 {
		delete(co.all, ino)
	}
}

func (co *cachedOpens) has(ino fsapi.Ino) bool {
	co.mu.Lock()
	defer co.mu.Unlock()
	return len(co.all[ino]) > 0
}

// markStale marks the handles of an inode, or of everyInode, as stale and returns them.
func (co *cachedOpens) markStale(ino fsapi.Ino) (list []*cachedOpen) {
	co.mu.Lock()
	defer co.mu.Unlock()
	if ino != everyInode {
		list = slices.Clone(co.all[ino])
	} else {
		for _, l := range co.all {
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

// mayOpenLocally reports whether an open needs no check at the server.
func mayOpenLocally(fs *FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) bool {
	return flags&^(vfs.OpenNoAtime|vfs.OpenStable) == vfs.OpenRead && skipsPermissionCheck(c) && ino < fsapi.FirstVirtualIno && c.Client == 0 && !fs.nfsClients.excludeReaders(ino)
}

// openLeased opens a file of the directory lease for reading without a call, or returns nil. rsync opens each file only to
// set its mode. No other client can remove the file, since the handle is promoted before the lease is released.
func (d *dirLease) openLeased(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) *cachedOpen {
	fs := d.fs
	if flags&vfs.OpenStable != 0 || !mayOpenLocally(fs, c, ino, flags) || !d.underLease(ctx, func() bool { return d.predictLocked(ino) != nil }) {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.predictLocked(ino)
	if n == nil || !isSmall(&n.attr) {
		return nil
	}
	g := &cachedOpen{fs: fs, cred: c, flags: flags, openAttr: n.attr, opener: vfs.CallerOf(ctx).Pid, opening: make(chan struct{}, 1)}
	g.stale.Store(true)
	fs.cachedOpens.add(g)
	return g
}

// withoutData returns the handles of openLeased.
func (co *cachedOpens) withoutData() (list []*cachedOpen) {
	co.mu.Lock()
	defer co.mu.Unlock()
	for _, handles := range co.all {
		for _, g := range handles {
			if g.data == nil {
				list = append(list, g)
			}
		}
	}
	return list
}

// openCached opens a small file from the cache, fetching its content if needed. It returns nil, nil if the file needs
// an ordinary open.
func openCached(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (*cachedOpen, error) {
	if !mayOpenLocally(fs, c, ino, flags) {
		return nil, nil
	}
	if isMount(c) && fs.has(message.FeatureListings) {
		fs.prefetcher.onOpen(c, ino)
		fs.prefetcher.await(ctx, ino)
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
	if !found || !isSmall(&a) {
		return nil, nil
	}
	if data == nil {
		var err error
		if a, data, err = fs.readSmall(ctx, &message.ReadSmall{Cred: *c, Ino: ino, Flags: flags &^ vfs.OpenStable, MaxSize: uint32(a.Size)}); data == nil {
			return nil, err
		}
	}
	g := &cachedOpen{fs: fs, cred: c, flags: flags, openAttr: a, opener: vfs.CallerOf(ctx).Pid, data: data, opening: make(chan struct{}, 1)}
	fs.cachedOpens.add(g)
	if fs.nfsClients.excludeReaders(ino) { // again after add: this or claim.checkLocalOpens sees the other
		return nil, g.Close()
	}
	if !fs.cache.hasData(ino, data) { // it changed before g was registered
		g.stale.Store(true)
	}
	return g, nil
}

func isSmall(a *fsapi.Attr) bool { return a.Type == fsapi.TypeRegular && a.Size <= smallFileBytes }

// readSmall fetches the content of a file into the cache. data is nil if the file has grown, or is being changed.
func (fs *FS) readSmall(ctx context.Context, q *message.ReadSmall) (a fsapi.Attr, data []byte, err error) {
	startSeq, wantLease := fs.cache.beginFill(q.Ino)
	if !wantLease {
		return a, nil, nil
	}
	var m message.SmallFile
	buf := make([]byte, q.MaxSize+1)
	n, err := fs.callInto(ctx, message.OpReadSmall, q, &m, buf)
	if err != nil || !m.HasData {
		return a, nil, err
	}
	fs.cache.fill(startSeq, q.Ino, func(entry *cacheEntry) {
		a, data = m.Attr, buf[:n]
		entry.attr, entry.attrStale, entry.data, entry.version = a, false, data, a.ContentVersion()
	})
	return a, data, nil
}

// hasData reports whether data is still the cached content of a file.
func (c *cache) hasData(ino fsapi.Ino, data []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.entries[ino]
	return entry != nil && entry.data != nil && len(entry.data) == len(data) && (len(data) == 0 || &entry.data[0] == &data[0])
}

// promote opens the file at the server, once.
func (o *cachedOpen) promote(ctx context.Context) (vfs.File, error) {
	select {
	case o.opening <- struct{}{}:
		defer func() { <-o.opening }()
	case <-o.fs.Presence.awayFor(ctx):
		return nil, vfs.ErrAway
	case <-ctx.Done():
		return nil, contextError(ctx)
	}
	if f, err := o.promoted(); f != nil || err != nil {
		return f, err
	}
	if err := o.fs.dirLease.flushInode(ctx, o.openAttr.Ino); err != nil {
		return nil, err
	}
	f, _, err := o.fs.openAtServer(ctx, o.cred, o.openAttr.Ino, o.flags&^vfs.OpenStable, firstRead{})
	o.mu.Lock()
	defer o.mu.Unlock()
	switch kind := fsapi.KindOf(err); {
	case err == nil && o.closed.Load():
		return nil, errors.Join(o.errClosed(), f.Close())
	case err == nil:
		f.(*file).opener.Store(o.opener)
		o.real = f
		o.stale.Store(true) // it gets no more invalidations
		o.fs.cachedOpens.remove(o)
	case kind == fsapi.Stale || kind == fsapi.NotExist || kind == fsapi.ReadOnly:
		o.deletedErr = err
	}
	return o.real, err
}

func (o *cachedOpen) errClosed() error {
	return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", o.openAttr.Ino)
}

// isPointInTime reports whether the handle has vfs.OpenStable, and so keeps serving its original content.
func (o *cachedOpen) isPointInTime() bool { return o.flags&vfs.OpenStable != 0 }

// isCurrent reports whether o.data is still the file's content, under a valid lease.
func (o *cachedOpen) isCurrent(ctx context.Context) bool {
	return !o.stale.Load() && o.fs.cache.underLease(ctx, func() bool { return true }) && !o.stale.Load()
}

// Ino implements vfs.File, as do the methods below.
func (o *cachedOpen) Ino() fsapi.Ino { return o.openAttr.Ino }

// OpenAttr returns the attributes at the time of the open.
func (o *cachedOpen) OpenAttr() fsapi.Attr { return o.openAttr }

// ReadAt implements vfs.File.
func (o *cachedOpen) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if o.closed.Load() {
		return 0, o.errClosed()
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	if f, _ := o.promoted(); o.data == nil && f == nil && o.fs.dirLease.flushInode(ctx, o.openAttr.Ino) == nil {
		if g, _ := openCached(ctx, o.fs, o.cred, o.openAttr.Ino, o.flags); g != nil { // else promote reports the error
			defer g.Close() //nolint:errcheck // it is open
			return g.ReadAt(ctx, p, off)
		}
	}
	if !o.isPointInTime() && !o.isCurrent(ctx) {
		f, err := o.promote(ctx)
		if err == nil {
			return f.ReadAt(ctx, p, off)
		}
		if !o.isDeleted() {
			return 0, err
		}
	}
	if o.flags&vfs.OpenNoAtime == 0 && !atimeIsCurrent(&o.openAttr, o.fs.o.Clock.Now()) && !o.readReported.Swap(true) {
		o.fs.notify(message.NoticeRead, &message.Inode{Ino: o.openAttr.Ino})
		o.fs.cache.invalidate(ctx, o.openAttr.Ino, afterRead)
	}
	return copy(p, o.data[min(off, int64(len(o.data))):]), nil
}

// isDeleted reports whether the file was deleted, and o.data is its final content.
func (o *cachedOpen) isDeleted() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.deletedErr != nil && o.data != nil
}

// Attr implements vfs.File.
func (o *cachedOpen) Attr(ctx context.Context) (fsapi.Attr, error) {
	if o.isPointInTime() {
		return o.openAttr, nil
	}
	if a, ok := o.fs.dirLease.attr(ctx, o.openAttr.Ino); ok && !o.closed.Load() {
		return a, nil
	}
	if err := o.fs.dirLease.flushInode(ctx, o.openAttr.Ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := o.fs.cache.attr(ctx, o.openAttr.Ino); ok && !o.closed.Load() {
		return a, nil
	}
	f, err := o.promote(ctx)
	if err == nil {
		return f.Attr(ctx)
	}
	if !o.isDeleted() {
		return fsapi.Attr{}, err
	}
	a := o.openAttr
	a.Nlink, a.Change = 0, math.MaxUint64 // it was renamed before, say, and changes no more
	return a, nil
}

// WriteAt implements vfs.File.
func (o *cachedOpen) WriteAt(context.Context, []byte, int64) (int, error) { return 0, o.errReadOnly() }

func (o *cachedOpen) errReadOnly() error {
	return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for writing", o.openAttr.Ino)
}

// Truncate implements vfs.File.
func (o *cachedOpen) Truncate(context.Context, int64) error { return o.errReadOnly() }

// Allocate implements vfs.File.
func (o *cachedOpen) Allocate(context.Context, vfs.AllocMode, int64, int64) error {
	return o.errReadOnly()
}

// promoted returns the real handle or nil, and an error if there can never be one.
func (o *cachedOpen) promoted() (vfs.File, error) {
	if o.closed.Load() {
		return nil, o.errClosed()
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.real, o.deletedErr
}

// Flush implements vfs.File. It needs the server only if owner has POSIX locks, perhaps through another handle.
// Otherwise it must not block: execve(2) closes files, too.
func (o *cachedOpen) Flush(ctx context.Context, owner vfs.LockOwner) error {
	f, err := o.promoted()
	if f == nil && err == nil && o.fs.hasPOSIXLocks(o.openAttr.Ino, owner) {
		f, err = o.promote(ctx)
	}
	if o.isDeleted() {
		return nil
	}
	if f == nil || err != nil {
		return err
	}
	return f.Flush(ctx, owner)
}

// Sync implements vfs.File. It covers other clients' writes, too.
func (o *cachedOpen) Sync(ctx context.Context, dataOnly bool) error {
	f, err := o.promote(ctx)
	if o.isDeleted() {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Sync(ctx, dataOnly)
}

// Seek implements vfs.File.
func (o *cachedOpen) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if !o.isPointInTime() { // else holes count as data, as lseek(2) allows
		f, err := o.promote(ctx)
		if err == nil {
			return f.Seek(ctx, off, hole)
		}
		if !o.isDeleted() {
			return 0, err
		}
	}
	switch size := int64(len(o.data)); {
	case off < 0 || off >= size:
		return 0, fsapi.Errorf(fsapi.NoDevice, "inode %d has no data at offset %d", o.openAttr.Ino, off)
	case hole:
		return size, nil
	}
	return off, nil
}

// CopyRange implements vfs.File.
func (o *cachedOpen) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	if o.isPointInTime() {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "only this machine is sure to have the opened content of inode %d", o.openAttr.Ino)
	}
	f, err := o.promote(ctx)
	if o.isDeleted() { // the kernel, like cp(1), then reads and writes
		return 0, fsapi.Errorf(fsapi.CrossDevice, "inode %d was deleted, and only this machine has its bytes", o.openAttr.Ino)
	}
	if err != nil {
		return 0, err
	}
	return f.CopyRange(ctx, off, dst, dstOff, n)
}

// GetLock implements vfs.File.
func (o *cachedOpen) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	f, err := o.promote(ctx)
	if err != nil {
		return vfs.Lock{}, err
	}
	return f.GetLock(ctx, l)
}

// SetLock implements vfs.File. Reads under a lock go to the server.
func (o *cachedOpen) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	f, err := o.promote(ctx)
	if err != nil {
		return err
	}
	o.stale.Store(true)
	return f.SetLock(ctx, l, wait)
}

// Close implements vfs.File.
func (o *cachedOpen) Close() error {
	if o.closed.Swap(true) {
		return o.errClosed()
	}
	o.fs.cachedOpens.remove(o)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.real == nil {
		return nil
	}
	return o.real.Close()
}
