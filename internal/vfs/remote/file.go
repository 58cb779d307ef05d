package remote

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// file is a file that is open at the server. Its writes stay in the replay buffer until they are durable; if any is
// lost, the next Sync or Flush reports that (D6).
type file struct {
	fs         *FS
	inode      *inode
	handle     uint64
	flags      vfs.OpenFlags
	token      []byte
	openAttr   fsapi.Attr
	replayable bool // writes go into the replay buffer
	noWait     bool // fsapi.Cred.NoWait of the opener
	byNineP    bool // a 9P client has opened it
	inBusyDir  bool // a mount has created it in a busyDir
	closed     atomic.Bool
	fatalErr   atomic.Pointer[error] // fails every use, for example after a lost lock; nil: usable
	unreported atomic.Pointer[error] // a loss that the next Sync or Flush reports; nil: none
	opener     atomic.Uint32         // a thread; 0: unknown

	endsWithLink   atomic.Bool  // see OpenUntilOutage
	stableAtServer atomic.Bool  // see verifyStable
	flushing       sync.RWMutex // read-locked while a Flush needs the handle at the server, perhaps after it has returned

	creator       *fsapi.Cred     // set if the file was created under the directory lease
	pendingCreate *deferredChange // nil once the server has applied it; guarded by dirLease.mu
}

var _ vfs.File = (*file)(nil)

func (fs *FS) newHandle() uint64 {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.lastHandle++
	return fs.lastHandle
}

// addFile registers an open file, which takes over the caller's reference to i.
func (fs *FS) addFile(i *inode, c *fsapi.Cred, handle uint64, flags vfs.OpenFlags, o *message.Opened) *file {
	f := &file{fs: fs, inode: i, handle: handle, flags: flags &^ (vfs.OpenTrunc | vfs.OpenExcl), token: o.Token, openAttr: o.Attr, replayable: o.NeedsReplay, noWait: c.NoWait}
	f.byNineP = isNineP(c)
	f.stableAtServer.Store(o.Stable)
	i.setNoXattrs(o.NoXattrs)
	i.setBase(&o.Attr)
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		i.mu.Lock()
		i.token, i.writer = o.Token, new(*c)
		i.mu.Unlock()
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.files[handle] = f
	return f
}

// handlesOf returns the open handles of a file.
func (fs *FS) handlesOf(ino fsapi.Ino) (list []*file) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.files {
		if f.inode.ino == ino {
			list = append(list, f)
		}
	}
	return list
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, _, err := openFile(ctx, fs, c, ino, flags, firstRead{})
	return f, err
}

// OpenAndRead implements vfs.Combiner. Only a relay adds the bytes to the reply.
func (fs *FS) OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (f vfs.File, n int, err error) {
	return openFile(ctx, fs, c, ino, vfs.OpenRead|vfs.OpenStable, firstRead{p, off})
}

// firstRead is a read that the reply to an open may satisfy. The zero value is none.
type firstRead struct {
	p   []byte
	off int64
}

// openFile opens a file from the cache or at the server. n is the number of bytes read into first.
func openFile(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, first firstRead) (f vfs.File, n int, err error) {
	if g := fs.dirLease.openLeased(ctx, c, ino, flags); g != nil {
		return g, 0, nil
	}
	if err := fs.dirLease.flushInode(ctx, ino); err != nil {
		return nil, 0, err
	}
	if flags&vfs.OpenTrunc != 0 {
		if err := fs.dirLease.flushAll(ctx); err != nil { // it may have a backup of what the truncation destroys
			return nil, 0, err
		}
		err = fs.nfsClients.retryDuringRecall(ctx, fs, c, ino, func() (err error) {
			f, n, err = fs.openAtServer(ctx, c, ino, flags, first)
			return err
		})
		return f, n, err
	}
	g, err := openCached(ctx, fs, c, ino, flags)
	if err != nil {
		return nil, 0, err
	}
	if g != nil {
		return g, 0, nil
	}
	return fs.openAtServer(ctx, c, ino, flags, first)
}

