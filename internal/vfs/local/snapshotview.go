package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An inode in a snapshot has the number fsapi.FirstSnapshotIno + snapshot ID * 2^41 + its original number. Package meta
// ensures that both fit.
const snapShift = fsapi.SnapshotShift

func snapIno(id fsapi.SnapshotID, ino fsapi.Ino) fsapi.Ino {
	return fsapi.FirstSnapshotIno | fsapi.Ino(id)<<snapShift | ino
}

func splitSnapIno(ino fsapi.Ino) (fsapi.SnapshotID, fsapi.Ino) {
	return fsapi.SnapshotID(ino &^ fsapi.FirstSnapshotIno >> snapShift), ino & meta.MaxSnapIno
}

func errSnapshotReadOnly(ino fsapi.Ino) error {
	id, origIno := splitSnapIno(ino)
	return fsapi.Errorf(fsapi.ReadOnly, "inode %d belongs to snapshot %d, which is read-only", origIno, id)
}

// snapshotView serves the read-only trees under .strake/snapshots. It bypasses the inode cache, checks permissions as
// they were in the snapshot, and returns fsapi.Stale once the snapshot is deleted. Open handles may still serve cached data.
type snapshotView struct{ fs *FS }

func (fs *FS) snapshotView() snapshotView { return snapshotView{fs} }

// withInode runs fn on an inode of a snapshot.
func (v snapshotView) withInode(ctx context.Context, ino fsapi.Ino, fn func(tx *meta.Tx, in *meta.Inode) error) error {
	if v.fs.closed.Load() {
		return v.fs.errClosed()
	}
	id, origIno := splitSnapIno(ino)
	err := v.fs.o.Meta.ViewAt(ctx, v.fs.vol, id, func(tx *meta.Tx) error {
		in, err := tx.Inode(origIno)
		if err != nil {
			return err
		}
		if in.Nlink == 0 {
			return errGone(origIno) // an orphan or in the trash when the snapshot was taken
		}
		return fn(tx, in)
	})
	if err != nil && fsapi.KindOf(err) == fsapi.NotExist {
		if _, lookupErr := v.fs.o.Meta.SnapshotByID(ctx, v.fs.vol, id); fsapi.KindOf(lookupErr) == fsapi.NotExist {
			return fsapi.Errorf(fsapi.Stale, "snapshot %d was deleted", id)
		} else if lookupErr != nil {
			return lookupErr
		}
	}
	return err
}

// snapshotAttr returns a with its inode number in the snapshot's tree.
func snapshotAttr(id fsapi.SnapshotID, a fsapi.Attr) fsapi.Attr {
	a.Ino = snapIno(id, a.Ino)
	return a
}

func (v snapshotView) getattr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, err error) {
	id, _ := splitSnapIno(ino)
	err = v.withInode(ctx, ino, func(_ *meta.Tx, in *meta.Inode) error {
		a = snapshotAttr(id, in.Attr)
		return nil
	})
	return a, err
}

// checkAccess checks the mode and ACL that the inode has in the snapshot, and refuses write access.
func (v snapshotView) checkAccess(tx *meta.Tx, c *fsapi.Cred, in *meta.Inode, want uint32) error {
	if want&mayWrite != 0 {
		return fsapi.Errorf(fsapi.ReadOnly, "inode %d belongs to a snapshot, which is read-only", in.Ino)
	}
	return permsOf(in).check(c, want, func() (*aclPair, error) { return readACLs(tx, in.Ino) })
}

func (v snapshotView) access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	return v.withInode(ctx, ino, func(tx *meta.Tx, in *meta.Inode) error { return v.checkAccess(tx, c, in, want) })
}

