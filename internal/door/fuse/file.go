//go:build linux

package fuse

import (
	"cmp"
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// openFlags converts the flags of open(2). It ignores O_APPEND, which raw.appender handles for each write.
func (r *raw) openFlags(f uint32) vfs.OpenFlags {
	var o vfs.OpenFlags
	switch f & syscall.O_ACCMODE {
	case syscall.O_RDONLY:
		o = vfs.OpenRead
	case syscall.O_WRONLY:
		o = vfs.OpenWrite
		if r.o.Writeback { // the kernel reads a page before it overwrites a part of it
			o |= vfs.OpenRead
		}
	default:
		o = vfs.OpenRead | vfs.OpenWrite
	}
	if r.o.NoAtime {
		o |= vfs.OpenNoAtime
	}
	if r.o.Sync {
		o |= vfs.OpenSync
	}
	for _, m := range [...]struct {
		bits uint32
		flag vfs.OpenFlags
	}{
		{syscall.O_TRUNC, vfs.OpenTrunc},
		{syscall.O_EXCL, vfs.OpenExcl},
		{unix.O_SYNC &^ unix.O_DSYNC, vfs.OpenSync},
		{unix.O_DSYNC, vfs.OpenDsync},
		{unix.O_DIRECT, vfs.OpenDirect},
		{unix.O_NOATIME, vfs.OpenNoAtime},
	} {
		if f&m.bits != 0 {
			o |= m.flag
		}
	}
	return o
}

// Open implements fuse.RawFileSystem.
func (r *raw) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	h := &in.InHeader
	if r.pages.fromHelper(h) { // it neither reads nor writes, and must not disturb the cache
		out.Fh, out.OpenFlags = helperHandle, fuse.FOPEN_DIRECT_IO|fuse.FOPEN_KEEP_CACHE|fuse.FOPEN_NOFLUSH
		return fuse.OK
	}
	r.closeUndelivered(h)
	c := r.creds.of(h)
	flags := r.openFlags(in.Flags) &^ vfs.OpenExcl
	if err := r.mayWrite(flags); err != nil {
		return r.status("open", h, err)
	}
	truncates := flags&vfs.OpenTrunc != 0
	stale := truncates && r.mayHaveSetID(h)
	f, err := r.fs.Open(r.uninterruptible(&in.InHeader), c, ino(h), flags)
	if err != nil {
		return r.status("open", h, err)
	}
	handle := &fileHandle{file: f, ino: ino(h), cred: c, flags: flags, appends: appends(in.Flags)}
	if truncates || flags&vfs.OpenWrite != 0 {
		r.noteOpened(handle)
	}
	if truncates {
		r.noteTruncation(handle.ino, h.Uid, 0)
		err = r.afterWrite(h, handle, in.Mode&fuse.OPEN_KILL_SUIDGID != 0)
	} else {
		r.cached.dropInheritedPages(handle.ino)
	}
	if stale {
		r.dropAttr(handle.ino)
	}
	if err == nil {
		r.sizeOnOpen(handle)
		err = r.registerHandle(h, handle, out)
	}
	if err != nil {
		_ = f.Close()
	}
	return r.status("open", h, err)
}

// Create implements fuse.RawFileSystem: open(2) with O_CREAT of a name that the
// kernel does not know to exist.
func (r *raw) Create(_ <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	r.inval.begin()
	defer r.inval.end()
	h := &in.InHeader
	r.closeUndelivered(h)
	c := r.creds.of(h)
	flags := r.openFlags(in.Flags)
	if err := r.mayWrite(flags); err != nil {
		return r.status("create", h, err)
	}
	r.inval.history.noteName(ino(h), name)
	a, f, err := r.create(r.uninterruptible(h), in, name, flags)
	if err != nil {
		return r.status("create", h, err)
	}
	if err := r.registerHandle(h, &fileHandle{file: f, ino: a.Ino, cred: c, flags: flags, appends: appends(in.Flags)}, &out.OpenOut); err != nil {
		_ = f.Close()
		return r.status("create", h, err)
	}
	r.inval.negative.drop(ino(h), name)
	r.fillEntry(&out.EntryOut, &a, ino(h), name)
	r.publish(h, 0)
	return fuse.OK
}

