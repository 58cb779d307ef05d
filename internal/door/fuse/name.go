//go:build linux

package fuse

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// make answers every request for a new inode that is not opened at once.
func (r *raw) make(op string, h *fuse.InHeader, name string, n vfs.NewNode, out *fuse.EntryOut) fuse.Status {
	r.inval.begin()
	defer r.inval.end()
	r.inval.history.noteName(ino(h), name)
	head := changeHead{Kind: changeMake, Ino: ino(h), Type: n.Type, Mode: n.Mode, Umask: n.Umask, Rdev: n.Rdev}
	a, err := r.execute(r.uninterruptible(h), h, &change{head, name, n.Target})
	if err != nil {
		return r.status(op, h, err)
	}
	r.inval.negative.drop(ino(h), name)
	r.fillEntry(out, &a, ino(h), name)
	r.publish(h, 0)
	return fuse.OK
}

// Mknod implements fuse.RawFileSystem.
func (r *raw) Mknod(_ <-chan struct{}, in *fuse.MknodIn, name string, out *fuse.EntryOut) fuse.Status {
	t := typeOf(in.Mode)
	if in.Mode&syscall.S_IFMT == 0 {
		t = fsapi.TypeRegular
	}
	if t == 0 || t == fsapi.TypeDirectory || t == fsapi.TypeSymlink {
		return fuse.EINVAL
	}
	return r.make("mknod", &in.InHeader, name, vfs.NewNode{
		Type: t, Mode: in.Mode & fsapi.ModeMask, Umask: in.Umask, Rdev: in.Rdev,
	}, out)
}

// Mkdir implements fuse.RawFileSystem.
func (r *raw) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	return r.make("mkdir", &in.InHeader, name, vfs.NewNode{
		Type: fsapi.TypeDirectory, Mode: in.Mode & fsapi.ModeMask, Umask: in.Umask,
	}, out)
}

// Symlink implements fuse.RawFileSystem.
func (r *raw) Symlink(_ <-chan struct{}, h *fuse.InHeader, target, name string, out *fuse.EntryOut) fuse.Status {
	if len(target) > fsapi.MaxSymlink {
		return fuse.Status(syscall.ENAMETOOLONG)
	}
	return r.make("symlink", h, name, vfs.NewNode{Type: fsapi.TypeSymlink, Mode: 0o777, Target: target}, out)
}

// Link implements fuse.RawFileSystem.
func (r *raw) Link(_ <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	r.inval.begin()
	defer r.inval.end()
	r.inval.history.noteName(ino(&in.InHeader), name)
	head := changeHead{Kind: changeLink, Ino: ino(&in.InHeader), Other: fsapi.Ino(in.Oldnodeid)}
	a, err := r.execute(r.uninterruptible(&in.InHeader), &in.InHeader, &change{head, name, ""})
	if err != nil {
		return r.status("link", &in.InHeader, err)
	}
	r.fillEntry(out, &a, ino(&in.InHeader), name)
	r.publish(&in.InHeader, 0)
	return fuse.OK
}

// Unlink implements fuse.RawFileSystem.
func (r *raw) Unlink(_ <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	_, err := r.execute(r.uninterruptible(h), h, &change{changeHead{Kind: changeUnlink, Ino: ino(h)}, name, ""})
	return r.publishStatus("unlink", h, 0, err)
}

// Rmdir implements fuse.RawFileSystem.
func (r *raw) Rmdir(_ <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	_, err := r.execute(r.uninterruptible(h), h, &change{changeHead{Kind: changeRmdir, Ino: ino(h)}, name, ""})
	return r.publishStatus("rmdir", h, 0, err)
}

// Rename implements fuse.RawFileSystem: RENAME, and RENAME2 with the flags of
// renameat2(2). There are no whiteouts.
func (r *raw) Rename(cancel <-chan struct{}, in *fuse.RenameIn, from, to string) fuse.Status {
	flags := vfs.RenameFlags(in.Flags)
	if flags&^(vfs.RenameNoReplace|vfs.RenameExchange) != 0 {
		return fuse.EINVAL
	}
	h, toDir := &in.InHeader, fsapi.Ino(in.Newdir)
	ctx := killable(r, cancel, h)
	defer ctx.end()
	r.inval.history.noteName(toDir, to)
	err := r.unsynced.checkWhole(ctx, r.creds.of(h), ino(h), from)
	if err == nil {
		_, err = r.execute(ctx, h, &change{changeHead{Kind: changeRename, Ino: ino(h), Other: toDir, Flags: in.Flags}, from, to})
	}
	if err == nil {
		r.cached.note(cachedEntry{toDir, anyIno}, to, r.o.EntryTimeout)
		r.inval.negative.drop(toDir, to)
		r.inval.renames.add(entry{ino(h), from}, entry{toDir, to})
		if flags&vfs.RenameExchange != 0 {
			r.cached.note(cachedEntry{ino(h), anyIno}, from, r.o.EntryTimeout)
			r.inval.renames.add(entry{toDir, to}, entry{ino(h), from})
		}
	}
	return r.publishStatus("rename", h, toDir, err)
}
