//go:build linux

package fuse

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// An invalidation alone does not give the kernel a file's new size, which it needs for read(2), SEEK_END and O_APPEND. It
// discards the answer to GETATTR if another invalidation arrived meanwhile, and goes on with the old size. With
// Options.Writeback it ignores the size in every answer (fuse_change_attributes in fs/fuse/inode.c).

// maxWritten bounds invalidator.written.
const maxWritten = 1 << 16

// wroteLocked notes that another door changed a file up to an offset. REQUIRES v.mu.
func (v *invalidator) wroteLocked(i fsapi.Ino, end int64) {
	for other := range v.written { // any
		if len(v.written) < maxWritten {
			break
		}
		delete(v.written, other)
		v.forgot = true
	}
	v.written[i] = max(v.written[i], end)
	v.wrote.Store(true)
}

// restoreWritten undoes takeWritten.
func (v *invalidator) restoreWritten(i fsapi.Ino, end int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.written[i] = max(v.written[i], end)
}

// takeWritten returns and resets the end offset of the other doors' changes of a file, which is 0 if there were
// none. unsure reports that changes may have been forgotten.
func (v *invalidator) takeWritten(i fsapi.Ino) (end int64, unsure bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	end = v.written[i]
	delete(v.written, i)
	return end, v.forgot
}

// sizeLock serializes syncSize for a stripe of the inodes.
type sizeLock struct {
	sync.Mutex
	ino atomic.Uint64 // the holder's file, or 0
}

func (v *invalidator) sizeLockOf(i fsapi.Ino) *sizeLock {
	return &v.syncing[uint64(i)%uint64(len(v.syncing))]
}

// sizeIsStale reports whether syncSize has work to do for a file, or is still doing it. Unlike syncSize, it does not
// wait for other files of the stripe.
func (v *invalidator) sizeIsStale(i fsapi.Ino) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.written[i] > 0 || v.sizeLockOf(i).ino.Load() == uint64(i)
}

// syncSize corrects the size that the kernel has of a file, if another door changed the file.
func (r *raw) syncSize(ctx context.Context, f *fileHandle) error {
	mu := r.inval.sizeLockOf(f.ino)
	mu.Lock() // a second caller finds nothing written, and must not return before the first
	defer mu.Unlock()
	mu.ino.Store(uint64(f.ino))
	defer mu.ino.Store(0)
	end, unsure := r.inval.takeWritten(f.ino)
	switch {
	case r.writeback && (end > 0 || unsure):
		err := r.resize(f)
		if err != nil {
			r.inval.restoreWritten(f.ino, toEnd)
			return fsapi.Errorf(fsapi.IO,
				"another door changed inode %d, and the kernel's size of it cannot be corrected (%v): set writeback = false in [fuse]",
				f.ino, err)
		}
	case end > 0:
		// If the handle was closed meanwhile or the time is up, the next caller tries again.
		if err := r.extend(ctx, f, end); errors.Is(err, fsapi.BadHandle) || ctx.Err() != nil {
			r.inval.restoreWritten(f.ino, end)
		}
	}
	return nil
}

// syncWritable is syncSize for all files that are open for writing. A lock may guard any of them, and a wrong size puts
// a write into the wrong place.
func (r *raw) syncWritable() {
	r.scanning.Lock() // as in syncSize
	defer r.scanning.Unlock()
	if !r.inval.wrote.Swap(false) {
		return
	}
	r.files.each(func(_ uint64, f *fileHandle) {
		if f.flags&vfs.OpenWrite != 0 && r.inval.sizeIsStale(f.ino) {
			_ = r.syncSize(r.uninterruptible(nil), f) // it may be closed by now; a lock of the file itself reports the error
		}
	})
}

// sizeOnOpen calls syncSize for a file that is being opened. On a writeback mount, the kernel would otherwise keep
// its stale size forever. On others it asks again before a read, but not before copy_file_range(2), which would
// silently end at the stale size. O_TRUNC is skipped: the kernel sets the size itself, and has the inode locked.
func (r *raw) sizeOnOpen(f *fileHandle) {
	if !r.inval.sawChange.Load() || f.flags&vfs.OpenTrunc != 0 || !cacheable(f.ino) {
		return
	}
	if !r.writeback && f.flags&vfs.OpenRead == 0 {
		return
	}
	r.inval.awaitInode(f.ino)
	if !r.writeback && !r.inval.sizeIsStale(f.ino) {
		return
	}
	ctx, cancel := context.WithTimeout(r.uninterruptible(nil), stuckAfter) // an open must not wait out a drive's outage
	defer cancel()
	if err := r.syncSize(ctx, f); err != nil {
		r.log.Warn("a file is opened with an outdated size", "err", err)
	}
}