// create is raw.execute for a new file that is opened.
func (r *raw) create(ctx context.Context, in *fuse.CreateIn, name string, flags vfs.OpenFlags) (a fsapi.Attr, f vfs.File, err error) {
	h := &in.InHeader
	c := r.creds.of(h)
	if flags&vfs.OpenExcl != 0 { // any other can be repeated
		if c, a, err = r.once(ctx, h); c == nil {
			if err == nil {
				f, err = r.fs.Open(ctx, r.creds.of(h), a.Ino, flags&^(vfs.OpenExcl|vfs.OpenTrunc))
			}
			return a, f, err
		}
	}
	ch := &change{changeHead{Kind: changeMake, Ino: ino(h), Type: fsapi.TypeRegular, Mode: in.Mode & fsapi.ModeMask, Umask: in.Umask}, name, ""}
	before := r.names.counter(ctx, ch.Ino)
	if a, f, err = r.fs.Create(ctx, c, ch.Ino, name, vfs.NewNode{Type: ch.Type, Mode: ch.Mode, Umask: ch.Umask}, flags); err == nil {
		r.names.record(h, ch, before, a.Ino)
	}
	return a, f, err
}

// noteTruncation records that a file has got a new size.
func (r *raw) noteTruncation(ino fsapi.Ino, uid uint32, size int64) {
	if size == 0 {
		r.unsynced.endLoss(ino)
	}
	r.unsynced.note(write{Ino: ino, Kind: writeTruncate, Off: size}, uid, nil)
}

// Tmpfile implements fuse.RawFileSystem. O_TMPFILE is not supported, and programs fall back to a named file.
func (r *raw) Tmpfile(<-chan struct{}, *fuse.CreateIn, *fuse.CreateOut) fuse.Status {
	return fuse.ENOSYS
}

// registerHandle assigns f its handle number, and chooses the caching mode in the reply to OPEN or CREATE.
func (r *raw) registerHandle(h *fuse.InHeader, f *fileHandle, out *fuse.OpenOut) (err error) {
	passthrough := r.tryPassthrough(f, out)
	btime, traits := btimeAtOpen(f.file), uint32(0)
	if f.appends {
		traits = mountstate.HandleAppends
	}
	if r.unsynced.admit(f); f.failure() != nil {
		traits = mountstate.HandleBroken
	}
	if f.flags&vfs.OpenWrite != 0 {
		traits |= mountstate.HandleWrites
	}
	if _, err = r.files.put(f, func(fh uint64) (err error) {
		f.number, f.generation = fh|handleTag(h), r.state.Generation
		f.slot, err = r.recordHandle(h, f.number, f.ino, f.flags, btime, traits)
		return err
	}); err != nil {
		if f.use != nil {
			f.use.Close()
		}
		return err
	}
	switch out.Fh = f.number; {
	case passthrough, f.failure() != nil:
	case !cacheable(f.ino):
		out.OpenFlags = fuse.FOPEN_DIRECT_IO
	case f.flags&vfs.OpenDirect != 0 && r.directMmap:
		r.inval.awaitInode(f.ino) // so that the kernel has the current size
		out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES | fuse.FOPEN_KEEP_CACHE
	case r.o.Shared && f.appends:
		out.OpenFlags = fuse.FOPEN_DIRECT_IO
	case r.contended(f.ino) && r.directMmap:
		// Buffered reads stop at the size that the kernel has cached, and the kernel discards a reply to
		// GETATTR that races with an invalidation. Reads of a contended file could thus end early, so they
		// bypass the page cache.
		out.OpenFlags = fuse.FOPEN_DIRECT_IO
	case r.mayKeepPages(f):
		out.OpenFlags = fuse.FOPEN_KEEP_CACHE
	}
	return nil
}

