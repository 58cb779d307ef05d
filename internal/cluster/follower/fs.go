package follower

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/ondemand"
)

// FS is a vfs.FS that forwards calls to the leader, except for the common reads within a request started by
// Reads.Begin, which it tries on the local replica first. Safe for concurrent use.
type FS struct {
	*ondemand.FS
	// Location returns where the volume is now.
	Location func() Location
}

var (
	_ vfs.FS       = (*FS)(nil)
	_ vfs.Combiner = (*FS)(nil)
)

// view returns the request's view of this volume. It is nil outside Reads.Begin, which sends every call to the
// leader. If view.try returns ok, the replica has answered, and its error is final.
func (fs *FS) view(ctx context.Context) *view { return viewOf(ctx, fs.Location()) }

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (a fsapi.Attr, err error) {
	if ok, err := fs.view(ctx).try(dir, func(s *pinned) (err error) { a, err = s.lookup(ctx, c, dir, name); return err }); ok {
		return a, err
	}
	return fs.FS.Lookup(ctx, c, dir, name)
}

// LookupXattrs implements vfs.Combiner. A local lookup prefetches no xattrs: vfs.Xattrs.Get reads them on demand.
func (fs *FS) LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (a fsapi.Attr, x vfs.Xattrs, err error) {
	if ok, err := fs.view(ctx).try(dir, func(s *pinned) (err error) { a, err = s.lookup(ctx, c, dir, name); return err }); ok {
		return a, x, err
	}
	return fs.FS.LookupXattrs(ctx, c, dir, name, xattrs)
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, err error) {
	if ok, err := fs.view(ctx).try(ino, func(s *pinned) (err error) { a, err = s.fs.Getattr(ctx, ino); return err }); ok {
		return a, err
	}
	return fs.FS.Getattr(ctx, ino)
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) (value []byte, err error) {
	if ok, err := fs.view(ctx).try(ino, func(s *pinned) (err error) { value, err = s.fs.Getxattr(ctx, c, ino, name); return err }); ok {
		return value, err
	}
	return fs.FS.Getxattr(ctx, c, ino, name)
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	if ok, err := fs.view(ctx).try(ino, func(s *pinned) error { return s.fs.Access(ctx, c, ino, want) }); ok {
		return err
	}
	return fs.FS.Access(ctx, c, ino, want)
}

// Readlink implements vfs.FS, at the leader.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	fs.view(ctx).useLeader()
	return fs.FS.Readlink(ctx, ino)
}

// Listxattr implements vfs.FS, at the leader.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	fs.view(ctx).useLeader()
	return fs.FS.Listxattr(ctx, c, ino)
}

// HardLinks implements vfs.LinkLister, at the leader.
func (fs *FS) HardLinks(ctx context.Context, ino fsapi.Ino) ([]vfs.HardLink, error) {
	fs.view(ctx).useLeader()
	return fs.FS.HardLinks(ctx, ino)
}

// Parent implements vfs.FS.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	var l vfs.HardLink
	if ok, err := fs.view(ctx).try(ino, func(s *pinned) (err error) { l.Dir, l.Name, err = s.fs.Parent(ctx, ino); return err }); ok {
		return l.Dir, l.Name, err
	}
	return fs.FS.Parent(ctx, ino)
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if flags&^(vfs.OpenScan|vfs.OpenNoAtime) != vfs.OpenRead|vfs.OpenStable {
		fs.view(ctx).useLeader()
	} else if f, _, ok, err := fs.open(ctx, c, ino, flags, nil, 0); ok {
		return f, err
	}
	return fs.FS.Open(ctx, c, ino, flags)
}

// OpenAndRead implements vfs.Combiner.
func (fs *FS) OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (vfs.File, int, error) {
	if f, n, ok, err := fs.open(ctx, c, ino, vfs.OpenRead|vfs.OpenStable, p, off); ok {
		return f, n, err
	}
	return fs.FS.OpenAndRead(ctx, c, ino, p, off)
}

// open opens a file without the leader, and reads into p. ok is false if that is not possible.
func (fs *FS) open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, p []byte, off int64) (_ vfs.File, n int, ok bool, err error) {
	v := fs.view(ctx)
	var a fsapi.Attr
	if ok, err = v.try(ino, func(s *pinned) (err error) { a, n, err = s.readFile(ctx, c, ino, flags, p, off); return err }); !ok || err != nil {
		return nil, 0, ok, err
	}
	return &file{view: v, read: v.source.readFile, leader: fs.FS, cred: *c, flags: flags, attr: a}, n, true, nil
}

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	v := fs.view(ctx)
	switch ok, err := v.try(ino, func(s *pinned) error { return s.readNames(ctx, c, ino, "", "", nil) }); {
	case !ok:
		return fs.FS.OpenDir(ctx, c, ino)
	case err != nil:
		return nil, err
	}
	return &dir{view: v, leader: fs.FS, cred: *c, ino: ino}, nil
}