// lookup finds a name. ".." of a snapshot's root is the directory of snapshots.
func (v snapshotView) lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (a fsapi.Attr, err error) {
	id, origIno := splitSnapIno(dir)
	if origIno == fsapi.RootIno && name == ".." {
		return v.fs.virtual.getattr(ctx, snapshotsDirIno)
	}
	err = v.withInode(ctx, dir, func(tx *meta.Tx, d *meta.Inode) error {
		if d.Type != fsapi.TypeDirectory {
			return fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", origIno)
		}
		if err := v.checkAccess(tx, c, d, mayExec); err != nil {
			return err
		}
		in := d
		switch name {
		case ".":
		case "..":
			in, err = tx.Inode(d.Parent)
		default:
			if err := checkName(name); err != nil {
				return err
			}
			in, err = tx.Lookup(origIno, name)
		}
		if err == nil {
			a = snapshotAttr(id, in.Attr)
		}
		return err
	})
	return a, err
}

func (v snapshotView) readlink(ctx context.Context, ino fsapi.Ino) (target string, err error) {
	err = v.withInode(ctx, ino, func(_ *meta.Tx, in *meta.Inode) error {
		if in.Type != fsapi.TypeSymlink {
			return fsapi.Errorf(fsapi.Invalid, "inode %d is not a symlink", in.Ino)
		}
		target = in.Target
		return nil
	})
	return target, err
}

func (v snapshotView) parent(ctx context.Context, ino fsapi.Ino) (dir fsapi.Ino, name string, err error) {
	id, origIno := splitSnapIno(ino)
	if origIno == fsapi.RootIno {
		s, err := v.fs.o.Meta.SnapshotByID(ctx, v.fs.vol, id)
		return snapshotsDirIno, s.Name, err
	}
	err = v.withInode(ctx, ino, func(_ *meta.Tx, in *meta.Inode) error {
		dir, name = snapIno(id, in.Parent), in.Name
		return nil
	})
	return dir, name, err
}

func (v snapshotView) getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) (value []byte, err error) {
	err = v.withInode(ctx, ino, func(tx *meta.Tx, in *meta.Inode) error {
		if err := mayReadXattr(c, in.Ino, in.Type, name, func() error { return v.checkAccess(tx, c, in, mayRead) }); err != nil {
			return err
		}
		if name == vfs.PolicyXattr {
			if in.Flags&meta.HasPolicy == 0 {
				return errNoAttr(in.Ino, name)
			}
			own, err := tx.Policy(in.Ino)
			value = []byte(own.String())
			return err
		}
		value, err = tx.Xattr(in.Ino, name)
		return err
	})
	return value, err
}

func (v snapshotView) listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (names []string, err error) {
	err = v.withInode(ctx, ino, func(tx *meta.Tx, in *meta.Inode) error {
		if names, err = tx.Xattrs(in.Ino); err != nil {
			return err
		}
		names = visibleXattrs(c, names, in.Flags)
		return nil
	})
	return names, err
}

