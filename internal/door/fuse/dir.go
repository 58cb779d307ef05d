//go:build linux

package fuse

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// OpenDir implements fuse.RawFileSystem. The kernel caches the listing until the directory changes. Replying
// ENOSYS would make the kernel stop sending OPENDIR, but it would then cache virtual directories too, and no
// handle would keep a directory alive that is removed while open.
func (r *raw) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	h := &in.InHeader
	if asksForBarrier(in) {
		if st := r.serveBarrier(cancel, h); !st.Ok() {
			return st
		}
	}
	r.closeUndelivered(h)
	cred := r.creds.of(h)
	if r.o.NoAtime || r.o.NoDirAtime || in.Flags&unix.O_NOATIME != 0 {
		quiet := *cred
		quiet.NoAtime = true
		cred = &quiet
	}
	d, err := r.fs.OpenDir(r.uninterruptible(&in.InHeader), cred, ino(h))
	if err != nil {
		return r.status("opendir", h, err)
	}
	handle := &dirHandle{dir: d, ino: ino(h)}
	if _, err = r.dirs.put(handle, func(fh uint64) (err error) {
		handle.number = fh | handleTag(h)
		handle.slot, err = r.recordHandle(h, handle.number, handle.ino, 0, time.Time{}, mountstate.HandleDir)
		return err
	}); err != nil {
		_ = d.Close()
		return r.status("opendir", h, err)
	}
	if out.Fh = handle.number; !cacheable(ino(h)) {
		return fuse.OK
	}
	r.cached.dropInheritedPages(ino(h))
	out.OpenFlags = fuse.FOPEN_CACHE_DIR
	if !r.o.Shared && r.inval.awaitInode(ino(h)) {
		out.OpenFlags |= fuse.FOPEN_KEEP_CACHE
	}
	return fuse.OK
}

// ReadDir implements fuse.RawFileSystem.
func (r *raw) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return r.readDir(in, false, func(e *fsapi.Dirent) bool { return out.AddDirEntry(dirEntry(e)) })
}

// ReadDirPlus implements fuse.RawFileSystem. ".", ".." and entries without attributes keep NodeId 0, so that
// the kernel does not treat them as lookups.
func (r *raw) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	r.inval.history.noteListing(ino(&in.InHeader))
	return r.readDir(in, true, func(e *fsapi.Dirent) bool {
		o := out.AddDirLookupEntry(dirEntry(e))
		if o == nil {
			return false
		}
		if e.Attr.Ino != 0 && e.Name != "." && e.Name != ".." {
			r.fillEntry(o, &e.Attr, ino(&in.InHeader), e.Name)
		}
		return true
	})
}

// readDir passes the entries after in.Offset to add, until add returns false because the reply is full.
func (r *raw) readDir(in *fuse.ReadIn, attrs bool, add func(*fsapi.Dirent) bool) fuse.Status {
	d := r.dirs.get(in.Fh)
	if d == nil {
		return fuse.EBADF
	}
	r.inval.begin()
	defer r.inval.end()
	dir, err := r.openedDir(&in.InHeader, d)
	if err != nil {
		return r.status("readdir", &in.InHeader, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return r.status("readdir", &in.InHeader, vfs.ResumeDir(r.uninterruptible(&in.InHeader), dir, in.Offset, attrs,
		func(e fsapi.Dirent) bool { return add(&e) }))
}

// openedDir returns the directory of a handle, and opens it if an earlier process has made the handle.
func (r *raw) openedDir(h *fuse.InHeader, d *dirHandle) (dir vfs.Dir, err error) {
	d.opening.Lock()
	defer d.opening.Unlock()
	if d.dir == nil {
		if dir, err = r.fs.OpenDir(r.uninterruptible(h), d.cred, d.ino); err == nil {
			d.dir = dir
		}
	}
	return d.dir, err
}

func (d *dirHandle) close() error {
	d.opening.Lock()
	defer d.opening.Unlock()
	if d.dir == nil {
		return nil
	}
	return d.dir.Close()
}

// dirEntry converts a directory entry. Its d_ino equals the st_ino that stat returns for the name.
func dirEntry(e *fsapi.Dirent) fuse.DirEntry {
	n := e.Ino.Serial()
	if e.Attr.Ino == e.Ino {
		n = e.Attr.Serial()
	}
	return fuse.DirEntry{Mode: format(e.Type), Name: e.Name, Ino: n, Off: e.Cookie}
}

// FsyncDir implements fuse.RawFileSystem.
func (r *raw) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	d := r.dirs.get(in.Fh)
	if d == nil {
		return fuse.EBADF
	}
	dir, err := r.openedDir(&in.InHeader, d)
	if err != nil {
		return r.status("fsyncdir", &in.InHeader, err)
	}
	point := r.unsynced.beforeSync(d.ino)
	err = dir.Sync(r.interruptible(cancel, &in.InHeader))
	if retry(err, in.Pid) {
		ctx := killable(r, cancel, &in.InHeader)
		defer ctx.end()
		err = dir.Sync(ctx)
	}
	if err == nil {
		r.unsynced.fsynced(point)
		err = r.unsynced.takeLoss(d.ino)
	}
	return r.status("fsyncdir", &in.InHeader, err)
}

// ReleaseDir implements fuse.RawFileSystem.
func (r *raw) ReleaseDir(in *fuse.ReleaseIn) { r.closeDir(in.Fh) }

func (r *raw) closeDir(fh uint64) {
	d := r.dirs.get(fh)
	if d == nil || d.number != fh {
		return
	}
	r.state.Handles.Remove(d.slot) // before another handle can have its place
	r.dirs.drop(fh)
	if err := d.close(); err != nil {
		r.log.Warn("closing a directory failed", "inode", d.ino, "err", err)
	}
}
