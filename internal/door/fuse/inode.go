//go:build linux

package fuse

import (
	"errors"
	"math"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Lookup implements fuse.RawFileSystem. That a name does not exist is an answer
// that the kernel caches too.
func (r *raw) Lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	r.inval.begin()
	defer r.inval.end()
	if name == "." {
		return r.lookupHandle(cancel, h, out)
	}
	c := r.creds.of(h)
	r.inval.past.noteName(ino(h), name)
	a, err := r.fs.Lookup(r.once(cancel, h), c, ino(h), name)
	if retry(err, h.Pid) {
		a, err = r.fs.Lookup(r.patient(h), c, ino(h), name)
	}
	if err != nil {
		if fsapi.KindOf(err) == fsapi.NotExist && cached(ino(h)) {
			if out.NodeId = 0; r.disputed(ino(h)) { // not cached, so there is nothing to invalidate later
				return fuse.OK
			}
			if r.o.Shared { // first, so that a change either finds the name or keeps it from being cached
				r.inval.absent.add(ino(h), name, r.o.NegativeTimeout)
			}
			if past := r.inval.past; past.mayCache(past.nameKey(ino(h), name), listKey(ino(h))) {
				out.SetEntryTimeout(r.undisputed(r.o.NegativeTimeout, ino(h)))
			}
			return fuse.OK
		}
		return r.status("lookup", h, err)
	}
	r.fillEntry(out, &a, ino(h))
	return fuse.OK
}

// lookupHandle finds an inode that the kernel has forgotten and a program has a
// handle of (open_by_handle_at(2), an NFS server): FUSE_EXPORT_SUPPORT. What has no
// name any more is gone for it, also while it lies in the trash.
func (r *raw) lookupHandle(cancel <-chan struct{}, h *fuse.InHeader, out *fuse.EntryOut) fuse.Status {
	a, err := r.attr(cancel, h, 0)
	if kind := fsapi.KindOf(err); err != nil && kind != fsapi.NotExist && kind != fsapi.Stale {
		return r.status("lookup", h, err)
	}
	if err != nil || a.Nlink == 0 {
		return fuse.Status(syscall.ESTALE)
	}
	r.fillEntry(out, &a, a.Ino)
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

// Statx implements fuse.RawFileSystem: the kernel asks where a program wants
// the time of creation.
func (r *raw) Statx(cancel <-chan struct{}, in *fuse.StatxIn, out *fuse.StatxOut) fuse.Status {
	fh := uint64(0)
	if in.GetattrFlags&fuse.FUSE_GETATTR_FH != 0 {
		fh = in.Fh
	}
	a, err := r.attr(cancel, &in.InHeader, fh)
	if err != nil {
		return r.status("statx", &in.InHeader, err)
	}
	fillStatx(&out.Statx, &a)
	r.noteMode(&a)
	if cached(a.Ino) {
		out.SetTimeout(r.undisputed(r.o.AttrTimeout, a.Ino))
	}
	return fuse.OK
}

// attr asks the open file where the kernel names one, else the inode.
func (r *raw) attr(cancel <-chan struct{}, h *fuse.InHeader, fh uint64) (fsapi.Attr, error) {
	if f := r.files.get(fh); f != nil && f.ino == ino(h) {
		a, err := f.file.Attr(r.once(cancel, h))
		if retry(err, h.Pid) {
			a, err = f.file.Attr(r.patient(h))
		}
		return a, err
	}
	a, err := r.fs.Getattr(r.once(cancel, h), ino(h))
	if retry(err, h.Pid) {
		a, err = r.fs.Getattr(r.patient(h), ino(h))
	}
	if errors.Is(err, fsapi.Stale) {
		// fstat(2) names no handle, and a file that a remote client serves from its cache is known only to its handle.
		r.files.each(func(_ uint64, f *fileHandle) {
			if err != nil && f.ino == ino(h) {
				if open, ferr := f.file.Attr(r.patient(h)); ferr == nil {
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
	if own := r.ownResize(&in.InHeader); own != nil {
		return r.resized(&in.InHeader, own, out)
	}
	s, err := setAttr(in)
	if err != nil {
		return r.status("setattr", &in.InHeader, err)
	}
	c := r.creds.of(&in.InHeader)
	ctx := killable(r, cancel, &in.InHeader)
	defer ctx.end()
	a, err := r.fs.Setattr(ctx, c, ino(&in.InHeader), s)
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

// flushTimes is what the kernel sends for an inode whose times it kept while
// holding writes back (fuse_flush_times). It does so too where the inode has
// lost its last name meanwhile, and takes an error as one of syncfs(2).
const flushTimes = fuse.FATTR_MTIME | fuse.FATTR_CTIME

// setAttr is the change of attributes that a request asks for.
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

// Access implements fuse.RawFileSystem. With default_permissions the kernel
// does not ask.
func (r *raw) Access(_ <-chan struct{}, in *fuse.AccessIn) fuse.Status {
	return r.status("access", &in.InHeader,
		r.fs.Access(r.patient(&in.InHeader), r.creds.of(&in.InHeader), ino(&in.InHeader), in.Mask&7))
}

// Readlink implements fuse.RawFileSystem.
func (r *raw) Readlink(cancel <-chan struct{}, h *fuse.InHeader) ([]byte, fuse.Status) {
	target, err := r.fs.Readlink(r.once(cancel, h), ino(h))
	if retry(err, h.Pid) {
		target, err = r.fs.Readlink(r.patient(h), ino(h))
	}
	return []byte(target), r.status("readlink", h, err)
}

// StatFs implements fuse.RawFileSystem.
func (r *raw) StatFs(cancel <-chan struct{}, h *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	s, err := r.fs.Statfs(r.once(cancel, h), ino(h))
	if retry(err, h.Pid) {
		s, err = r.fs.Statfs(r.patient(h), ino(h))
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

// Ioctl implements fuse.RawFileSystem: there are none.
func (r *raw) Ioctl(<-chan struct{}, *fuse.IoctlIn, []byte, *fuse.IoctlOut, []byte) fuse.Status {
	return fuse.Status(syscall.ENOTTY)
}
