package follower

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/ondemand"
)

// FS is a volume at the leader, except for the reads of a request that Reads.Begin has started. Safe for concurrent use.
type FS struct {
	*ondemand.FS
	// Volume returns the number of the volume in this node's copy of the metadata; 0: the copy does not have it.
	Volume func() fsapi.VolumeID
}

var (
	_ vfs.FS       = (*FS)(nil)
	_ vfs.Combiner = (*FS)(nil)
)

// view returns the view for a call on an inode, or nil if the leader must answer.
func (fs *FS) view(ctx context.Context, ino fsapi.Ino) *view {
	if v := viewOf(ctx, fs.Volume()); v != nil && v.accepts(nil, ino) {
		return v
	}
	return nil
}

// read makes a call that depends on one inode.
func read[T any](ctx context.Context, fs *FS, ino fsapi.Ino, call func(vfs.FS) (T, error)) (T, error) {
	if v := fs.view(ctx, ino); v != nil {
		if out, err := call(v.fs); v.accepts(err) {
			return out, err
		}
	}
	return call(fs.FS)
}

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, _, err := fs.LookupXattrs(ctx, c, dir, name, nil)
	return a, err
}

// LookupXattrs implements vfs.Combiner.
func (fs *FS) LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (fsapi.Attr, vfs.Xattrs, error) {
	if v := fs.view(ctx, dir); v != nil {
		if a, err := v.fs.Lookup(ctx, c, dir, name); err != nil && v.accepts(err) || err == nil && v.accepts(nil, a.Ino) {
			return a, vfs.Xattrs{}, err
		}
	}
	if xattrs == nil {
		a, err := fs.FS.Lookup(ctx, c, dir, name)
		return a, vfs.Xattrs{}, err
	}
	return fs.FS.LookupXattrs(ctx, c, dir, name, xattrs)
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	return read(ctx, fs, ino, func(at vfs.FS) (fsapi.Attr, error) { return at.Getattr(ctx, ino) })
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	_, err := read(ctx, fs, ino, func(at vfs.FS) (struct{}, error) { return struct{}{}, at.Access(ctx, c, ino, want) })
	return err
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	return read(ctx, fs, ino, func(at vfs.FS) (string, error) { return at.Readlink(ctx, ino) })
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	return read(ctx, fs, ino, func(at vfs.FS) ([]byte, error) { return at.Getxattr(ctx, c, ino, name) })
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	return read(ctx, fs, ino, func(at vfs.FS) ([]string, error) { return at.Listxattr(ctx, c, ino) })
}

// HardLinks implements vfs.LinkLister.
func (fs *FS) HardLinks(ctx context.Context, ino fsapi.Ino) ([]vfs.HardLink, error) {
	if v := fs.view(ctx, ino); v != nil {
		if list, err := v.fs.HardLinks(ctx, ino); v.accepts(err) {
			return list, err
		}
	}
	return fs.FS.HardLinks(ctx, ino)
}

// Parent implements vfs.FS.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	link, err := read(ctx, fs, ino, func(at vfs.FS) (l vfs.HardLink, err error) {
		l.Dir, l.Name, err = at.Parent(ctx, ino)
		return l, err
	})
	return link.Dir, link.Name, err
}

// maxFileBytes is the size of the largest file that is opened here. Doors read that much before they begin to answer.
const maxFileBytes = 1 << 20

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if f := fs.openHere(ctx, c, ino, flags); f != nil {
		return f, nil
	}
	return fs.FS.Open(ctx, c, ino, flags)
}

// OpenAndRead implements vfs.Combiner.
func (fs *FS) OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (vfs.File, int, error) {
	if f := fs.openHere(ctx, c, ino, vfs.OpenRead|vfs.OpenStable); f != nil {
		return f, 0, nil
	}
	return fs.FS.OpenAndRead(ctx, c, ino, p, off)
}

// openHere returns a stable handle of a small file, or nil if the leader must open it. Only the leader stores access
// times, so it also opens the files whose policy asks for exact ones.
func (fs *FS) openHere(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) vfs.File {
	v := fs.view(ctx, ino)
	if v == nil {
		return nil
	}
	a, err := v.fs.Getattr(ctx, ino)
	if err == nil && a.Size <= maxFileBytes && flags&^(vfs.OpenScan|vfs.OpenNoAtime) == vfs.OpenRead|vfs.OpenStable {
		if _, p, err := v.fs.EffectivePolicy(ctx, ino); err == nil && p.Atime != policy.StrictAtime {
			if f, err := v.fs.Open(ctx, c, ino, flags); err == nil {
				return &file{File: f, view: v, attr: a, reopen: func(ctx context.Context) (vfs.File, error) { return fs.FS.Open(ctx, c, ino, flags) }}
			}
		}
	}
	v.request.atLeader.Store(true)
	return nil
}

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	reopen := func(ctx context.Context) (vfs.Dir, error) { return fs.FS.OpenDir(ctx, c, ino) }
	if v := fs.view(ctx, ino); v != nil {
		d, err := v.fs.OpenDir(ctx, c, ino)
		if err == nil {
			return &dir{Dir: d, view: v, reopen: reopen}, nil
		}
		if v.accepts(err) {
			return nil, err
		}
	}
	return reopen(ctx)
}
