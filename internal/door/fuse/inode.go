//go:build linux

package fuse

import (
	"context"
	"errors"
	"math"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Lookup implements fuse.RawFileSystem. For a missing name it replies with NodeId 0, which the kernel caches as
// a negative entry.
func (r *raw) Lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	r.inval.begin()
	defer r.inval.end()
	if name == "." {
		return r.lookupHandle(cancel, h, out)
	}
	if r.pages.isAlias(h, name) {
		return r.pages.lookupAlias(cancel, h, name, out)
	}
	c := r.creds.of(h)
	r.inval.history.noteName(ino(h), name)
	a, err := r.fs.Lookup(r.interruptible(cancel, h), c, ino(h), name)
	if retry(err, h.Pid) {
		a, err = r.fs.Lookup(r.uninterruptible(h), c, ino(h), name)
	}
	if err != nil {
		if fsapi.KindOf(err) == fsapi.NotExist && cacheable(ino(h)) {
			out.NodeId = 0
			if r.contended(ino(h)) { // not cached, so there is nothing to invalidate later
				return fuse.OK
			}
			if r.o.Shared { // first, so that a change either finds the name or keeps it from being cached
				r.inval.negative.add(ino(h), name, r.o.NegativeTimeout)
			}
			if hist := r.inval.history; hist.mayCache(hist.nameKey(ino(h), name), listKey(ino(h))) {
				out.SetEntryTimeout(r.cacheTimeout(r.o.NegativeTimeout, ino(h)))
				r.cached.note(cachedEntry{Dir: ino(h)}, name, r.o.NegativeTimeout)
			}
			return fuse.OK
		}
		return r.status("lookup", h, err)
	}
	r.fillEntry(out, &a, ino(h), name)
	return fuse.OK
}

// lookupHandle serves the lookup of "." that FUSE_EXPORT_SUPPORT defines. The kernel sends it for an inode that
// it has forgotten, when a program presents its file handle (open_by_handle_at(2), or an NFS server). An
// unlinked inode is ESTALE, even while it is in the trash.
func (r *raw) lookupHandle(cancel <-chan struct{}, h *fuse.InHeader, out *fuse.EntryOut) fuse.Status {
	a, err := r.attr(cancel, h, 0)
	if kind := fsapi.KindOf(err); err != nil && kind != fsapi.NotExist && kind != fsapi.Stale {
		return r.status("lookup", h, err)
	}
	if err != nil || a.Nlink == 0 {
		return fuse.Status(syscall.ESTALE)
	}
	r.fillEntry(out, &a, a.Ino, ".")
	return fuse.OK
}

// GetAttr implements fuse.RawFileSystem.
func (r *raw) GetAttr(cancel <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	fh := uint64(0)
	if in.Flags()&fuse.FUSE_GETATTR_FH != 0 {
		fh = in.Fh()
	}
	a, err := r.attr(cancel, &in.InHeader, fh)
	if err != nil {
		return r.status("getattr", &in.InHeader, err)
	}
	r.fillAttrOut(out, &a)
	return fuse.OK
}

// Statx implements fuse.RawFileSystem. The kernel sends STATX when a program requests the birth time.
func (r *raw) Statx(cancel <-chan struct{}, in *fuse.StatxIn, out *fuse.StatxOut) fuse.Status {
	fh := uint64(0)
	if in.GetattrFlags&fuse.FUSE_GETATTR_FH != 0 {
		fh = in.Fh
	}
	a, err := r.attr(cancel, &in.InHeader, fh)
	if err != nil {
		return r.status("statx", &in.InHeader, err)
	}
	r.inval.awaitRecall(&a)
	fillStatx(&out.Statx, &a)
	r.noteMode(&a)
	if cacheable(a.Ino) {
		out.SetTimeout(r.cacheTimeout(r.o.AttrTimeout, a.Ino))
		r.cached.note(cachedEntry{Ino: a.Ino}, "", r.o.AttrTimeout)
	}
	return fuse.OK
}

// attr returns the attributes of the request's inode, through the open file fh if there is one.
func (r *raw) attr(cancel <-chan struct{}, h *fuse.InHeader, fh uint64) (fsapi.Attr, error) {
	if f := r.files.get(fh); f != nil && f.ino == ino(h) {
		a, err := f.file.Attr(r.interruptible(cancel, h))
		if retry(err, h.Pid) {
			a, err = f.file.Attr(r.uninterruptible(h))
		}
		return a, err
	}
	a, err := r.fs.Getattr(r.interruptible(cancel, h), ino(h))
	if retry(err, h.Pid) {
		a, err = r.fs.Getattr(r.uninterruptible(h), ino(h))
	}
	if errors.Is(err, fsapi.Stale) {
		// fstat(2) names no handle, and a file that a remote client serves from its cache is known only to its handle.
		r.files.each(func(_ uint64, f *fileHandle) {
			if err != nil && f.ino == ino(h) {
				if open, ferr := f.file.Attr(r.uninterruptible(h)); ferr == nil {
					a, err = open, nil
				}
			}
		})
	}
	return a, err
}

