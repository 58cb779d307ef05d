package local

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// file is an open regular file. It holds its node.
type file struct {
	fs    *FS
	n     *node
	cred  fsapi.Cred
	flags vfs.OpenFlags

	through through

	ahead  readAhead
	inUse  atomic.Bool   // a read through it was no scan
	failed atomic.Uint64 // write-back errors of the node reported already, or older than the handle
	closed atomic.Bool

	flocked atomic.Bool // an flock may have been taken through it

	request bool        // it is not of a mount, so all its writes are one version
	kept    atomic.Bool // with request: the version before them has been kept
}

var _ vfs.File = (*file)(nil)

// open makes a handle of a node the caller holds. The caller has checked
// permissions. REQUIRES n.ns, shared.
func (fs *FS) openNode(c *fsapi.Cred, n *node, flags vfs.OpenFlags) *file {
	n.mu.Lock()
	defer n.mu.Unlock()
	return fs.openLocked(c, n, flags)
}

// openLocked is openNode. REQUIRES n.mu, too.
func (fs *FS) openLocked(c *fsapi.Cred, n *node, flags vfs.OpenFlags) *file {
	n.opens++
	if flags&vfs.OpenWrite != 0 {
		n.writers++
	}
	n.hold()
	f := &file{fs: fs, n: n, cred: *c, flags: flags}
	f.request = flags&vfs.OpenWrite != 0 && vfs.RoleOf(fs.ctx, c) != vfs.RoleMount
	f.cred.Call = fsapi.Call{Session: c.Call.Session} // what is done through the file are other calls
	f.countLocked(1)
	if n.fail != nil {
		f.failed.Store(n.fail.seq)
	}
	fs.stats.handles.Add(1)
	return f
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.pasts().open(ctx, c, ino, flags)
	}
	if ino >= fsapi.VirtualIno {
		return fs.virt.open(ctx, c, ino, flags)
	}
	n, err := fs.names.reach(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.release()
	if flags&vfs.OpenStable != 0 && flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a stable handle of inode %d cannot write", ino)
	}
	var f vfs.File
	err = fs.claims.around(ctx, c, func() (err error) {
		f, err = fs.openOnce(ctx, c, n, flags)
		return err
	})
	if err != nil {
		return nil, err
	}
	if plain, ok := f.(*file); ok {
		err = fs.truncateOnOpen(ctx, plain)
	}
	return f, err
}

// openOnce opens a file, unless a claim is in the way: *hindrance.
func (fs *FS) openOnce(ctx context.Context, c *fsapi.Cred, n *node, flags vfs.OpenFlags) (vfs.File, error) {
	if err := fs.mayOpen(ctx, c, n, flags); err != nil {
		return nil, err
	}
	n.ns.RLock()
	defer n.ns.RUnlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.gone {
		return nil, errGone(n.ino)
	}
	if err := fs.claims.checkLocked(c, n, use{access: accessOf(flags)}); err != nil && !repeats(ctx, c) {
		return nil, err
	}
	return fs.openLocked(c, n, flags).handle(), nil
}

// truncateOnOpen does what O_TRUNC asks; on an error the handle is closed.
func (fs *FS) truncateOnOpen(ctx context.Context, f *file) error {
	if f.flags&vfs.OpenTrunc == 0 {
		return nil
	}
	err := f.beforeWrite(ctx)
	if err == nil {
		err = fs.truncate(ctx, &f.cred, f.n, 0, true)
	}
	if err != nil {
		_ = f.Close()
	}
	return err
}