func (v snapshotView) open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	id, origIno := splitSnapIno(ino)
	f := &snapshotFile{fs: v.fs, id: id, origIno: origIno, flags: flags}
	if flags&vfs.OpenUncached != 0 {
		f.readBack = newReadBack(f.extentsAt)
	}
	err := v.withInode(ctx, ino, func(tx *meta.Tx, in *meta.Inode) error {
		f.attr = snapshotAttr(id, in.Attr)
		switch {
		case in.Type == fsapi.TypeDirectory:
			return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", origIno)
		case in.Type == fsapi.TypeSymlink:
			return fsapi.Errorf(fsapi.Loop, "inode %d is a symlink", origIno)
		case flags&(vfs.OpenWrite|vfs.OpenTrunc|vfs.OpenAppend) != 0:
			return errSnapshotReadOnly(ino)
		case in.Type != fsapi.TypeRegular:
			return fsapi.Errorf(fsapi.NoDevice, "inode %d is not a regular file", origIno)
		}
		var want uint32
		if flags&vfs.OpenRead != 0 {
			want |= mayRead
		}
		if flags&vfs.OpenExec != 0 {
			want |= mayExec
		}
		return v.checkAccess(tx, c, in, want)
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// snapshotFile is an open file of a snapshot.
type snapshotFile struct {
	gaveUpAt atomic.Int64 // see awaitRead

	fs      *FS
	id      fsapi.SnapshotID
	origIno fsapi.Ino
	flags   vfs.OpenFlags
	attr    fsapi.Attr
	closed  atomic.Bool

	readBack *blob.ReadBack // nil without vfs.OpenUncached

	mu      sync.Mutex
	extents extentCache
	nextOff int64 // the end of the last read, to detect sequential reading
}

var _ vfs.File = (*snapshotFile)(nil)

func (f *snapshotFile) Ino() fsapi.Ino { return f.attr.Ino }

func (f *snapshotFile) checkOpen(need vfs.OpenFlags) error {
	switch {
	case f.closed.Load():
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.origIno)
	case f.fs.closed.Load():
		return f.fs.errClosed()
	case need != 0 && f.flags&need == 0:
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for this", f.origIno)
	}
	return nil
}

func (f *snapshotFile) Attr(context.Context) (fsapi.Attr, error) { return f.attr, f.checkOpen(0) }

// ReadAt implements vfs.File.
func (f *snapshotFile) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.checkOpen(vfs.OpenRead | vfs.OpenExec); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	if off >= f.attr.Size {
		return 0, nil
	}
	p = p[:min(int64(len(p)), f.attr.Size-off)]
	ctx, _ = f.fs.classifyRead(f.readBack.Context(ctx), f.flags, f.attr.Size, off, off+int64(len(p)), f.extentsAt)
	f.mu.Lock()
	sequential := off == f.nextOff && off > 0
	f.nextOff = off + int64(len(p))
	f.mu.Unlock()
	for rest, at := p, off; len(rest) > 0; {
		exts, end, err := f.extentsAt(ctx, at, at+int64(len(rest)), sequential)
		if err != nil {
			return 0, err
		}
		part := rest[:min(end-at, int64(len(rest)))]
		if err := awaitRead(ctx, &f.fs.volume, &f.gaveUpAt, func(ctx context.Context) error { return f.readExtents(ctx, exts, part, at) }); err != nil {
			return 0, err
		}
		rest, at = rest[len(part):], at+int64(len(part))
	}
	f.fs.stats.readBytes.Add(int64(len(p)))
	return len(p), nil
}

// readExtents fills p from exts, which must be all extents of its range. It returns fsapi.Stale if the read failed
// because the snapshot was deleted.
func (f *snapshotFile) readExtents(ctx context.Context, exts []fsapi.Extent, p []byte, off int64) error {
	ctx = blob.ForReadOf(ctx, len(p))
	err := vfs.ReadExtents(prefetcherFor(ctx, &f.fs.volume), f.fs.vol, exts, p, off, func(e *fsapi.Extent, at int64, p []byte) error {
		return f.readExtent(ctx, e, at, p)
	})
	if err == nil {
		return nil
	}
	if _, lookupErr := f.fs.o.Meta.SnapshotByID(ctx, f.fs.vol, f.id); fsapi.KindOf(lookupErr) == fsapi.NotExist {
		return fsapi.Errorf(fsapi.Stale, "snapshot %d was deleted", f.id)
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, "read inode "+itoa(uint64(f.origIno))+" of a snapshot")
}

// readExtent reads from one extent. After an error it looks the extent up again, because it may have been re-encrypted.
func (f *snapshotFile) readExtent(ctx context.Context, e *fsapi.Extent, at int64, p []byte) error {
	err := f.fs.o.Blob.ReadExtent(ctx, f.fs.vol, e, at-e.Off, p)
	if err == nil || ctx.Err() != nil {
		return err
	}
	current, lookupErr := f.loadExtents(ctx, at, fsapi.MaxFileSize, 1)
	if lookupErr != nil || len(current) == 0 || current[0].Off != e.Off || sameStoredBytes(&current[0], e) {
		return err
	}
	f.mu.Lock()
	f.extents.clear()
	f.mu.Unlock()
	return f.fs.o.Blob.ReadExtent(ctx, f.fs.vol, &current[0], at-e.Off, p)
}