func (fs *FS) openAtServer(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, first firstRead) (vfs.File, int, error) {
	if err := contextError(ctx); err != nil {
		return nil, 0, err
	}
	i := fs.acquireInode(ino)
	q := &message.Open{Cred: *c, Ino: ino, Flags: flags, Handle: fs.newHandle()}
	var a message.Opened
	var f *file
	o := &onceCall{op: message.OpOpen, req: q, reply: &a, onResolved: closeIfAbandoned(fs, q.Handle), onReply: func() { f = fs.addFile(i, c, q.Handle, flags, &a) }}
	q.ReadOff, q.ReadN, o.into = first.off, int64(len(first.p)), first.p
	var err error
	if flags&vfs.OpenTrunc != 0 {
		err = i.openTruncating(ctx, o, q, &a)
	} else {
		_, err = fs.execute(ctx, o)
	}
	if err != nil {
		i.release()
		return nil, 0, err
	}
	f.noteOpener(ctx)
	if o.received > 0 {
		fs.cache.invalidate(ctx, ino, afterRead)
	}
	return f, o.received, nil
}

// openTruncating runs an open with vfs.OpenTrunc as a numbered data change.
func (i *inode) openTruncating(ctx context.Context, o *onceCall, q *message.Open, a *message.Opened) error {
	pending := newTruncation(0)
	pending.byNineP = isNineP(&q.Cred)
	if err := i.beginWrite(ctx, pending); err != nil {
		return err
	}
	q.Data, q.Cred.NoWait = pending.WriteSeq, true // see nfsClients.retryDuringRecall
	opened := o.onReply
	o.onLateReply = func() {
		i.setToken(a.Token)
		pending.AckedAt, pending.version = a.Attr.Mtime, vfs.VersionOf(&a.Attr)
		i.endWrite(pending, a.NeedsReplay)
	}
	o.onReply = func() { opened(); o.onLateReply() }
	return i.sendWrite(ctx, pending, o)
}

func (i *inode) setToken(t []byte) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.token = t
}

// closeIfAbandoned returns an onResolved function that closes the handle of a cancelled open.
func closeIfAbandoned(fs *FS, handle uint64) func(executed bool) {
	return func(executed bool) {
		if executed {
			_ = fs.callOnce(fs.ctx, message.OpClose, &message.Range{Handle: handle}, &message.Empty{})
		}
	}
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	if a, f, ok := fs.dirLease.create(ctx, c, dir, name, n, flags); ok {
		f.noteOpener(ctx)
		return a, f, nil
	}
	q := &message.Make{Cred: *c, Dir: dir, Name: name, Node: n, Flags: flags &^ vfs.OpenTrunc, Handle: fs.newHandle()}
	if flags&vfs.OpenExcl != 0 {
		q.Request = message.EncodeRequestID(c.Call.Request)
	}
	var a message.Opened
	var f *file
	_, err := fs.execute(ctx, &onceCall{op: message.OpCreate, req: q, reply: &a, onResolved: closeIfAbandoned(fs, q.Handle), onReply: func() {
		f = fs.addFile(fs.acquireInode(a.Attr.Ino), c, q.Handle, flags, &a)
	}})
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	if flags&vfs.OpenTrunc == 0 || !a.Existed {
		f.inBusyDir = isMount(c) && !a.Existed && fs.cache.noteCreate(dir, a.Attr.Ctime)
		f.noteOpener(ctx)
		return a.Attr, f, nil
	}
	again, err := fs.Open(ctx, c, a.Attr.Ino, flags&^vfs.OpenExcl)
	_ = f.Close()
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	a.Attr, err = again.Attr(ctx)
	return a.Attr, again, err
}

func (f *file) checkUsable() error {
	if f.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.inode.ino)
	}
	if err := f.fatalErr.Load(); err != nil {
		return *err
	}
	return nil
}

// Ino implements vfs.File.
func (f *file) Ino() fsapi.Ino { return f.inode.ino }

// OpenAttr returns the attributes at the time of the open.
func (f *file) OpenAttr() fsapi.Attr { return f.openAttr }