// extend raises the kernel's size of a file to end, or to the file's size if that is less, by storing the last byte in
// the page cache. An error need not fail the lock: the kernel still asks for the size by itself.
func (r *raw) extend(ctx context.Context, f *fileHandle, end int64) (err error) {
	file := f.file
	if f.flags&vfs.OpenRead == 0 {
		if file, err = r.fs.Open(ctx, f.cred, f.ino, vfs.OpenRead|vfs.OpenNoAtime|vfs.OpenScan); err != nil {
			return err
		}
		defer func() { _ = file.Close() }()
	}
	if end == toEnd {
		a, err := file.Attr(ctx)
		if end = a.Size; err != nil || end == 0 {
			return err
		}
	}
	node, last := uint64(f.ino), make([]byte, 1)
	r.inval.k.InodeNotify(node, end-1, 1) // a mapping may have changed the byte: this writes it back
	if n, err := file.ReadAt(ctx, last, end-1); n == 0 || err != nil {
		return err
	}
	r.inval.k.StoreNotify(node, end-1, last)
	r.inval.k.InodeNotify(node, end-1, 1) // the byte may be outdated by now
	return nil
}

// selfTruncate is a truncate(2) that the server makes on its own mount. With Options.Writeback, only the reply
// to a truncation replaces the kernel's size. The resulting SETATTR changes nothing in the volume.
type selfTruncate struct {
	fd   int   // of the file, with O_PATH
	size int64 // the kernel's, before its dirty pages were written back
}

// resize sets the kernel's size of a file to the volume's, on a mount with Options.Writeback. A file without a name cannot
// be reached, and keeps its size.
func (r *raw) resize(f *fileHandle) error {
	defer r.conn.WaitsForRequests()()
	fd, err := r.openOwn(f)
	if fd < 0 {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	st, err := cachedStat(fd)
	if err != nil {
		return err
	}
	r.inval.k.InodeNotify(uint64(f.ino), 0, 0) // write dirty pages back, so that the volume's size includes them
	a, err := f.file.Attr(r.uninterruptible(nil))
	if err != nil || a.Size == int64(st.Size) {
		return err
	}
	runtime.LockOSThread() // the thread ID distinguishes this request from those of programs
	defer runtime.UnlockOSThread()
	tid := uint32(unix.Gettid())
	r.selfTruncates.Store(tid, &selfTruncate{fd, int64(st.Size)})
	defer r.selfTruncates.Delete(tid)
	return unix.Truncate("/proc/self/fd/"+strconv.Itoa(fd), a.Size)
}

// openOwn opens a file through the mount itself, with O_PATH. It returns -1 and no error if the file has no name.
func (r *raw) openOwn(f *fileHandle) (fd int, err error) {
	ctx := r.uninterruptible(nil)
	for range 3 { // the file may be renamed meanwhile
		var path string
		a, aerr := f.file.Attr(ctx)
		if aerr != nil || a.Nlink == 0 {
			return -1, aerr
		}
		if path, err = vfs.PathOf(ctx, r.fs, f.ino); err != nil {
			continue
		}
		path = r.o.Dir + path
		if fd, err = unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0); err != nil {
			continue
		}
		// Any other file that the path leads to would really be truncated.
		st, serr := cachedStat(fd)
		if serr == nil && unix.Mkdev(st.Dev_major, st.Dev_minor) == r.state.Dev && st.Ino == a.Serial() {
			return fd, nil
		}
		err = errors.Join(fmt.Errorf("%s is another file", path), serr, unix.Close(fd))
	}
	return -1, err
}

// cachedStat returns the kernel's cached attributes of a file, without causing a request.
func cachedStat(fd int) (st unix.Statx_t, err error) {
	err = unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE|unix.STATX_INO, &st)
	return st, err
}

// selfTruncateOf returns the selfTruncate that caused a request, or nil if the request comes from a program.
func (r *raw) selfTruncateOf(h *fuse.InHeader) *selfTruncate {
	if !r.writeback {
		return nil
	}
	v, _ := r.selfTruncates.Load(h.Pid)
	own, _ := v.(*selfTruncate)
	return own
}

// replySelfTruncate answers the SETATTR of a selfTruncate with the file's real size. The kernel blocks writers
// until the reply.
func (r *raw) replySelfTruncate(h *fuse.InHeader, own *selfTruncate, out *fuse.AttrOut) fuse.Status {
	a, err := r.fs.Getattr(r.uninterruptible(nil), ino(h))
	if err != nil {
		return r.status("setattr", h, err)
	}
	st, err := cachedStat(own.fd)
	if err != nil {
		return r.status("setattr", h, err)
	}
	if now := int64(st.Size); now != own.size { // a program has written beyond the end, into pages that are still dirty
		a.Size = max(a.Size, now)
	}
	r.fillAttrOut(out, &a)
	return fuse.OK
}