// mayKeepPages reports whether the kernel may keep its cached pages of a file that is being opened (K2, K3).
func (r *raw) mayKeepPages(f *fileHandle) bool {
	if r.o.Shared {
		return r.mayKeepSharedPages(f)
	}
	if !r.inval.awaitInode(f.ino) {
		return false
	}
	if !r.inval.lost.Load() {
		return true
	}
	a, err := f.file.Attr(r.uninterruptible(nil))
	return err == nil && r.inval.trusted(a.Ctime)
}

// Read implements fuse.RawFileSystem.
func (r *raw) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	f := r.files.get(in.Fh)
	if f == nil {
		return nil, fuse.EBADF
	}
	ctx := r.interruptible(cancel, &in.InHeader)
	if in.ReadFlags&fuse.READ_LOCKOWNER == 0 { // only direct I/O names an owner (fuse_send_read in fs/fuse/file.c)
		ctx = vfs.WithCallerCache(ctx)
	}
	n, err := f.file.ReadAt(ctx, buf, int64(in.Offset))
	if retry(err, in.Pid) && cacheable(f.ino) { // a virtual file may block like a pipe, so a signal does interrupt its read
		ctx := killable(r, cancel, &in.InHeader)
		defer ctx.end()
		n, err = f.file.ReadAt(ctx, buf, int64(in.Offset))
	}
	if err != nil {
		return nil, r.status("read", &in.InHeader, err)
	}
	if f.use != nil {
		f.use.CountRead(n)
	}
	return readResult(buf[:n]), fuse.OK
}

// result is a fuse.ReadResult whose data lies in the request's own buffer. Done returns it to a pool.
type result struct{ b []byte }

var results = sync.Pool{New: func() any { return new(result) }}

var _ fuse.ReadResult = (*result)(nil)

func readResult(b []byte) *result {
	res := results.Get().(*result)
	res.b = b
	return res
}

// Bytes implements fuse.ReadResult.
func (res *result) Bytes([]byte) ([]byte, fuse.Status) { return res.b, fuse.OK }

// Size implements fuse.ReadResult.
func (res *result) Size() int { return len(res.b) }

// Done implements fuse.ReadResult.
func (res *result) Done() {
	res.b = nil
	results.Put(res)
}

// Write implements fuse.RawFileSystem.
func (r *raw) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	f := r.files.get(in.Fh)
	if f == nil {
		return 0, fuse.EBADF
	}
	file := f.file
	cached := in.WriteFlags&fuse.WRITE_CACHE != 0
	if cached {
		file = f.pageFile()
		r.pages.beginWrite()
		defer r.pages.endWrite()
	}
	appending := in.Flags&syscall.O_APPEND != 0 && !cached
	ctx := killable(r, cancel, &in.InHeader)
	defer ctx.end()
	logged, written := write{Ino: f.ino, Kind: writeData, Off: int64(in.Offset)}, 0
	if appending {
		var err error
		if file, err = r.appender(f); err == nil {
			written, err = r.appendedBefore(ctx, in, f, data)
		}
		if err != nil {
			return 0, r.status("write", &in.InHeader, err)
		}
		logged.Off = atEnd
	}
	n, err := file.WriteAt(ctx, data[written:], int64(in.Offset))
	if n += written; n > 0 {
		r.unsynced.note(logged, f.cred.Uid, data[:n])
	}
	err = cmp.Or(err, r.afterWrite(&in.InHeader, f, in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0))
	if cached && err != nil && n < len(data) && r.o.Losses != nil && !r.conn.Cancelled() {
		r.o.Losses.RecordLoss(f.ino, int64(in.Offset)+int64(n), int64(len(data)-n), err)
	}
	if n < len(data) { // the kernel's pages have bytes that the file does not
		r.inval.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: f.ino, Off: int64(in.Offset), Len: int64(len(data))})
	}
	if err != nil && (n == 0 || cached) { // the kernel would take a short write of cached pages for a success
		return 0, r.status("write", &in.InHeader, err)
	}
	if appending {
		r.checkAppend(file, f.ino, int64(in.Offset)+int64(n))
	}
	return uint32(n), fuse.OK
}

// Writev implements fuse.RawFileSystem. It is never called, because fuseconn delivers a write in one piece.
func (*raw) Writev(<-chan struct{}, *fuse.WriteIn, [][]byte) (uint32, fuse.Status) {
	return 0, fuse.ENOSYS
}