// mayOpen checks type and permissions for an open.
func (fs *FS) mayOpen(ctx context.Context, c *fsapi.Cred, n *node, flags vfs.OpenFlags) error {
	writes := flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0
	n.mu.RLock()
	typ, trashed, nameless := n.typ, n.in.Flags&meta.Trashed != 0 && n.opens == 0, n.in.Nlink == 0
	n.mu.RUnlock()
	switch {
	case typ == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", n.ino)
	case typ == fsapi.TypeSymlink:
		return fsapi.Errorf(fsapi.Loop, "inode %d is a symlink", n.ino)
	case typ != fsapi.TypeRegular:
		return fsapi.Errorf(fsapi.NoDevice, "inode %d is not a regular file", n.ino)
	case writes && fs.reclaimer.lingering.only(n), flags&vfs.OpenReplaced != 0 && nameless && !fs.reclaimer.lingering.has(n.ino):
		return errGone(n.ino)
	case trashed && writes:
		return fsapi.Errorf(fsapi.ReadOnly, "inode %d is in the trash: restore it first", n.ino)
	}
	var want uint32
	if flags&vfs.OpenRead != 0 {
		want |= mayRead
	}
	if writes {
		want |= mayWrite
	}
	if flags&vfs.OpenExec != 0 {
		want |= mayExec
	}
	if err := fs.permit(ctx, c, n, want); err != nil {
		return err
	}
	if writes {
		if err := cmp.Or(fs.mutable(ctx, n), mayChange(ctx, fs, c, n)); err != nil {
			return err
		}
	}
	if flags&vfs.OpenNoTime != 0 {
		return fs.mustOwn(c, n)
	}
	return nil
}

func (n *node) isGone() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.gone
}

func errGone(ino fsapi.Ino) error { return fsapi.Errorf(fsapi.Stale, "inode %d is gone", ino) }

// Ino implements vfs.File.
func (f *file) Ino() fsapi.Ino { return f.n.ino }

// Attr implements vfs.File.
func (f *file) Attr(context.Context) (fsapi.Attr, error) { return f.n.attr(), nil }

func (f *file) usable(need vfs.OpenFlags) error {
	switch {
	case f.closed.Load():
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.n.ino)
	case f.fs.closed.Load():
		return f.fs.errClosed()
	case need != 0 && f.flags&need == 0:
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for this", f.n.ino)
	}
	return nil
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.usable(vfs.OpenWrite); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	if len(p) == 0 {
		return 0, nil
	}
	if err := f.beforeWrite(ctx); err != nil {
		return 0, err
	}
	done := 0
	for done < len(p) {
		n, err := f.writePart(ctx, p[done:min(len(p), done+writeStep)], off+int64(done))
		if err == errForeign || err == errHeld { //nolint:errorlint // they are never wrapped
			if err == errHeld { //nolint:errorlint // as above
				err = f.fs.writeback.clearHeld(f.n)
			} else {
				err = f.fs.handOver(ctx, f.n, f.cred.Call.Session)
			}
			if err != nil {
				return done, err
			}
			continue
		}
		done += n
		if err != nil {
			return done, err
		}
	}
	f.fs.stats.written.Add(int64(done))
	if f.flags&(vfs.OpenSync|vfs.OpenDsync) != 0 {
		return done, f.Sync(ctx, f.flags&vfs.OpenSync == 0)
	}
	return done, nil
}

// writeStep bounds how much is admitted and copied at one time. An append must
// go in one step to be atomic, so it is as large as any door's write.
const writeStep = 16 << 20

func (f *file) writePart(ctx context.Context, p []byte, off int64) (int, error) {
	fs, n := f.fs, f.n
	if f.flags&vfs.OpenAppend == 0 && off > fsapi.MaxFileSize-int64(len(p)) {
		return 0, errTooBig(n.ino)
	}
	if err := fs.writeback.budget.admit(ctx, int64(len(p))); err != nil {
		return 0, err
	}
	err := fs.limits.admit(ctx, n, writeOffset(off, f.flags&vfs.OpenAppend != 0), int64(len(p)))
	fs.writeback.budget.entered(int64(len(p)))
	if err != nil {
		return 0, err
	}
	if err := fs.writeback.dropPriv(&f.cred, n); err != nil {
		return 0, err
	}
	unaffected := f.unaffectedBy(ctx, p, off)
	n.io.RLock()
	defer n.io.RUnlock()
	if err := fs.mutable(ctx, n); err != nil {
		return 0, err
	}
	n.mu.Lock()
	if n.foreignLocked(f.cred.Call.Session) {
		n.mu.Unlock()
		return 0, errForeign
	}
	at := int64(-1)
	if f.flags&vfs.OpenAppend != 0 {
		off, at = n.in.Size, n.in.Size
	}
	if n.heldBefore(off, off+int64(len(p))) {
		n.mu.Unlock()
		return 0, errHeld
	}
	if off > fsapi.MaxFileSize-int64(len(p)) {
		n.mu.Unlock()
		return 0, errTooBig(n.ino)
	}
	d := vfs.DataCallOf(ctx, &f.cred)
	before := n.in.ContentVersion()
	stream := fs.writeback.writeLocked(n, p, off, f.cred.Door, d.Now(fs.now()))
	n.spareReadersLocked(before, off, unaffected)
	if d != nil {
		d.Offset = off
	}
	n.landedLocked(&f.cred, d, at)
	n.mu.Unlock()
	if stream {
		fs.writeback.queue.pushStream(n)
	}
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: off, Len: int64(len(p)), Door: f.cred.Door})
	return len(p), nil
}

