//go:build linux

package fuse

import (
	"cmp"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// openFlags are those that vfs opens with. O_APPEND is not among them: see
// fileHandle.appender.
func (r *raw) openFlags(f uint32) vfs.OpenFlags {
	var o vfs.OpenFlags
	switch f & syscall.O_ACCMODE {
	case syscall.O_RDONLY:
		o = vfs.OpenRead
	case syscall.O_WRONLY:
		o = vfs.OpenWrite
		if r.o.Writeback { // the kernel completes pages that it writes in part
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
	c := r.creds.of(h)
	flags := r.openFlags(in.Flags) &^ vfs.OpenExcl
	if err := r.mayWrite(flags); err != nil {
		return r.status("open", h, err)
	}
	truncates := flags&vfs.OpenTrunc != 0
	stale := truncates && r.mayHaveSetID(h)
	f, err := r.fs.Open(r.patient(&in.InHeader), c, ino(h), flags)
	if err != nil {
		return r.status("open", h, err)
	}
	handle := &fileHandle{file: f, ino: ino(h), cred: c, flags: flags, appends: appends(in.Flags)}
	if truncates || flags&vfs.OpenWrite != 0 {
		r.noteOpened(handle)
	}
	if truncates {
		err = r.written(h, handle, in.Mode&fuse.OPEN_KILL_SUIDGID != 0)
	}
	if stale {
		r.dropAttr(handle.ino)
	}
	if err == nil {
		r.sizeOnOpen(handle)
		err = r.opened(handle, out)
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
	c := r.creds.of(h)
	flags := r.openFlags(in.Flags)
	if err := r.mayWrite(flags); err != nil {
		return r.status("create", h, err)
	}
	r.inval.past.noteName(ino(h), name)
	a, f, err := r.fs.Create(r.patient(&in.InHeader), c, ino(h), name, vfs.NewNode{
		Type: fsapi.TypeRegular, Mode: in.Mode & fsapi.ModeMask, Umask: in.Umask,
	}, flags)
	if err != nil {
		return r.status("create", h, err)
	}
	if err := r.opened(&fileHandle{file: f, ino: a.Ino, cred: c, flags: flags, appends: appends(in.Flags)}, &out.OpenOut); err != nil {
		_ = f.Close()
		return r.status("create", h, err)
	}
	r.inval.absent.drop(ino(h), name)
	r.fillEntry(&out.EntryOut, &a, ino(h))
	r.publish(h, 0)
	return fuse.OK
}

// Tmpfile implements fuse.RawFileSystem: open(2) with O_TMPFILE is not
// supported, which programs provide for.
func (r *raw) Tmpfile(<-chan struct{}, *fuse.CreateIn, *fuse.CreateOut) fuse.Status {
	return fuse.ENOSYS
}

// opened gives a handle its number and says how the kernel may cache it.
func (r *raw) opened(f *fileHandle, out *fuse.OpenOut) (err error) {
	through := r.through(f, out)
	if out.Fh, err = r.files.put(f); err != nil {
		if f.use != nil {
			f.use.Close()
		}
		return err
	}
	switch {
	case through:
	case !cached(f.ino):
		out.OpenFlags = fuse.FOPEN_DIRECT_IO
	case f.flags&vfs.OpenDirect != 0 && r.directMmap:
		r.inval.settled(f.ino) // the size
		out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES | fuse.FOPEN_KEEP_CACHE
	case r.o.Shared && f.appends:
		out.OpenFlags = fuse.FOPEN_DIRECT_IO
	case r.disputed(f.ino) && r.directMmap:
		// The kernel reads its pages no further than the size that it knows, and passes over an answer about that which met
		// news of the file.
		out.OpenFlags = fuse.FOPEN_DIRECT_IO
	case r.keep(f):
		out.OpenFlags = fuse.FOPEN_KEEP_CACHE
	}
	return nil
}

// keep reports whether the kernel may use pages it has of the file (K2, K3).
func (r *raw) keep(f *fileHandle) bool {
	if r.o.Shared {
		return r.keepShared(f)
	}
	if !r.inval.settled(f.ino) {
		return false
	}
	if !r.inval.lost.Load() {
		return true
	}
	a, err := f.file.Attr(r.patient(nil))
	return err == nil && r.inval.trusted(a.Ctime)
}

// Read implements fuse.RawFileSystem.
func (r *raw) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	f := r.files.get(in.Fh)
	if f == nil {
		return nil, fuse.EBADF
	}
	n, err := f.file.ReadAt(r.once(cancel, &in.InHeader), buf, int64(in.Offset))
	if retry(err, in.Pid) && cached(f.ino) { // a virtual file may wait for others, as a pipe does
		ctx := killable(r, cancel, &in.InHeader)
		defer ctx.end()
		n, err = f.file.ReadAt(ctx, buf, int64(in.Offset))
	}
	if err != nil {
		return nil, r.status("read", &in.InHeader, err)
	}
	if f.use != nil {
		f.use.Asked(n)
	}
	return readResult(buf[:n]), fuse.OK
}

// result is bytes in the request's own buffer. It is pooled, as Done says that
// nobody needs it any more.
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
	appending := in.Flags&syscall.O_APPEND != 0 && !cached
	if appending {
		var err error
		if file, err = r.appender(f); err != nil {
			return 0, r.status("write", &in.InHeader, err)
		}
	}
	ctx := killable(r, cancel, &in.InHeader)
	defer ctx.end()
	n, err := file.WriteAt(ctx, data, int64(in.Offset))
	err = cmp.Or(err, r.written(&in.InHeader, f, in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0))
	if n < len(data) { // the kernel's pages have bytes that the file does not
		r.inval.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: f.ino, Off: int64(in.Offset), Len: int64(len(data))})
	}
	if err != nil && n == 0 {
		return 0, r.status("write", &in.InHeader, err)
	}
	if appending {
		r.checkAppend(file, f.ino, int64(in.Offset)+int64(n))
	}
	return uint32(n), fuse.OK
}