// extentsAt returns the extents from off on, and the offset, at most limit, up to which the list is complete.
func (f *snapshotFile) extentsAt(ctx context.Context, off, limit int64, sequential bool) ([]fsapi.Extent, int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w, q := f.extents.find(off, limit, sequential)
	if w == nil {
		exts, err := f.loadExtents(ctx, q.off, q.end, q.count)
		if err != nil {
			return nil, 0, err
		}
		w = q.window(exts)
		f.extents.add(w)
	}
	exts, end := w.between(off, limit)
	return exts, end, nil
}

func (f *snapshotFile) loadExtents(ctx context.Context, off, end int64, limit int) (exts []fsapi.Extent, err error) {
	err = f.fs.snapshotView().withInode(ctx, f.attr.Ino, func(tx *meta.Tx, _ *meta.Inode) error {
		exts, err = tx.Extents(f.origIno, off, end, limit)
		return err
	})
	return exts, err
}

// Seek implements vfs.File.
func (f *snapshotFile) Seek(ctx context.Context, off int64, hole bool) (at int64, err error) {
	if err := f.checkOpen(0); err != nil {
		return 0, err
	}
	size := f.attr.Size
	if off < 0 || off >= size {
		return 0, fsapi.Errorf(fsapi.NoDevice, "offset %d is not within the %d bytes of inode %d", off, size, f.origIno)
	}
	err = f.fs.snapshotView().withInode(ctx, f.attr.Ino, func(tx *meta.Tx, _ *meta.Inode) error {
		if hole {
			at, err = tx.NextHole(f.origIno, off, size)
			return err
		}
		at, err = tx.NextData(f.origIno, off, size)
		return err
	})
	if err == nil && !hole && at >= size {
		err = fsapi.Errorf(fsapi.NoDevice, "inode %d has no data from %d on", f.origIno, off)
	}
	return at, err
}

// CopyRange implements vfs.File: a file of a snapshot shares its chunks.
func (f *snapshotFile) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	if err := f.checkOpen(vfs.OpenRead); err != nil {
		return 0, err
	}
	d, ok := dst.(*file)
	if !ok || d.fs != f.fs {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "the files to copy between are of two volumes, or one cannot be written")
	}
	return d.cloneFrom(ctx, &cloneSource{snapshot: f.id, ino: f.origIno, size: f.attr.Size}, off, dstOff, n)
}

func (f *snapshotFile) WriteAt(context.Context, []byte, int64) (int, error) {
	return 0, errSnapshotReadOnly(f.attr.Ino)
}
func (f *snapshotFile) Truncate(context.Context, int64) error { return errSnapshotReadOnly(f.attr.Ino) }
func (f *snapshotFile) Allocate(context.Context, vfs.AllocMode, int64, int64) error {
	return errSnapshotReadOnly(f.attr.Ino)
}
func (f *snapshotFile) Flush(context.Context, vfs.LockOwner) error { return f.checkOpen(0) }
func (f *snapshotFile) Sync(context.Context, bool) error           { return f.checkOpen(0) }

// GetLock implements vfs.File. No lock conflicts, because only read locks are granted.
func (f *snapshotFile) GetLock(_ context.Context, l vfs.Lock) (vfs.Lock, error) {
	l.Type = vfs.LockNone
	return l, f.checkOpen(0)
}

// SetLock implements vfs.File: a lock to read is always granted.
func (f *snapshotFile) SetLock(_ context.Context, l vfs.Lock, _ bool) error {
	if err := vfs.CheckLockRange(&l); err != nil {
		return err
	}
	if l.Type == vfs.LockWrite {
		return errSnapshotReadOnly(f.attr.Ino)
	}
	return f.checkOpen(0)
}

func (f *snapshotFile) Close() error {
	if f.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.origIno)
	}
	return nil
}