// Attr implements vfs.File.
func (f *file) Attr(ctx context.Context) (fsapi.Attr, error) {
	if err := f.checkUsable(); err != nil {
		return fsapi.Attr{}, err
	}
	if f.flags&vfs.OpenStable != 0 {
		return f.openAttr, nil
	}
	if a, ok := f.fs.dirLease.attr(ctx, f.inode.ino); ok {
		return a, nil
	}
	if err := f.fs.dirLease.flushInode(ctx, f.inode.ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := f.fs.cache.attr(ctx, f.inode.ino); ok {
		return a, nil
	}
	var a message.Attr
	err := f.fs.call(ctx, message.OpFileAttr, &message.Range{Handle: f.handle}, &a)
	return a.Attr, err
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.fs.dirLease.flushInode(ctx, f.inode.ino); err != nil {
		return 0, err
	}
	done := 0
	for {
		if err := f.checkUsable(); err != nil {
			return 0, err
		}
		part := p[done:min(len(p), done+rpc.MaxData)]
		n, err := f.fs.callInto(ctx, message.OpRead, &message.Range{Handle: f.handle, Off: off + int64(done), N: int64(len(part))}, &message.Empty{}, part)
		if err != nil {
			return 0, err
		}
		if gone := f.fatalErr.Load(); gone != nil { // the lock was lost while the call waited
			return 0, *gone
		}
		if done += n; n < len(part) || done == len(p) {
			f.fs.cache.invalidate(ctx, f.inode.ino, afterRead)
			if err := f.verifyStable(ctx); err != nil {
				return 0, err
			}
			return done, nil
		}
	}
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	switch {
	case f.flags&vfs.OpenWrite == 0:
		return 0, fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for writing", f.inode.ino)
	case off < 0:
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	done := 0
	for done < len(p) {
		n, err := f.write(ctx, p[done:min(len(p), done+rpc.MaxData)], off+int64(done))
		done += n
		if err != nil {
			return done, err
		}
	}
	return done, f.checkUsable()
}

func (f *file) write(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.checkUsable(); err != nil {
		return 0, err
	}
	if f.fs.dirLease.write(ctx, f, p, off) {
		return len(p), nil
	}
	pending := &pendingWrite{off: off, end: off + int64(len(p)), byNineP: f.byNineP}
	q := &message.Write{Handle: f.handle, Off: off, Append: f.flags&vfs.OpenAppend != 0}
	if q.Append {
		pending.off, pending.end = 0, math.MaxInt64
	}
	var a message.Written
	if !f.replayable {
		if err := f.inode.beginWrite(ctx, pending); err != nil {
			return 0, err
		}
		onReply := func() { f.inode.endWrite(pending, false) }
		if err := f.inode.sendWrite(ctx, pending, &onceCall{op: message.OpWrite, via: f, req: q, reply: &a, data: p, onReply: onReply, onLateReply: onReply}); err != nil {
			return 0, err
		}
		return int(a.N), nil
	}
	if err := f.fs.replay.reserve(ctx, f.inode, int64(len(p))); err != nil {
		return 0, err
	}
	pending.data = append(make([]byte, 0, len(p)), p...)
	if err := f.inode.beginWrite(ctx, pending); err != nil {
		f.fs.replay.release(int64(len(p)))
		return 0, err
	}
	q.Data, q.WantLease = pending.WriteSeq, pending.wantLease
	onReply := func() {
		unwritten := len(pending.data) - int(a.N) // a short write: out of space
		f.inode.mu.Lock()                         // k is still in inFlight, where other changes read it
		pending.attr, pending.version = a.Attr, vfs.VersionOf(&a.Attr)
		pending.off, pending.end, pending.AckedAt = a.Off, a.Off+a.N, a.Mtime
		pending.data = pending.data[:min(len(pending.data), int(a.N))]
		f.inode.mu.Unlock()
		if unwritten > 0 {
			f.fs.replay.release(int64(unwritten))
		}
		f.inode.endWrite(pending, true)
	}
	if err := f.inode.sendWrite(ctx, pending, &onceCall{op: message.OpWrite, via: f, req: q, reply: &a, data: pending.data, onReply: onReply, onLateReply: onReply}); err != nil {
		return 0, err
	}
	return int(a.N), nil
}

func newTruncation(size int64) *pendingWrite {
	return &pendingWrite{end: math.MaxInt64, truncateTo: &size}
}

// Truncate implements vfs.File.
func (f *file) Truncate(ctx context.Context, size int64) error {
	if err := f.checkUsable(); err != nil {
		return err
	}
	pending := newTruncation(size)
	pending.byNineP = f.byNineP
	if err := f.inode.beginWrite(ctx, pending); err != nil {
		return err
	}
	q := &message.Range{Handle: f.handle, Off: size, Data: pending.WriteSeq}
	if !f.replayable {
		q.Data.Seq = 0
	}
	var a message.Written
	onReply := func() {
		pending.AckedAt, pending.version = a.Mtime, vfs.VersionOf(&a.Attr)
		f.inode.endWrite(pending, f.replayable)
	}
	return f.inode.sendWrite(ctx, pending, &onceCall{op: message.OpTruncate, via: f, req: q, reply: &a, onReply: onReply, onLateReply: onReply})
}

// Flush implements vfs.File. It makes the writes durable, unless the spool covers them (D33).
func (f *file) Flush(ctx context.Context, owner vfs.LockOwner) error {
	if f.closed.Load() {
		return f.checkUsable()
	}
	var commitErr, unlockErr error
	if spool := f.fs.o.Spool; f.flags&vfs.OpenWrite != 0 && (spool == nil || !spool.Covers()) {
		commitErr = f.fs.Unsaved.CommitInode(ctx, f.inode.ino)
	}
	f.commitBeforeClose(ctx, owner)
	if f.inode.dropPOSIXLocks(owner) {
		f.flushing.RLock()
		unlockErr = f.fs.Presence.releaseAtServer(ctx, func(ctx context.Context) error {
			defer f.flushing.RUnlock()
			return f.unlockBy(ctx, message.OpFlush, &message.Flush{Handle: f.handle, Owner: owner})
		})
	}
	return cmp.Or(f.takeError(), commitErr, unlockErr)
}

// unlockBy makes a call that releases locks.
func (f *file) unlockBy(ctx context.Context, op uint16, q request) error {
	confirm := func() {
		i := f.fs.acquireInode(f.inode.ino) // f.inode may be forgotten by now
		defer i.release()
		i.confirmLocks()
	}
	_, err := f.fs.execute(ctx, &onceCall{op: op, req: q, reply: &message.Empty{}, onReply: confirm, onLateReply: confirm})
	return err
}

// takeError returns and clears the loss that this handle has not reported yet (D6).
func (f *file) takeError() error {
	if err := f.checkUsable(); err != nil {
		return err
	}
	if err := f.unreported.Swap(nil); err != nil {
		return *err
	}
	return nil
}

// Sync implements vfs.File.
func (f *file) Sync(ctx context.Context, dataOnly bool) error {
	ino := f.inode.ino
	f.fs.dirLease.releaseIfCovers(ino)
	if err := f.fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	err := f.inode.commitWith(func() error {
		_, err := f.fs.execute(ctx, &onceCall{
			op: message.OpSync, via: f, req: &message.Sync{Handle: f.handle, DataOnly: dataOnly}, reply: &message.Empty{},
			precondition: func(ctx context.Context) error { return f.fs.Unsaved.deliver(ctx, ino) },
		})
		return err
	})
	f.fs.cache.invalidate(ctx, ino, afterCommit)
	if err != nil && !errors.Is(err, fsapi.Lost) { // the caller may ask again, and must then hear of a loss
		return err
	}
	ofHandle, ofFile := f.takeError(), f.fs.Losses.takeForSync(ino)
	return cmp.Or(ofHandle, ofFile, err)
}

// runExclusive runs a change that the server commits at once. It blocks other writes and commits earlier ones first, so
// that none is replayed on top of it.
func (f *file) runExclusive(ctx context.Context, op uint16, q request, a message.Message) error {
	if err := f.checkUsable(); err != nil {
		return err
	}
	pending := &pendingWrite{end: math.MaxInt64}
	if err := f.inode.beginWrite(ctx, pending); err != nil {
		return err
	}
	f.inode.outdateBase()
	end := func() { f.inode.endWrite(pending, false) }
	if !f.inode.oldestUncommitted().IsZero() {
		if err := f.inode.commit(ctx); err != nil {
			end()
			return err
		}
	}
	return f.inode.sendWrite(ctx, pending, &onceCall{op: op, via: f, req: q, reply: a, onReply: end, onLateReply: end})
}

// Allocate implements vfs.File.
func (f *file) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	return f.runExclusive(ctx, message.OpAllocate, &message.Allocate{Handle: f.handle, Mode: mode, Off: off, N: n}, &message.Empty{})
}

// Seek implements vfs.File.
func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if err := f.checkUsable(); err != nil {
		return 0, err
	}
	var a message.Number
	err := f.fs.call(ctx, message.OpSeek, &message.Range{Handle: f.handle, Off: off, Hole: hole}, &a)
	return a.N, cmp.Or(f.verifyStable(ctx), err)
}