func errTooBig(ino fsapi.Ino) error {
	return fsapi.Errorf(fsapi.FileTooBig, "inode %d would grow past %d bytes", ino, int64(fsapi.MaxFileSize))
}

// writeLocked puts p, written at a time, into dirty blocks; it says whether n should be streamed
// now. REQUIRES n.mu.
func (fs *writeback) writeLocked(n *node, p []byte, off int64, door string, now time.Time) (stream bool) {
	if n.data == nil {
		n.data = newDirty()
	}
	n.data.write(&fs.pages, p, off)
	fs.wroteLocked(n, off+int64(len(p)), door, now)
	if n.stream || n.data.bytes < streamMin {
		return false
	}
	n.stream = true
	return true
}

// Truncate implements vfs.File.
func (f *file) Truncate(ctx context.Context, size int64) error {
	if err := f.usable(vfs.OpenWrite); err != nil {
		return err
	}
	if err := f.beforeWrite(ctx); err != nil {
		return err
	}
	return f.fs.truncate(ctx, &f.cred, f.n, size, true)
}

// truncate sets a file's size. Nothing is stored yet: readers see stored
// extents only below the cut. touch sets the times even where the size stays,
// as Linux does for ftruncate(2) and O_TRUNC but not for truncate(2).
func (fs *FS) truncate(ctx context.Context, c *fsapi.Cred, n *node, size int64, touch bool) error {
	for {
		err := fs.truncateOnce(ctx, c, n, size, touch)
		if err != errForeign { //nolint:errorlint // it is never wrapped
			return err
		}
		if err := fs.handOver(ctx, n, c.Call.Session); err != nil {
			return err
		}
	}
}

// truncateOnce is truncate where nobody else has data to be settled: errForeign.
func (fs *FS) truncateOnce(ctx context.Context, c *fsapi.Cred, n *node, size int64, touch bool) error {
	if size < 0 {
		return fsapi.Errorf(fsapi.Invalid, "size %d is negative", size)
	}
	if size > fsapi.MaxFileSize {
		return fsapi.Errorf(fsapi.FileTooBig, "size %d is over %d", size, int64(fsapi.MaxFileSize))
	}
	if err := fs.writeback.dropPriv(c, n); err != nil {
		return err
	}
	n.io.RLock()
	defer n.io.RUnlock()
	if err := fs.mutable(ctx, n); err != nil {
		return err
	}
	n.mu.Lock()
	if n.foreignLocked(c.Call.Session) {
		n.mu.Unlock()
		return errForeign
	}
	if !touch && n.deniedLocked(c, vfs.OpenWrite) != nil && !repeats(ctx, c) { // since Setattr looked
		n.mu.Unlock()
		return vfs.ErrShareDenied
	}
	d := vfs.DataCallOf(ctx, c)
	n.landedLocked(c, d, -1)
	old := n.in.Size
	if old == size && !touch {
		n.mu.Unlock()
		return nil
	}
	n.cutHeldLocked(size)
	if size < old || n.ssize > size || n.in.Used > 0 && size == 0 {
		if n.data == nil {
			n.data = newDirty()
		}
		n.data.truncate(&fs.writeback.pages, size)
		if n.ssize == 0 && n.in.Used == 0 && len(n.flights) == 0 {
			n.data.cut = noCut // nothing is stored
		}
	}
	now := d.Now(fs.now())
	n.in.Modified(now)
	n.in.Size, n.in.Ctime, n.door = size, latest(n.in.Ctime, now), c.Door
	n.pend |= fSize | fMtime | fCtime
	n.moveLocked()
	fs.writeback.queue.pushLocked(n, now)
	n.mu.Unlock()
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: min(old, size), Len: -1, Door: c.Door})
	return nil
}