// appender returns the vfs handle for writes with O_APPEND, and opens it on first use. vfs determines the end
// of the file at each such write, because another door may have moved it. A second handle is needed since
// fcntl(2) can change O_APPEND between writes.
func (r *raw) appender(f *fileHandle) (vfs.File, error) {
	f.opening.Lock()
	defer f.opening.Unlock()
	if a := f.appender.Load(); a != nil {
		return *a, nil
	}
	if err := f.failure(); err != nil {
		return nil, err
	}
	flags := f.flags&^(vfs.OpenTrunc|vfs.OpenExcl) | vfs.OpenAppend
	a, err := r.fs.Open(r.uninterruptible(nil), f.cred, f.ino, flags)
	if err != nil {
		return nil, err
	}
	if !btimeAtOpen(a).Equal(btimeAtOpen(f.file)) { // a server that was rolled back may have reused the inode number
		if _, err := f.file.Attr(r.uninterruptible(nil)); err != nil {
			_ = a.Close() // nothing was written
			return nil, err
		}
	}
	f.appender.Store(&a)
	return a, nil
}

// btimeAtOpen returns the creation time of a remote file without a call, and zero for other files.
func btimeAtOpen(f vfs.File) time.Time {
	if o, ok := f.(openAttrFile); ok {
		return o.OpenAttr().Btime
	}
	return time.Time{}
}

// checkAppend invalidates a file's pages if an append did not end where the kernel assumed. The kernel has then
// cached the data at the wrong offset.
func (r *raw) checkAppend(file vfs.File, ino fsapi.Ino, end int64) {
	if a, err := file.Attr(r.uninterruptible(nil)); err != nil || a.Size != end {
		r.inval.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: ino, Len: -1})
	}
}

// handles calls fn for each vfs.File of f, and returns the first error.
func (f *fileHandle) handles(fn func(vfs.File) error) error {
	err := fn(f.file)
	a := f.appender.Load()
	if a == nil {
		return err
	}
	if e := fn(*a); err == nil {
		err = e
	}
	return err
}

// Flush implements fuse.RawFileSystem: close(2) of one descriptor.
func (r *raw) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	if in.Fh == helperHandle {
		return fuse.OK
	}
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	owner := r.owner(in.LockOwner)
	r.flushed(f, in.LockOwner)
	r.held.dropRanges(f.ino, in.LockOwner)
	ctx := r.uninterruptible(&in.InHeader)
	if f.flags&vfs.OpenWrite != 0 { // its close waits while nothing can be stored (D33)
		waiting := killable(r, cancel, &in.InHeader)
		defer waiting.end()
		ctx, waiting.closing = waiting, true
	}
	err := f.handles(func(v vfs.File) error { return v.Flush(ctx, owner) })
	if f.flags&vfs.OpenWrite != 0 {
		r.publish(&in.InHeader, 0)
	}
	if err = cmp.Or(err, f.takePendingError()); err == nil {
		return fuse.Status(f.pageErrno.Swap(0))
	}
	if fsapi.KindOf(err) == fsapi.Interrupted { // many programs take EINTR from close(2) for a success
		if !r.conn.Cancelled() {
			r.log.Warn("a program was asked to end while its close waited for storage: close fails, and the data is stored later",
				"inode", f.ino, "caller", caller(&in.InHeader))
		}
		return fuse.EIO
	}
	return r.status("flush", &in.InHeader, err)
}

// fsyncDataOnly is FUSE_FSYNC_FDATASYNC.
const fsyncDataOnly = 1

