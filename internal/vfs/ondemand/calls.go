package ondemand

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// withVolume opens the volume if necessary, and keeps it from being closed as idle while call runs.
func withVolume[T any](ctx context.Context, fs *FS, call func(v Volume) (T, error)) (out T, err error) {
	v, done, err := fs.acquire(ctx)
	if err != nil {
		return out, err
	}
	defer done()
	return call(v)
}

// do is withVolume for a call that returns only an error.
func do(ctx context.Context, fs *FS, call func(v Volume) error) error {
	_, err := withVolume(ctx, fs, func(v Volume) (struct{}, error) { return struct{}{}, call(v) })
	return err
}

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.Attr, error) { return v.Lookup(ctx, c, dir, name) })
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.Attr, error) { return v.Getattr(ctx, ino) })
}

// Setattr implements vfs.FS.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.Attr, error) { return v.Setattr(ctx, c, ino, s) })
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	return do(ctx, fs, func(v Volume) error { return v.Access(ctx, c, ino, want) })
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	return withVolume(ctx, fs, func(v Volume) (string, error) { return v.Readlink(ctx, ino) })
}

// Mknod implements vfs.FS.
func (fs *FS) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.Attr, error) { return v.Mknod(ctx, c, dir, name, n) })
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode,
	flags vfs.OpenFlags,
) (a fsapi.Attr, f vfs.File, err error) {
	err = do(ctx, fs, func(v Volume) (err error) {
		a, f, err = v.Create(ctx, c, dir, name, n, flags)
		return err
	})
	return a, f, err
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.Attr, error) { return v.Link(ctx, c, ino, dir, name) })
}

// Unlink implements vfs.FS.
func (fs *FS) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return do(ctx, fs, func(v Volume) error { return v.Unlink(ctx, c, dir, name) })
}

// Rmdir implements vfs.FS.
func (fs *FS) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return do(ctx, fs, func(v Volume) error { return v.Rmdir(ctx, c, dir, name) })
}

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	return do(ctx, fs, func(v Volume) error { return v.Rename(ctx, c, fromDir, from, toDir, to, flags) })
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	return withVolume(ctx, fs, func(v Volume) (vfs.File, error) { return v.Open(ctx, c, ino, flags) })
}

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	return withVolume(ctx, fs, func(v Volume) (vfs.Dir, error) { return v.OpenDir(ctx, c, ino) })
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	return withVolume(ctx, fs, func(v Volume) ([]byte, error) { return v.Getxattr(ctx, c, ino, name) })
}

// Setxattr implements vfs.FS.
func (fs *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	return do(ctx, fs, func(v Volume) error { return v.Setxattr(ctx, c, ino, name, value, flags) })
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	return withVolume(ctx, fs, func(v Volume) ([]string, error) { return v.Listxattr(ctx, c, ino) })
}

// Removexattr implements vfs.FS.
func (fs *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	return do(ctx, fs, func(v Volume) error { return v.Removexattr(ctx, c, ino, name) })
}

// Statfs implements vfs.FS.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.StatFS, error) { return v.Statfs(ctx, ino) })
}

// Batch implements vfs.FS.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) ([]fsapi.Attr, error) { return v.Batch(ctx, c, ops) })
}

// Syncfs implements vfs.FS. It does not open a closed volume, but waits for a Suspend or Close that is still
// saving, and fails if that did.
func (fs *FS) Syncfs(ctx context.Context) error {
	fs.mu.Lock()
	closed := fs.open == nil
	fs.mu.Unlock()
	if !closed {
		if err := do(ctx, fs, func(v Volume) error { return v.Syncfs(ctx) }); err != nil {
			return err
		}
	}
	return fs.awaitSaved(ctx)
}

// Arrive implements vfs.Arriver.
func (fs *FS) Arrive(ctx context.Context, a vfs.Arrival) (vfs.Admission, error) {
	return withVolume(ctx, fs, func(v Volume) (vfs.Admission, error) { return vfs.Arrive(ctx, v, a) })
}

// Enroll implements vfs.Enroller. The volume is not idle while an NFS client is enrolled.
func (fs *FS) Enroll(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error) {
	return withVolume(ctx, fs, func(v Volume) (vfs.NFSClient, error) { return vfs.Enroll(ctx, v, e) })
}

// ReclaimComplete implements vfs.Enroller.
func (fs *FS) ReclaimComplete(ctx context.Context, e vfs.Enrollment) error {
	return do(ctx, fs, func(v Volume) error { return vfs.ReclaimComplete(ctx, v, e) })
}

// HardLinks implements vfs.LinkLister. It returns fsapi.NotSupported if the volume does not.
func (fs *FS) HardLinks(ctx context.Context, ino fsapi.Ino) ([]vfs.HardLink, error) {
	return withVolume(ctx, fs, func(v Volume) ([]vfs.HardLink, error) {
		if l, ok := v.(vfs.LinkLister); ok {
			return l.HardLinks(ctx, ino)
		}
		return nil, fsapi.Errorf(fsapi.NotSupported, "the volume does not list the names of a file")
	})
}

// Parent implements vfs.FS.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (dir fsapi.Ino, name string, err error) {
	err = do(ctx, fs, func(v Volume) (err error) {
		dir, name, err = v.Parent(ctx, ino)
		return err
	})
	return dir, name, err
}

// CachedResult implements vfs.FS.
func (fs *FS) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	return withVolume(ctx, fs, func(v Volume) (fsapi.Attr, error) { return v.CachedResult(ctx, r) })
}

var _ vfs.Combiner = (*FS)(nil)

// LookupXattrs implements vfs.Combiner.
func (fs *FS) LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (a fsapi.Attr, x vfs.Xattrs, err error) {
	err = do(ctx, fs, func(v Volume) (err error) {
		a, x, err = vfs.LookupXattrs(ctx, v, c, dir, name, xattrs...)
		return err
	})
	return a, x, err
}

// BatchAndSync implements vfs.Combiner.
func (fs *FS) BatchAndSync(ctx context.Context, c *fsapi.Cred, ops []vfs.Op, dir fsapi.Ino) (a []fsapi.Attr, synced bool, err error) {
	err = do(ctx, fs, func(v Volume) (err error) {
		a, synced, err = vfs.BatchAndSync(ctx, v, c, ops, dir)
		return err
	})
	return a, synced, err
}

// OpenAndRead implements vfs.Combiner.
func (fs *FS) OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (f vfs.File, n int, err error) {
	err = do(ctx, fs, func(v Volume) (err error) {
		f, n, err = vfs.OpenAndRead(ctx, v, c, ino, p, off)
		return err
	})
	return f, n, err
}