func (v snapshotView) openDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d := &snapshotDir{view: v, ino: ino}
	err := v.withInode(ctx, ino, func(tx *meta.Tx, in *meta.Inode) error {
		if in.Type != fsapi.TypeDirectory {
			return fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", in.Ino)
		}
		return v.checkAccess(tx, c, in, mayRead)
	})
	if err != nil {
		return nil, err
	}
	return d, nil
}

// snapshotDir is an open directory of a snapshot.
type snapshotDir struct {
	view   snapshotView
	ino    fsapi.Ino
	closed atomic.Bool

	mu   sync.Mutex
	buf  []fsapi.Dirent // the page read last
	last dirPosition    // the entry returned last
}

var _ vfs.Dir = (*snapshotDir)(nil)

// Read implements vfs.Dir.
func (d *snapshotDir) Read(ctx context.Context, cookie uint64, _ bool, fn func(fsapi.Dirent) bool) error {
	if d.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of a directory is closed")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if cookie < cookieDotDot {
		if more, err := d.emitDots(ctx, cookie, fn); err != nil || !more {
			return err
		}
		cookie = cookieDotDot
	}
	for {
		rest, err := d.entriesAfter(ctx, cookie)
		if err != nil || len(rest) == 0 {
			return err
		}
		for _, e := range rest {
			cookie = e.Cookie
			if !fn(e) {
				return nil
			}
			d.last = dirPosition{d.ino, e.Cookie, e.Name}
		}
	}
}

// ReadNames implements vfs.Dir.
func (d *snapshotDir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return readNames(ctx, d, true, after, func(ino fsapi.Ino) ([]byte, error) {
		if xattr == "" {
			return nil, nil
		}
		return d.view.getxattr(ctx, fsapi.Root, ino, xattr)
	}, fn)
}

func (d *snapshotDir) emitDots(ctx context.Context, cookie uint64, fn func(fsapi.Dirent) bool) (more bool, err error) {
	for i, name := range []string{".", ".."} {
		at := uint64(i + 1)
		if cookie >= at {
			continue
		}
		a, err := d.view.lookup(ctx, fsapi.Root, d.ino, name)
		if err != nil {
			return false, err
		}
		if !fn(fsapi.Dirent{Name: name, Ino: a.Ino, Type: fsapi.TypeDirectory, Cookie: at, Attr: a}) {
			return false, nil
		}
	}
	return true, nil
}

// entriesAfter returns the buffered entries after cookie, or else the next page.
func (d *snapshotDir) entriesAfter(ctx context.Context, cookie uint64) ([]fsapi.Dirent, error) {
	i := slices.IndexFunc(d.buf, func(e fsapi.Dirent) bool { return e.Cookie == cookie })
	if i >= 0 && i+1 < len(d.buf) {
		return d.buf[i+1:], nil
	}
	id, origIno := splitSnapIno(d.ino)
	cachedName, known := "", false
	if i < 0 && cookie > cookieDotDot {
		cachedName, known = d.view.fs.names.cookies.lookupName(d.ino, cookie)
	}
	err := d.view.withInode(ctx, d.ino, func(tx *meta.Tx, _ *meta.Inode) (err error) {
		name := ""
		switch {
		case i >= 0:
			name = d.buf[i].Name
		case known:
			name = cachedName
		case cookie > cookieDotDot:
			if name, err = tx.NameAtCookie(origIno, cookie); err != nil {
				return err
			}
		}
		d.buf, err = tx.ReadDir(origIno, name, entriesPerPage)
		return err
	})
	if err != nil {
		return nil, err
	}
	d.buf = slices.DeleteFunc(d.buf, func(e fsapi.Dirent) bool { return origIno == fsapi.RootIno && e.Name == vfs.VirtualName })
	for i := range d.buf {
		e := &d.buf[i]
		e.Attr = snapshotAttr(id, e.Attr)
		e.Ino = e.Attr.Ino
	}
	return d.buf, nil
}

func (d *snapshotDir) Sync(context.Context) error { return nil }

func (d *snapshotDir) Close() error {
	if d.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of a directory is closed")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.view.fs.names.cookies.addPosition(d.last)
	return nil
}
