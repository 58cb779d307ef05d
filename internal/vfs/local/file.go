package local

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// file is a handle of a regular file, and pins its node (the cached inode). Writes and truncations are buffered in
// memory. Sync makes them as durable as the ack policy requires (D2), and each handle reports a write-back error once
// (fsync hides no loss, D6).
//
// Before a change, the handle saves the file's S3 version (versionwrite.go), and syncs the writes of any other session
// (sessions.go).
type file struct {
	fs    *FS
	n     *node
	cred  fsapi.Cred
	flags vfs.OpenFlags

	readBack *blob.ReadBack // nil without vfs.OpenUncached

	ahead      readAhead
	accessed   atomic.Bool   // it has served a read that counts for tiering (see scan.go)
	seenErrSeq atomic.Uint64 // write-back errors up to this number were reported, or predate the handle
	seenLoss   *lostWrites   // the last that it has reported; guarded by n.mu
	closed     atomic.Bool
	gaveUpAt   atomic.Int64 // when a read last stopped waiting for storage, in nanoseconds since 1970

	// safeChange is the change counter at the open or the last successful Flush. A close does not wait for changes up to it.
	safeChange atomic.Uint64

	flocked atomic.Bool // an flock may have been taken through it

	version versionGuard
}

var _ vfs.File = (*file)(nil)

// openNode returns a handle of n. The caller has pinned n and checked permissions. REQUIRES n.ns, shared.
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
		n.midSave.Store(false)
	}
	n.pin()
	f := &file{fs: fs, n: n, cred: *c, flags: flags}
	f.cred.Call = fsapi.Call{Session: c.Call.Session} // operations on the handle have their own call numbers
	if flags&vfs.OpenUncached != 0 {
		f.readBack = newReadBack(f.extentsAt)
	}
	f.countOpenLocked(1)
	f.safeChange.Store(n.in.Change)
	if n.flushErr != nil {
		f.seenErrSeq.Store(n.flushErr.seq)
	}
	fs.stats.handles.Add(1)
	return f
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().open(ctx, c, ino, flags)
	}
	if ino >= fsapi.FirstVirtualIno {
		return fs.virtual.open(ctx, c, ino, flags)
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	if flags&vfs.OpenStable != 0 && flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a stable handle of inode %d cannot write", ino)
	}
	var f vfs.File
	err = fs.claims.retryAfterRecall(ctx, c, func() (err error) {
		f, err = fs.tryOpen(ctx, c, n, flags)
		return err
	})
	if err != nil {
		return nil, err
	}
	if plain, ok := f.(*file); ok {
		err = fs.truncateOnOpen(ctx, plain, c.Call.Write)
	}
	return f, err
}

// tryOpen opens a file, or returns a *claimConflict.
func (fs *FS) tryOpen(ctx context.Context, c *fsapi.Cred, n *node, flags vfs.OpenFlags) (vfs.File, error) {
	if err := fs.checkOpen(ctx, c, n, flags); err != nil {
		return nil, err
	}
	n.ns.RLock()
	defer n.ns.RUnlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.gone {
		return nil, errGone(n.ino)
	}
	if err := fs.claims.checkLocked(c, n, fileUse{access: shareAccess(flags)}); err != nil && !c.Call.Write.IsReplay() {
		return nil, err
	}
	return fs.openLocked(c, n, flags).wrapIfStable(), nil
}

// truncateOnOpen does what O_TRUNC asks; on an error the handle is closed.
func (fs *FS) truncateOnOpen(ctx context.Context, f *file, d fsapi.WriteSeq) error {
	if f.flags&vfs.OpenTrunc == 0 {
		return nil
	}
	err := fs.truncate(ctx, f.credFor(d), f.n, &f.version, 0, true)
	if err != nil {
		_ = f.Close()
		return err
	}
	// A shell closes a descriptor between the open and the first write. That must not make the empty file durable.
	f.safeChange.Store(f.n.attr().Change)
	return nil
}