// Flush implements vfs.File.
func (f *file) Flush(_ context.Context, owner vfs.LockOwner) error {
	if err := f.usable(0); err != nil {
		return err
	}
	f.fs.locks.drop(f.n, owner, false)
	return f.report()
}

// report returns a write-back error that this handle has not reported yet.
func (f *file) report() error {
	f.n.mu.RLock()
	fail := f.n.fail
	var seq uint64
	var err error
	if fail != nil {
		seq, err = fail.seq, fail.err
	}
	f.n.mu.RUnlock()
	if fail == nil || f.failed.Swap(seq) == seq {
		return nil
	}
	return err
}

// Sync implements vfs.File.
func (f *file) Sync(ctx context.Context, _ bool) error {
	if err := f.usable(0); err != nil {
		return err
	}
	if f.fs.o.ReadOnly {
		return nil
	}
	start := time.Now()
	err := f.fs.writeback.syncNode(ctx, f.n)
	f.fs.stats.syncs.Add(1)
	f.fs.stats.syncNanos.Add(int64(time.Since(start)))
	if late := f.report(); err == nil {
		err = late
	}
	return err
}

// syncNode makes everything of n durable, as its class says (D2).
func (fs *writeback) syncNode(ctx context.Context, n *node) error {
	class, err := fs.inherited.effective(ctx, n)
	if err != nil {
		return err
	}
	if class.Ack == policy.AckAsync {
		return nil
	}
	if err := fs.syncHere(ctx, n); err != nil || class.Ack != policy.AckRemote {
		return err
	}
	return fs.syncRemote(ctx, class.Copies)
}

// syncHere makes everything of n durable on this machine.
func (fs *writeback) syncHere(ctx context.Context, n *node) error {
	if !fs.crossesNetwork(n) {
		if done, err := fs.syncTogether(ctx, n); done {
			return err
		}
	}
	if err := fs.flushNode(n); err != nil {
		return err
	}
	return fs.o.Meta.Sync(ctx)
}

// syncRemote waits until what is durable here is in a bucket too.
func (fs *writeback) syncRemote(ctx context.Context, copies []policy.Copy) error {
	if fs.o.Remote == nil {
		return fsapi.Errorf(fsapi.NotSupported, "the acknowledgement class remote needs a bucket to wait for, and there is none")
	}
	return fs.o.Remote(ctx, copies)
}

// Close implements vfs.File.
func (f *file) Close() error {
	if f.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.n.ino)
	}
	if f.flocked.Load() {
		f.fs.locks.dropVia(f)
	}
	f.fs.stats.handles.Add(-1)
	f.n.mu.Lock()
	if f.flags&vfs.OpenWrite != 0 {
		f.n.writers--
	}
	f.countLocked(-1)
	f.fs.closeLocked(f.n)
	f.n.mu.Unlock()
	f.n.release()
	return nil
}

// closeNode gives up a handle; the last one of what has no name and is not in
// the trash ends it.
func (fs *FS) closeNode(n *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fs.closeLocked(n)
}

// closeLocked is closeNode. REQUIRES n.mu.
func (fs *FS) closeLocked(n *node) {
	n.opens--
	if n.opens > 0 {
		return
	}
	n.extents.shrink()
	if n.gone || n.in.Nlink > 0 || n.in.Flags&meta.Trashed != 0 {
		return
	}
	orphan := n.in.Flags&meta.Orphan != 0
	fs.writeback.endLocked(n)
	if orphan && !fs.o.ReadOnly {
		fs.reclaimer.orphans.add(&fs.reclaimer, n.ino)
	}
}

// endLocked makes n an inode that is no longer stored. REQUIRES n.mu.
func (fs *writeback) endLocked(n *node) {
	n.gone = true
	n.in.Nlink = 0
	fs.discardLocked(n)
	fs.names.nodes.forget(n)
}
