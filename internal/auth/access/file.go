package access

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// file is an open file of a View. Unlike in POSIX, every read and write is authorized again, so that a
// revocation also affects open files.
type file struct {
	v    *View
	f    vfs.File
	path atomic.Pointer[string] // the last known path, which is checked once the file has been deleted

	locksOnly bool
	stable    bool // it was opened with vfs.OpenStable
	staging   bool // the view has created it under a temporary name, so it holds only what the principal has sent
}

func (v *View) wrapFile(f vfs.File, path string) *file {
	out := &file{v: v, f: f}
	out.path.Store(&path)
	return out
}

// Open implements vfs.FS.
func (v *View) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	var actions []string
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		actions = append(actions, PutObject)
	}
	if flags&vfs.OpenWrite == 0 || flags&vfs.OpenRead != 0 {
		actions = append(actions, GetObject)
	}
	d, path, err := v.beginChecked(ctx, ino, actions...)
	if err != nil {
		return nil, err
	}
	f, err := v.fs.Open(ctx, d.cred(c), ino, flags)
	if d.User != nil && flags&vfs.OpenNoAtime != 0 && fsapi.KindOf(err) == fsapi.NotPermitted {
		// Only the owner may use O_NOATIME, but mounts set it for their internal reads of any file.
		f, err = v.fs.Open(ctx, d.cred(c), ino, flags&^vfs.OpenNoAtime)
	}
	if err != nil {
		return nil, err
	}
	guarded := v.wrapFile(f, path)
	guarded.stable = flags&vfs.OpenStable != 0
	return guarded, nil
}

// LockedByOtherDoor reports whether an inode that the principal has looked up has the vfs.LockedXattr for c's door.
func (v *View) LockedByOtherDoor(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (bool, error) {
	_, err := v.fs.Getxattr(ctx, &fsapi.Cred{Door: c.Door}, ino, vfs.LockedXattr)
	if errors.Is(err, fsapi.NoAttr) { // also from a leader of an earlier release
		return false, nil
	}
	return err == nil, err
}

// OpenToLock opens a file for locks only. It needs the right to write the file, and not that to read it.
func (v *View) OpenToLock(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.File, error) {
	d, path, err := v.beginChecked(ctx, ino, PutObject)
	if err == nil {
		c = d.cred(c)
		err = v.fs.Access(ctx, c, ino, mayWrite)
	}
	if err != nil {
		return nil, err
	}
	f, err := v.fs.Open(ctx, asServer(c), ino, vfs.OpenRead|vfs.OpenNoAtime)
	if err != nil {
		return nil, err
	}
	locks := v.wrapFile(f, path)
	locks.locksOnly = true
	return locks, nil
}

// allow checks an action; without one, that the file may still be seen.
func (f *file) allow(ctx context.Context, action string) error {
	if f.locksOnly && action != "" {
		return fsapi.Errorf(fsapi.BadHandle, "the file is open for locks only")
	}
	d, err := f.v.begin(ctx)
	if errors.Is(err, fsapi.NotExist) && f.stable && d.Grant != nil && d.Dir == f.f.Ino() {
		// A share link's grant ends when its file is replaced, but a download that has begun may finish.
		d.grantRoot = *f.path.Load()
		if _, _, lookupErr := d.resolve(fsapi.Root, d.grantRoot); lookupErr == nil || errors.Is(lookupErr, fsapi.Stale) {
			err = nil
		}
	}
	if err != nil {
		return err
	}
	path, err := d.path(f.f.Ino())
	switch {
	case errors.Is(err, fsapi.Stale), err == nil && d.hidden(path): // deleted, or replaced by a newer version
		path = *f.path.Load()
	case err != nil:
		return err
	case path != *f.path.Load():
		f.path.Store(&path)
	}
	d.cachedPath, d.cachedIno = path, f.f.Ino()
	if action == "" {
		return d.allowStat(path, false)
	}
	return d.allow(path, false, action)
}

// Ino implements vfs.File.
func (f *file) Ino() fsapi.Ino { return f.f.Ino() }

// Attr implements vfs.File.
func (f *file) Attr(ctx context.Context) (fsapi.Attr, error) {
	if err := f.allow(ctx, ""); err != nil {
		return fsapi.Attr{}, err
	}
	return f.f.Attr(ctx)
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.allow(ctx, GetObject); err != nil {
		return 0, err
	}
	return f.f.ReadAt(ctx, p, off)
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.allow(ctx, PutObject); err != nil {
		return 0, err
	}
	return f.f.WriteAt(ctx, p, off)
}

// Truncate implements vfs.File.
func (f *file) Truncate(ctx context.Context, size int64) error {
	if err := f.allow(ctx, PutObject); err != nil {
		return err
	}
	return f.f.Truncate(ctx, size)
}

// Mutate implements vfs.SessionFile.
func (f *file) Mutate(ctx context.Context, m *vfs.Mutation) (n int, off int64, err error) {
	if err := f.allow(ctx, PutObject); err != nil {
		return 0, 0, err
	}
	return vfs.Mutate(ctx, f.f, m)
}

// Flush implements vfs.File. It gives no access, and is not checked.
func (f *file) Flush(ctx context.Context, owner vfs.LockOwner) error { return f.f.Flush(ctx, owner) }

// Sync implements vfs.File. It only persists writes that were allowed, and is not checked.
func (f *file) Sync(ctx context.Context, dataOnly bool) error { return f.f.Sync(ctx, dataOnly) }

// Allocate implements vfs.File.
func (f *file) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	if err := f.allow(ctx, PutObject); err != nil {
		return err
	}
	return f.f.Allocate(ctx, mode, off, n)
}

// Seek implements vfs.File.
func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if err := f.allow(ctx, ""); err != nil {
		return 0, err
	}
	return f.f.Seek(ctx, off, hole)
}

// CopyRange implements vfs.File. dst must also have been opened through a View.
func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	to, ok := dst.(*file)
	if !ok {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "the files are of different file systems")
	}
	if !f.staging {
		if err := f.allow(ctx, GetObject); err != nil {
			return 0, err
		}
	}
	if err := to.allow(ctx, PutObject); err != nil {
		return 0, err
	}
	return f.f.CopyRange(ctx, off, to.f, dstOff, n)
}

// GetLock implements vfs.File.
func (f *file) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	if err := f.allow(ctx, ""); err != nil {
		return vfs.Lock{}, err
	}
	return f.f.GetLock(ctx, l)
}

// SetLock implements vfs.File. A lock can always be released.
func (f *file) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	if l.Type != vfs.LockNone {
		if err := f.allow(ctx, ""); err != nil {
			return err
		}
	}
	return f.f.SetLock(ctx, l, wait)
}

// Close implements vfs.File.
func (f *file) Close() error { return f.f.Close() }