// Fsync implements fuse.RawFileSystem.
func (r *raw) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if in.Fh == helperHandle { // the kernel has written the pages, and one Syncfs will cover all files
		return fuse.OK
	}
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	dataOnly := in.FsyncFlags&fsyncDataOnly != 0
	point := r.unsynced.beforeSync(f.ino)
	err := f.handles(func(v vfs.File) error {
		err := v.Sync(r.interruptible(cancel, &in.InHeader), dataOnly)
		if retry(err, in.Pid) {
			ctx := killable(r, cancel, &in.InHeader)
			defer ctx.end()
			err = v.Sync(ctx, dataOnly)
		}
		return err
	})
	if err == nil {
		r.unsynced.fsynced(point)
	}
	if err == nil || f.failure() != nil {
		err = cmp.Or(r.unsynced.takeLoss(f.ino), f.takePendingError(), err)
	}
	if fsapi.KindOf(err) == fsapi.Lost { // Samba syncs before it closes, and checks only the close
		f.pageErrno.Store(int32(syscall.EIO))
	}
	if st := r.publishStatus("fsync", &in.InHeader, 0, err); !st.Ok() {
		return st
	}
	f.pageErrno.Store(0) // an earlier fsync has reported it, and the program has gone on
	return fuse.OK
}

// Release implements fuse.RawFileSystem.
func (r *raw) Release(_ <-chan struct{}, in *fuse.ReleaseIn) { r.closeFile(in.Fh) }

func (r *raw) closeFile(fh uint64) {
	f := r.files.get(fh)
	if f == nil || f.number != fh {
		return
	}
	r.state.Handles.Remove(f.slot) // before another handle can have its place
	r.files.drop(fh)
	if f.use != nil {
		f.use.Close()
	}
	r.releaseLocks(f)
	if err := f.handles(vfs.File.Close); err != nil {
		r.log.Warn("closing a file failed", "inode", f.ino, "err", err)
	}
}

// Fallocate implements fuse.RawFileSystem.
func (r *raw) Fallocate(cancel <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	ctx := killable(r, cancel, &in.InHeader)
	defer ctx.end()
	err := f.file.Allocate(ctx, vfs.AllocMode(in.Mode), int64(in.Offset), int64(in.Length))
	if err == nil {
		r.unsynced.note(write{Ino: f.ino, Kind: writeAllocate, Mode: vfs.AllocMode(in.Mode), Off: int64(in.Offset), Len: int64(in.Length)}, f.cred.Uid, nil)
	}
	return r.publishStatus("fallocate", &in.InHeader, 0, cmp.Or(err, r.afterWrite(&in.InHeader, f, in.Uid != 0)))
}

// Lseek implements fuse.RawFileSystem: SEEK_DATA and SEEK_HOLE.
func (r *raw) Lseek(cancel <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	if in.Whence != unix.SEEK_DATA && in.Whence != unix.SEEK_HOLE {
		return fuse.EINVAL
	}
	hole := in.Whence == unix.SEEK_HOLE
	off, err := f.file.Seek(r.interruptible(cancel, &in.InHeader), int64(in.Offset), hole)
	if retry(err, in.Pid) {
		off, err = f.file.Seek(r.uninterruptible(&in.InHeader), int64(in.Offset), hole)
	}
	out.Offset = uint64(off)
	return r.status("lseek", &in.InHeader, err)
}

// maxCopy bounds the bytes that one request copies, so that the count fits into the reply's 32 bits and a
// signal is not delayed for long.
const maxCopy = 1 << 30

// CopyFileRange implements fuse.RawFileSystem.
func (r *raw) CopyFileRange(cancel <-chan struct{}, in *fuse.CopyFileRangeIn) (uint32, fuse.Status) {
	from, to := r.files.get(in.FhIn), r.files.get(in.FhOut)
	if from == nil || to == nil {
		return 0, fuse.EBADF
	}
	if in.Flags != 0 {
		return 0, fuse.EINVAL
	}
	ctx := killable(r, cancel, &in.InHeader)
	defer ctx.end()
	n, err := from.file.CopyRange(ctx, int64(in.OffIn), to.file, int64(in.OffOut), int64(min(in.Len, maxCopy)))
	if n > 0 {
		r.unsynced.note(write{Ino: to.ino, Kind: writeOther}, to.cred.Uid, nil)
	}
	err = cmp.Or(err, r.afterWrite(&in.InHeader, to, in.Uid != 0))
	if err != nil && n == 0 {
		return 0, r.status("copy_file_range", &in.InHeader, err)
	}
	return uint32(n), fuse.OK
}