// SetAttr implements fuse.RawFileSystem. The kernel leaves clearing setuid and
// setgid to vfs (FUSE_HANDLE_KILLPRIV_V2), which does so by the caller's ids.
func (r *raw) SetAttr(cancel <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if own := r.selfTruncateOf(&in.InHeader); own != nil {
		return r.replySelfTruncate(&in.InHeader, own, out)
	}
	s, err := setAttr(in)
	if err != nil {
		return r.status("setattr", &in.InHeader, err)
	}
	if f := r.files.get(in.Fh); f != nil && in.Valid&fuse.FATTR_FH != 0 && s.Size != nil && f.failure() != nil {
		return r.status("setattr", &in.InHeader, f.failure())
	}
	c := r.creds.of(&in.InHeader)
	ctx := killable(r, cancel, &in.InHeader)
	defer ctx.end()
	a, err := r.setattr(ctx, &in.InHeader, c, ino(&in.InHeader), s)
	if err == nil && s.Size != nil && in.Valid&fuse.FATTR_KILL_SUIDGID != 0 {
		err = r.dropSetID(&in.InHeader, c, &a)
	}
	if err != nil {
		if in.Valid&^fuse.FATTR_FH == flushTimes && fsapi.KindOf(err) == fsapi.Stale {
			return fuse.OK
		}
		return r.status("setattr", &in.InHeader, err)
	}
	r.publish(&in.InHeader, 0)
	r.fillAttrOut(out, &a)
	return fuse.OK
}

// setattr is vfs.FS.Setattr, and records the change for the next process.
func (r *raw) setattr(ctx context.Context, h *fuse.InHeader, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	before := r.names.counter(ctx, ino)
	a, err := r.fs.Setattr(ctx, c, ino, s)
	if err != nil {
		return a, err
	}
	if ch := setattrChange(&s, &a); ch.Flags != 0 {
		r.names.record(h, ch, before, ino)
	}
	if s.Size != nil {
		r.noteTruncation(ino, h.Uid, *s.Size)
	} else if a.Type == fsapi.TypeRegular && setsTimes(&s) && !r.o.Shared { // there, a file that is only touched would break
		r.unsynced.note(write{Ino: ino, Kind: writeTimes}, h.Uid, nil)
	}
	return a, nil
}

// flushTimes is the mask of the SETATTR with which the kernel writes back cached timestamps (fuse_flush_times).
// It sends that even for an inode that has been deleted, and an error would make syncfs(2) fail.
const flushTimes = fuse.FATTR_MTIME | fuse.FATTR_CTIME

// setAttr converts a SETATTR request.
func setAttr(in *fuse.SetAttrIn) (vfs.SetAttr, error) {
	var s vfs.SetAttr
	if m, ok := in.GetMode(); ok {
		s.Mode = &m
	}
	if u, ok := in.GetUID(); ok {
		s.Uid = &u
	}
	if g, ok := in.GetGID(); ok {
		s.Gid = &g
	}
	if z, ok := in.GetSize(); ok {
		if z > math.MaxInt64 {
			return s, fsapi.Errorf(fsapi.FileTooBig, "a size of %d bytes", z)
		}
		size := int64(z)
		s.Size = &size
	}
	s.TouchAtime = in.Valid&fuse.FATTR_ATIME_NOW != 0
	s.TouchMtime = in.Valid&fuse.FATTR_MTIME_NOW != 0
	if in.Valid&fuse.FATTR_ATIME != 0 && !s.TouchAtime {
		s.Atime = stamp(in.Atime, in.Atimensec)
	}
	if in.Valid&fuse.FATTR_MTIME != 0 && !s.TouchMtime {
		s.Mtime = stamp(in.Mtime, in.Mtimensec)
	}
	if in.Valid&fuse.FATTR_CTIME != 0 {
		s.Ctime = stamp(in.Ctime, in.Ctimensec)
	}
	return s, nil
}

func stamp(sec uint64, nsec uint32) *time.Time {
	t := time.Unix(int64(sec), int64(nsec))
	return &t
}

// Access implements fuse.RawFileSystem. The kernel does not send ACCESS to a mount with default_permissions.
func (r *raw) Access(_ <-chan struct{}, in *fuse.AccessIn) fuse.Status {
	return r.status("access", &in.InHeader,
		r.fs.Access(r.uninterruptible(&in.InHeader), r.creds.of(&in.InHeader), ino(&in.InHeader), in.Mask&7))
}

// Readlink implements fuse.RawFileSystem.
func (r *raw) Readlink(cancel <-chan struct{}, h *fuse.InHeader) ([]byte, fuse.Status) {
	target, err := r.fs.Readlink(r.interruptible(cancel, h), ino(h))
	if retry(err, h.Pid) {
		target, err = r.fs.Readlink(r.uninterruptible(h), ino(h))
	}
	return []byte(target), r.status("readlink", h, err)
}

// StatFs implements fuse.RawFileSystem.
func (r *raw) StatFs(cancel <-chan struct{}, h *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	s, err := r.fs.Statfs(r.interruptible(cancel, h), ino(h))
	if retry(err, h.Pid) {
		s, err = r.fs.Statfs(r.uninterruptible(h), ino(h))
	}
	if err != nil {
		return r.status("statfs", h, err)
	}
	*out = fuse.StatfsOut{
		Blocks: blocks(s.Total), Bfree: blocks(s.Free), Bavail: blocks(s.Avail),
		Files: uint64(max(s.Inodes+s.InodesFree, 0)), Ffree: uint64(max(s.InodesFree, 0)),
		Bsize: ioSize, Frsize: ioSize, NameLen: fsapi.MaxName,
	}
	return fuse.OK
}

func blocks(n int64) uint64 { return uint64(max(n, 0)) / ioSize }

// Ioctl implements fuse.RawFileSystem. No ioctl is supported.
func (r *raw) Ioctl(<-chan struct{}, *fuse.IoctlIn, []byte, *fuse.IoctlOut, []byte) fuse.Status {
	return fuse.Status(syscall.ENOTTY)
}