// checkOpen checks type and permissions for an open. A file that a rename has just replaced can still be opened, but
// only for reading (see linger.go).
func (fs *FS) checkOpen(ctx context.Context, c *fsapi.Cred, n *node, flags vfs.OpenFlags) error {
	writes := flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0
	n.mu.RLock()
	typ, trashed, unlinked := n.typ, n.in.Flags&meta.Trashed != 0 && n.opens == 0, n.in.Nlink == 0
	n.mu.RUnlock()
	switch {
	case typ == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", n.ino)
	case typ == fsapi.TypeSymlink:
		return fsapi.Errorf(fsapi.Loop, "inode %d is a symlink", n.ino)
	case typ != fsapi.TypeRegular:
		return fsapi.Errorf(fsapi.NoDevice, "inode %d is not a regular file", n.ino)
	case writes && fs.reclaimer.lingering.isLastReference(n), flags&vfs.OpenReplaced != 0 && unlinked && !fs.reclaimer.lingering.has(n.ino):
		return errGone(n.ino)
	case trashed && writes && flags&vfs.OpenReclaim == 0:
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
	if err := fs.checkAccess(ctx, c, n, want); err != nil {
		return err
	}
	if writes {
		change := diskWrite
		if flags&vfs.OpenTrunc != 0 {
			change = diskReplace
		}
		if err := fs.checkContentChange(ctx, c, n, change); err != nil {
			return err
		}
		if err := checkNotHistory(ctx, fs, c, n); err != nil {
			return err
		}
	}
	if flags&vfs.OpenNoAtime != 0 {
		return fs.checkOwner(c, n)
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
func (f *file) Attr(context.Context) (fsapi.Attr, error) {
	f.fs.dirty.awaitPublished(f.n)
	return f.n.attr(), nil
}

func (f *file) checkUsable(need vfs.OpenFlags) error {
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

// Mutate implements vfs.SessionFile.
func (f *file) Mutate(ctx context.Context, m *vfs.Mutation) (n int, off int64, err error) {
	switch m.Kind {
	case vfs.MutateWrite:
		return f.writeAs(ctx, f.credFor(m.Call.Write), m.Data, m.Off)
	case vfs.MutateTruncate:
		return 0, 0, f.truncateAs(ctx, f.credFor(m.Call.Write), m.Off)
	}
	return 0, m.Off, f.allocate(ctx, fsapi.Call{Session: f.cred.Call.Session, Slot: m.Call.Slot, Seq: m.Call.Seq}, m.Mode, m.Off, m.N)
}

// credFor returns the opener's credentials with the sequence number of one write of a session, for replay detection.
func (f *file) credFor(d fsapi.WriteSeq) *fsapi.Cred {
	c := f.cred
	c.Call.Write = d
	return &c
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	n, _, err := f.writeAs(ctx, &f.cred, p, off)
	return n, err
}

// writeAs writes p, and returns the offset at which it began: for an append, the end of the file.
func (f *file) writeAs(ctx context.Context, c *fsapi.Cred, p []byte, off int64) (done int, start int64, _ error) {
	if err := f.checkUsable(vfs.OpenWrite); err != nil {
		return 0, 0, err
	}
	if off < 0 {
		return 0, 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	if len(p) == 0 {
		return 0, 0, nil
	}
	for done < len(p) {
		var n int
		var at int64
		err := f.fs.retryWrite(ctx, c, f.n, &f.version, func(ctx context.Context) (err error) {
			n, at, err = f.writePart(ctx, c, p[done:min(len(p), done+maxAtomicWrite)], off+int64(done))
			return err
		})
		if done == 0 {
			start = at
		}
		done += n
		if err != nil {
			return done, start, err
		}
	}
	f.fs.stats.writtenBytes.Add(int64(done))
	if f.flags&(vfs.OpenSync|vfs.OpenDsync) != 0 {
		return done, start, f.Sync(ctx, f.flags&vfs.OpenSync == 0)
	}
	return done, start, nil
}

// retryWrite calls try, which changes the content of n under n.io. If try reports a precondition that it cannot meet
// under that lock, retryWrite meets it and calls try again. The caller must hold no lock of a node.
func (fs *FS) retryWrite(ctx context.Context, c *fsapi.Cred, n *node, g *versionGuard, try func(context.Context) error) (err error) {
	for err == nil {
		switch err = fs.awaitStorage(ctx, writeCall, try); {
		case errors.Is(err, errUnsavedVersion):
			err = g.preserve(ctx, fs, c, n, errors.Is(err, errEmptiesVersion))
		case errors.Is(err, errOtherSession):
			err = fs.syncOtherSession(ctx, n, c.Call.Session)
		case errors.Is(err, errStaged):
			err = fs.awaitStorage(ctx, writeCall, func(context.Context) error { return fs.writeback.drainStaged(n) })
		default:
			return err
		}
	}
	return err
}

// maxAtomicWrite is how many bytes are admitted and copied in one step. An append is atomic only within a step, so this
// covers the largest write of any door.
const maxAtomicWrite = 16 << 20

func (f *file) writePart(ctx context.Context, c *fsapi.Cred, p []byte, off int64) (int, int64, error) {
	fs, n := f.fs, f.n
	if f.flags&vfs.OpenAppend == 0 && off > fsapi.MaxFileSize-int64(len(p)) {
		return 0, 0, errTooBig(n.ino)
	}
	writer := func() writerState {
		pol, _ := fs.inherited.policyOf(ctx, n) // admitWrite reports an error
		notePolicy(ctx, pol)
		return writerStateOf(&fs.writeback, n)
	}
	if err := fs.writeback.budget.admit(ctx, int64(len(p)), writer); err != nil {
		return 0, 0, err
	}
	err := fs.admission.admitWrite(ctx, n, writeOffset(off, f.flags&vfs.OpenAppend != 0), int64(len(p)))
	fs.writeback.budget.endAdmission(int64(len(p)))
	if err != nil {
		return 0, 0, err
	}
	unaffected := f.stableReadersUnaffectedBy(ctx, p, off)
	n.io.RLock()
	defer n.io.RUnlock()
	if err := f.version.check(ctx, fs, c, n); err != nil {
		return 0, 0, err
	}
	if err := fs.checkContentChange(ctx, c, n, diskWrite); err != nil {
		return 0, 0, err
	}
	if err := fs.writeback.dropPrivilegesBeforeWrite(c, n); err != nil {
		return 0, 0, err
	}
	n.mu.Lock()
	if n.ownedByOtherLocked(c.Call.Session) {
		n.mu.Unlock()
		return 0, 0, errOtherSession
	}
	appendOff := int64(-1)
	if f.flags&vfs.OpenAppend != 0 {
		off, appendOff = n.in.Size, n.in.Size
	}
	if n.mustDrainStaged(off, off+int64(len(p))) {
		n.mu.Unlock()
		return 0, 0, errStaged
	}
	if off > fsapi.MaxFileSize-int64(len(p)) {
		n.mu.Unlock()
		return 0, 0, errTooBig(n.ino)
	}
	before, scattered := n.in.ContentVersion(), isScatteredWriteLocked(n, off, off+int64(len(p)))
	stream := fs.writeback.writeLocked(n, p, off, vfs.WriteEnd(ctx), c.Door.Name, c.Call.Write.Timestamp(fs.now()))
	if appendOff < 0 { // an append replaces nothing
		fs.writeback.supersedeLossLocked(n, off, off+int64(len(p)))
	}
	n.revalidateStableReadersLocked(before, off, unaffected)
	n.recordAppliedLocked(c, appendOff)
	n.mu.Unlock()
	if stream {
		fs.writeback.queue.pushStream(n)
	}
	if scattered {
		fs.writeback.encodeAhead(ctx, n, p, off)
	}
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: off, Len: int64(len(p)), Door: c.Door.Name})
	return len(p), off, nil
}

func errTooBig(ino fsapi.Ino) error {
	return fsapi.Errorf(fsapi.FileTooBig, "inode %d would grow past %d bytes", ino, int64(fsapi.MaxFileSize))
}

// writeLocked buffers p, and reports whether the caller must queue n for streaming write-back. end is the hint of
// vfs.WriteEnd. REQUIRES n.mu.
func (wb *writeback) writeLocked(n *node, p []byte, off, end int64, door string, now time.Time) (stream bool) {
	if n.data == nil {
		n.data = newDirtyData()
	}
	n.data.write(&wb.pages, p, off, end)
	n.writtenBytes += int64(len(p))
	wb.recordWriteLocked(n, off+int64(len(p)), door, now)
	if n.streaming || !streamsLocked(n, off, off+int64(len(p)), end) {
		return false
	}
	n.streaming = true
	return true
}

// Truncate implements vfs.File.
func (f *file) Truncate(ctx context.Context, size int64) error {
	return f.truncateAs(ctx, &f.cred, size)
}

func (f *file) truncateAs(ctx context.Context, c *fsapi.Cred, size int64) error {
	if err := f.checkUsable(vfs.OpenWrite); err != nil {
		return err
	}
	if size == 0 {
		f.n.midSave.Store(false) // a new save begins (versionsave.go)
	}
	return f.fs.truncate(ctx, c, f.n, &f.version, size, true)
}

// truncate sets a file's size in memory, and hides the stored extents beyond it. touchTimes sets the times even if the
// size stays, as Linux does for ftruncate(2) and O_TRUNC but not for truncate(2).
func (fs *FS) truncate(ctx context.Context, c *fsapi.Cred, n *node, g *versionGuard, size int64, touchTimes bool) error {
	if err := keepBeforeTruncate(ctx, fs, c, n, size); err != nil {
		return err
	}
	return fs.retryWrite(ctx, c, n, g, func(ctx context.Context) error { return fs.tryTruncate(ctx, c, n, g, size, touchTimes) })
}

// tryTruncate is one attempt of truncate: see retryWrite.
func (fs *FS) tryTruncate(ctx context.Context, c *fsapi.Cred, n *node, g *versionGuard, size int64, touchTimes bool) error {
	if err := checkFileSize(size); err != nil {
		return err
	}
	n.io.RLock()
	defer n.io.RUnlock()
	if size < n.attr().Size {
		if err := fs.disks.check(c, n.ino, diskReplace); err != nil {
			return err
		}
	}
	if touchTimes || size != n.attr().Size {
		if err := g.checkTruncate(ctx, fs, c, n, size); err != nil {
			return err
		}
	}
	if err := fs.checkMutable(ctx, n); err != nil {
		return err
	}
	if err := fs.writeback.dropPrivilegesBeforeWrite(c, n); err != nil {
		return err
	}
	n.mu.Lock()
	if n.ownedByOtherLocked(c.Call.Session) {
		n.mu.Unlock()
		return errOtherSession
	}
	if !touchTimes && n.checkShareLocked(c, vfs.OpenWrite) != nil && !c.Call.Write.IsReplay() { // an NFSv4 client has denied writes since Setattr checked
		n.mu.Unlock()
		return vfs.ErrShareDenied
	}
	n.recordAppliedLocked(c, -1)
	fs.writeback.supersedeLossLocked(n, size, fsapi.MaxFileSize)
	old := n.in.Size
	if old == size && !touchTimes {
		n.mu.Unlock()
		return nil
	}
	n.truncateStagedLocked(size)
	if size < old || n.committedSize > size || n.in.Used > 0 && size == 0 {
		if n.data == nil {
			n.data = newDirtyData()
		}
		n.data.truncate(&fs.writeback.pages, size)
		if n.committedSize == 0 && n.in.Used == 0 && len(n.flushes) == 0 {
			n.data.truncateAt = noTruncate // nothing is stored
		}
	}
	now := c.Call.Write.Timestamp(fs.now())
	n.in.MarkModified(now)
	n.in.Size, n.in.Ctime, n.lastWriteDoor = size, nextCtime(&fs.volume, n.in.Ctime, now), c.Door.Name
	n.dirtyAttrs |= attrSize | attrMtime | attrCtime
	n.bumpChangeCounterLocked()
	fs.writeback.queue.pushLocked(n, now)
	n.mu.Unlock()
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: min(old, size), Len: -1, Door: c.Door.Name})
	return nil
}

// Flush implements vfs.File.
func (f *file) Flush(ctx context.Context, owner vfs.LockOwner) error {
	if err := f.checkUsable(0); err != nil {
		return err
	}
	f.fs.locks.releaseOwner(f.n.ino, owner, false)
	change := f.n.attr().Change
	modified := f.flags&vfs.OpenWrite != 0 && change != f.safeChange.Load()
	clientHasCopy := f.cred.Call.Session != 0
	if !modified || clientHasCopy || f.fs.o.Outages == nil {
		return f.takeWritebackError()
	}
	if err := f.fs.writeback.awaitClose(ctx, f.n); err != nil {
		return err
	}
	f.safeChange.Store(change)
	return f.takeWritebackError()
}

// takeWritebackError returns a write-back error that this handle has not reported yet.
func (f *file) takeWritebackError() error {
	f.n.mu.RLock()
	flushErr := f.n.flushErr
	var seq uint64
	var err error
	if flushErr != nil {
		seq, err = flushErr.seq, flushErr.err
	}
	f.n.mu.RUnlock()
	if flushErr == nil || f.seenErrSeq.Swap(seq) == seq {
		return nil
	}
	return err
}

// Sync implements vfs.File.
func (f *file) Sync(ctx context.Context, _ bool) error {
	if err := f.checkUsable(0); err != nil {
		return err
	}
	if f.fs.o.ReadOnly {
		return nil
	}
	start := time.Now()
	noteSync(&f.fs.writeback, f.n)
	synced := f.logIfSyncIsLate()
	err := f.fs.writeback.syncNode(ctx, f.n)
	synced(err)
	f.fs.stats.syncs.Add(1)
	f.fs.stats.syncNanos.Add(int64(time.Since(start)))
	if err != nil && (ctx.Err() != nil || f.fs.o.Outages != nil && errors.Is(err, fsapi.CodeOutage)) {
		return err // the caller will retry, and must then learn of any loss (D6)
	}
	if writebackErr := f.takeWritebackError(); err == nil {
		err = writebackErr
	}
	if lost := f.takeLoss(); lost != nil { // also if it predates the handle
		_ = f.fs.writeback.saveLossRecord(f.n) // at worst, the next server reports it again
		return lost
	}
	return err
}

// syncNode makes n as durable as its ack policy requires (D2).
func (wb *writeback) syncNode(ctx context.Context, n *node) error {
	pol, err := wb.inherited.policyOf(ctx, n)
	if err != nil {
		return err
	}
	if pol.Ack == policy.AckAsync {
		return nil
	}
	return awaitSync(ctx, wb.volume, &pol.Policy, func(ctx context.Context) error {
		if err := wb.syncLocal(ctx, n); err != nil || pol.Ack != policy.AckRemote {
			return err
		}
		return wb.syncToBucket(ctx, n, pol.Copies)
	})
}

// syncLocal flushes n and syncs the metadata log. It waits for no copy to a bucket drive.
func (wb *writeback) syncLocal(ctx context.Context, n *node) error {
	if !needsSegment(n) {
		if done, err := wb.syncInGroup(ctx, n); done {
			return err
		}
	}
	if err := flushInterruptibly(ctx, wb, n); err != nil {
		return err
	}
	return wb.o.Meta.Sync(ctx)
}

// Close implements vfs.File.
func (f *file) Close() error {
	if f.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.n.ino)
	}
	if f.flocked.Load() {
		f.fs.locks.releaseFlocks(f)
	}
	f.fs.stats.handles.Add(-1)
	f.n.mu.Lock()
	if f.flags&vfs.OpenWrite != 0 {
		if f.n.writers--; needsMergeLocked(f.n) {
			f.fs.writeback.queue.pushLocked(f.n, f.fs.now())
		}
	}
	f.countOpenLocked(-1)
	f.fs.closeLocked(f.n)
	f.n.mu.Unlock()
	f.n.unpin()
	return nil
}

// closeNode counts a handle as closed. The last close of an unlinked file deletes it, unless it is in the trash.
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
	if n.in.Flags&meta.Trashed != 0 {
		fs.trashTrimmer.fileClosed(n)
	}
	if n.gone || n.in.Nlink > 0 || n.in.Flags&meta.Trashed != 0 {
		return
	}
	orphan := n.in.Flags&meta.Orphan != 0
	fs.writeback.markDeletedLocked(n)
	if orphan && !fs.o.ReadOnly {
		fs.reclaimer.orphans.add(&fs.reclaimer, n.ino)
	}
}

// markDeletedLocked marks n as deleted, discards its dirty data and evicts it from the inode cache. REQUIRES n.mu.
func (wb *writeback) markDeletedLocked(n *node) {
	n.gone = true
	n.in.Nlink = 0
	wb.discardLocked(n)
	wb.names.nodes.remove(n)
}