// Writev implements fuse.RawFileSystem. Nobody calls it: data comes in one piece.
func (*raw) Writev(<-chan struct{}, *fuse.WriteIn, [][]byte) (uint32, fuse.Status) {
	return 0, fuse.ENOSYS
}

// appender is the handle that O_APPEND writes with: vfs finds the end of the
// file then and there, which another door may have moved. The flag is of each
// write, not of the handle: fcntl(2) changes it.
func (r *raw) appender(f *fileHandle) (vfs.File, error) {
	f.opening.Lock()
	defer f.opening.Unlock()
	if a := f.appender.Load(); a != nil {
		return *a, nil
	}
	flags := f.flags&^(vfs.OpenTrunc|vfs.OpenExcl) | vfs.OpenAppend
	a, err := r.fs.Open(r.patient(nil), f.cred, f.ino, flags)
	if err != nil {
		return nil, err
	}
	if !btimeAtOpen(a).Equal(btimeAtOpen(f.file)) { // a server that has gone back may have given the number to another file
		if _, err := f.file.Attr(r.patient(nil)); err != nil {
			_ = a.Close() // nothing was written
			return nil, err
		}
	}
	f.appender.Store(&a)
	return a, nil
}

// btimeAtOpen returns the creation time of a remote file without a call, and zero for other files.
func btimeAtOpen(f vfs.File) time.Time {
	if o, ok := f.(attributed); ok {
		return o.OpenAttr().Btime
	}
	return time.Time{}
}

// checkAppend drops the pages the kernel wrote at what it took for the end of
// the file, where the end was elsewhere.
func (r *raw) checkAppend(file vfs.File, ino fsapi.Ino, end int64) {
	if a, err := file.Attr(r.patient(nil)); err != nil || a.Size != end {
		r.inval.changed(fsapi.Change{Kind: fsapi.ChangeContent, Ino: ino, Len: -1})
	}
}

// handles calls fn with each vfs.File of f until one fails.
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
func (r *raw) Flush(_ <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	owner := r.owner(in.LockOwner)
	r.flushed(f, in.LockOwner)
	err := f.handles(func(v vfs.File) error { return v.Flush(r.patient(&in.InHeader), owner) })
	if f.flags&vfs.OpenWrite != 0 {
		r.publish(&in.InHeader, 0)
	}
	return r.status("flush", &in.InHeader, err)
}

// fsyncDataOnly is FUSE_FSYNC_FDATASYNC.
const fsyncDataOnly = 1

// Fsync implements fuse.RawFileSystem.
func (r *raw) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	dataOnly := in.FsyncFlags&fsyncDataOnly != 0
	return r.published("fsync", &in.InHeader, 0, f.handles(func(v vfs.File) error {
		err := v.Sync(r.once(cancel, &in.InHeader), dataOnly)
		if retry(err, in.Pid) {
			ctx := killable(r, cancel, &in.InHeader)
			defer ctx.end()
			err = v.Sync(ctx, dataOnly)
		}
		return err
	}))
}

// Release implements fuse.RawFileSystem.
func (r *raw) Release(_ <-chan struct{}, in *fuse.ReleaseIn) { r.closeFile(in.Fh) }

func (r *raw) closeFile(fh uint64) {
	f := r.files.drop(fh)
	if f == nil {
		return
	}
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
	return r.published("fallocate", &in.InHeader, 0, cmp.Or(err, r.written(&in.InHeader, f, in.Uid != 0)))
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
	off, err := f.file.Seek(r.once(cancel, &in.InHeader), int64(in.Offset), hole)
	if retry(err, in.Pid) {
		off, err = f.file.Seek(r.patient(&in.InHeader), int64(in.Offset), hole)
	}
	out.Offset = uint64(off)
	return r.status("lseek", &in.InHeader, err)
}

// maxCopy bounds what one request copies, so that its length fits the answer
// and a signal is not kept waiting for long.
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
	err = cmp.Or(err, r.written(&in.InHeader, to, in.Uid != 0))
	if err != nil && n == 0 {
		return 0, r.status("copy_file_range", &in.InHeader, err)
	}
	return uint32(n), fuse.OK
}
