package fsal

import (
	"errors"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Open returns a cached or newly opened regular file. flags is OpenRead, OpenWrite or both. Because the
// server has not seen the client's open(2), the owner is always allowed, and execute permission allows
// reading. The caller must call Unref on the file.
func (c *Call) Open(t *Target, flags vfs.OpenFlags) (*File, error) {
	if err := t.regular(); err != nil {
		return nil, err
	}
	return c.layer.files.get(t.FS, t.Inode(), flags, t.Cred, func() (vfs.File, error) {
		f, err := t.FS.Open(c, t.Cred, t.Ino, flags)
		switch {
		case err == nil || fsapi.KindOf(err) != fsapi.Access:
			return f, err
		case t.Attrs.Uid == t.Cred.Uid:
			return c.openIgnoringMode(t, flags)
		case flags&vfs.OpenWrite != 0:
			return nil, err
		}
		return t.FS.Open(c, t.Cred, t.Ino, vfs.OpenExec)
	})
}

// OpenChecked is like Open, but ignores the file's mode. The caller must have authorized the user, for
// example as the file's creator.
func (c *Call) OpenChecked(t *Target, flags vfs.OpenFlags) (*File, error) {
	return c.layer.files.get(t.FS, t.Inode(), flags, t.Cred, func() (vfs.File, error) {
		// Try the user's own credentials first: writes through a KernelChecked file clear fewer privilege
		// bits.
		f, err := t.FS.Open(c, t.Cred, t.Ino, flags)
		if errors.Is(err, fsapi.Access) {
			return c.openIgnoringMode(t, flags)
		}
		return f, err
	})
}

func (c *Call) openIgnoringMode(t *Target, flags vfs.OpenFlags) (vfs.File, error) {
	who := *t.Cred
	who.KernelChecked = true
	return t.FS.Open(c, &who, t.Ino, flags)
}

// CloseIdle closes the cached files of t that are not in use.
func (c *Call) CloseIdle(t *Target) { c.layer.files.closeIdle(c, t.Inode()) }

func (t *Target) regular() error {
	if t.Attrs.Type != fsapi.TypeRegular {
		return fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file", t.Ino)
	}
	return nil
}

// Read reads into p at off, and returns the attributes after the read.
func (c *Call) Read(t *Target, f *File, p []byte, off uint64) (n int, a fsapi.Attr, err error) {
	if t.Attrs.Nlink == 0 {
		f.replaced.Store(true)
	}
	if off <= math.MaxInt64 {
		n, err = f.ReadAt(c, p, int64(off))
	}
	if err == nil {
		a, err = f.Attr(c)
	}
	f.RecordError(err)
	return n, a, Stale(err)
}

// Write writes all of p at an offset, and makes it durable if stable. verf is the write verifier for the reply.
func (c *Call) Write(f *File, p []byte, off uint64, stable bool) (verf uint64, err error) {
	if off > math.MaxInt64 {
		return 0, fsapi.Errorf(fsapi.FileTooBig, "offset %d", off)
	}
	return c.Modify(f, stable, func() error {
		_, err := f.WriteAt(c, p, int64(off))
		return err
	})
}

// Modify calls change, which modifies the content of f, and syncs f if stable is set. It returns the write
// verifier for the reply, or ErrResend if a stable change may have been lost.
func (c *Call) Modify(f *File, stable bool, change func() error) (verf uint64, err error) {
	l := c.layer
	verf = l.verf.Load() // load it first, so that it differs from COMMIT's if this write is lost
	err = change()
	f.dirty.Store(true) // set it afterwards: a concurrent COMMIT may not have covered the write
	f.RecordError(err)
	if err == nil && stable {
		err = l.files.syncStable(c, f)
		if err == nil && l.verf.Load() != verf { // a file reports a loss only once, possibly to a concurrent call
			err = ErrResend
		}
	}
	return verf, err
}

// Commit makes a regular file's data and attributes durable. It needs no permission.
func (c *Call) Commit(t *Target) error {
	if err := t.regular(); err != nil {
		return err
	}
	return c.layer.files.commit(c, t.Inode(), func() (vfs.File, error) {
		return t.FS.Open(c, t.serverCred(), t.Ino, vfs.OpenRead|vfs.OpenScan)
	})
}

// Resize sets the size of a regular file, with the permission rules of Open.
func (c *Call) Resize(t *Target, size int64) error {
	f, err := c.Open(t, vfs.OpenWrite)
	if err != nil {
		return err
	}
	defer f.Unref()
	err = f.Truncate(c, size)
	f.RecordError(err)
	return err
}

// Setattr changes attributes. As in Open, the owner may set the size whatever the mode. SyncAttrs makes the
// change durable.
func (c *Call) Setattr(t *Target, set vfs.SetAttr) error {
	if set.Size != nil && t.Attrs.Uid == t.Cred.Uid && t.FS.Access(c, t.Cred, t.Ino, 2) != nil {
		if _, err := t.FS.CachedResult(c, t.Cred.Call.Request); err == nil { // Truncate ignores request IDs, so detect a duplicate here
			return nil
		}
		if err := c.Resize(t, *set.Size); err != nil {
			return err
		}
		set.Size = nil
	}
	if set == (vfs.SetAttr{}) && t.Cred.Call.Request.ID == "" {
		return nil
	}
	_, err := t.FS.Setattr(c, t.Cred, t.Ino, set)
	return err
}

// SyncAttrs makes the attributes of an inode of any type durable (N1).
func (c *Call) SyncAttrs(t *Target) error {
	if t.Attrs.Type == fsapi.TypeRegular { // its times are stored with its data
		return c.Commit(t)
	}
	return c.layer.SyncMetadata(c, t.Volume)
}