// CopyRange implements vfs.File.
func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	if g, ok := dst.(*cachedOpen); ok && g.fs == f.fs {
		return 0, g.errReadOnly()
	}
	d, ok := dst.(*file)
	if !ok || d.fs != f.fs {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "the files to copy between are of two volumes")
	}
	if err := f.checkUsable(); err != nil {
		return 0, err
	}
	var a message.Number
	err := d.runExclusive(ctx, message.OpCopyRange, &message.CopyRange{From: f.handle, To: d.handle, Off: off, ToOff: dstOff, N: n}, &a)
	if err != nil { // a late reply may still be decoded into a
		return 0, err
	}
	return a.N, f.verifyStable(ctx)
}

// GetLock implements vfs.File.
func (f *file) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	if err := f.checkUsable(); err != nil {
		return vfs.Lock{}, err
	}
	var a message.Lock
	err := f.fs.call(ctx, message.OpGetLock, &message.Lock{Handle: f.handle, Lock: l}, &a)
	return a.Lock, err
}

// Close implements vfs.File.
func (f *file) Close() error {
	if f.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.inode.ino)
	}
	f.fs.mu.Lock()
	delete(f.fs.files, f.handle)
	f.fs.mu.Unlock()
	locked := f.inode.dropFlocks(f)
	f.inode.release()
	if f.fs.dirLease.closeUnsent(f) {
		return nil
	}
	unlock := func(ctx context.Context) error {
		return f.unlockBy(ctx, message.OpClose, &message.Range{Handle: f.handle})
	}
	if !f.flushing.TryLock() {
		f.fs.running.Go(func() {
			f.flushing.Lock()
			defer f.flushing.Unlock()
			_ = unlock(f.fs.ctx) // it fails where the server has no such handle any more
		})
		return nil
	}
	defer f.flushing.Unlock()
	if locked {
		return f.fs.Presence.releaseAtServer(f.fs.ctx, unlock)
	}
	if f.inBusyDir {
		f.fs.closeLate(f.handle)
	} else {
		f.fs.closeHandle(f.handle)
	}
	return nil
}

// closeHandle closes a handle without locks at the server, in the background.
func (fs *FS) closeHandle(handle uint64) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.closeLocked(handle, func() []uint64 { return nil })
}

// closeLocked is closeHandle. others may block, and returns further handles to close. REQUIRES fs.mu.
func (fs *FS) closeLocked(handle uint64, others func() []uint64) {
	sent := make(chan struct{})
	fs.closing[handle] = sent
	fs.running.Go(func() {
		// It fails where the server has no such handle any more.
		_ = fs.callOnce(fs.ctx, message.OpClose, &message.Range{Handle: handle, AlsoClose: others()}, &message.Empty{})
		fs.mu.Lock()
		delete(fs.closing, handle)
		fs.mu.Unlock()
		close(sent)
	})
}

// awaitCloses waits for background closes. Otherwise the server would keep an unlinked file as still open.
func (fs *FS) awaitCloses(ctx context.Context) error {
	fs.mu.Lock()
	fs.hurryLateClosesLocked()
	closing := slices.Collect(maps.Values(fs.closing))
	fs.mu.Unlock()
	for _, sent := range closing {
		select {
		case <-sent:
		case <-fs.Presence.awayFor(ctx):
			return vfs.ErrAway
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
