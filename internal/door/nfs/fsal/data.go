package fsal

import (
	"errors"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Open is a regular file for OpenRead, OpenWrite or both, with the liberties that a server must take which has not seen
// the client's open(2): see package nfs. File.Put gives it back.
func (c *Call) Open(t *Target, flags vfs.OpenFlags) (*File, error) {
	if err := t.regular(); err != nil {
		return nil, err
	}
	return c.layer.files.take(t.FS, t.Inode(), flags, t.Who, func() (vfs.File, error) {
		f, err := t.FS.Open(c, t.Who, t.Ino, flags)
		switch {
		case err == nil || fsapi.KindOf(err) != fsapi.Access:
			return f, err
		case t.Was.Uid == t.Who.Uid:
			return c.openAnyway(t, flags)
		case flags&vfs.OpenWrite != 0:
			return nil, err
		}
		return t.FS.Open(c, t.Who, t.Ino, vfs.OpenExec)
	})
}

// OpenChecked is Open for a user who may use the file whatever its mode says now, as one who has just created it.
func (c *Call) OpenChecked(t *Target, flags vfs.OpenFlags) (*File, error) {
	return c.layer.files.take(t.FS, t.Inode(), flags, t.Who, func() (vfs.File, error) {
		f, err := t.FS.Open(c, t.Who, t.Ino, flags) // first: writes of a Checked file clear fewer privileges
		if errors.Is(err, fsapi.Access) {
			return c.openAnyway(t, flags)
		}
		return f, err
	})
}

func (c *Call) openAnyway(t *Target, flags vfs.OpenFlags) (vfs.File, error) {
	who := *t.Who
	who.KernelChecked = true
	return t.FS.Open(c, &who, t.Ino, flags)
}

// CloseIdle closes the files of a target that are only kept open for further calls.
func (c *Call) CloseIdle(t *Target) { c.layer.files.closeIdle(c, t.Inode()) }

func (t *Target) regular() error {
	if t.Was.Type != fsapi.TypeRegular {
		return fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file", t.Ino)
	}
	return nil
}

// Read fills p from an offset. a is the attributes after that.
func (c *Call) Read(t *Target, f *File, p []byte, off uint64) (n int, a fsapi.Attr, err error) {
	if t.Was.Nlink == 0 {
		f.replaced.Store(true)
	}
	if off <= math.MaxInt64 {
		n, err = f.ReadAt(c, p, int64(off))
	}
	if err == nil {
		a, err = f.Attr(c)
	}
	f.Note(err)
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

// Modify is Write for any change of a file's content.
func (c *Call) Modify(f *File, stable bool, change func() error) (verf uint64, err error) {
	l := c.layer
	verf = l.verf.Load() // of before the write: if it is lost, the next one differs
	err = change()
	f.dirty.Store(true) // a COMMIT from before the write did not cover it
	f.Note(err)
	if err == nil && stable {
		err = l.files.stable(c, f)
		if err == nil && l.verf.Load() != verf { // a file reports a loss once, and another call may have got it
			err = ErrResend
		}
	}
	return verf, err
}

// Commit makes a regular file durable with its attributes. Everybody may ask for it.
func (c *Call) Commit(t *Target) error {
	if err := t.regular(); err != nil {
		return err
	}
	return c.layer.files.commit(c, t.Inode(), func() (vfs.File, error) {
		return t.FS.Open(c, t.server(), t.Ino, vfs.OpenRead|vfs.OpenScan)
	})
}

// Resize sets the size of a regular file, with the liberties of Open.
func (c *Call) Resize(t *Target, size int64) error {
	f, err := c.Open(t, vfs.OpenWrite)
	if err != nil {
		return err
	}
	defer f.Put()
	err = f.Truncate(c, size)
	f.Note(err)
	return err
}

// Setattr changes attributes, with the liberties of Open. Keep makes that durable.
func (c *Call) Setattr(t *Target, set vfs.SetAttr) error {
	if set.Size != nil && t.Was.Uid == t.Who.Uid && t.FS.Access(c, t.Who, t.Ino, 2) != nil {
		if _, err := t.FS.CachedResult(c, t.Who.Call.Request); err == nil { // a handle knows nothing of requests
			return nil
		}
		if err := c.Resize(t, *set.Size); err != nil {
			return err
		}
		set.Size = nil
	}
	if set == (vfs.SetAttr{}) && t.Who.Call.Request.ID == "" {
		return nil
	}
	_, err := t.FS.Setattr(c, t.Who, t.Ino, set)
	return err
}

// Keep makes the attributes of any file durable (N1).
func (c *Call) Keep(t *Target) error {
	if t.Was.Type == fsapi.TypeRegular { // its times are stored with its data
		return c.Commit(t)
	}
	return c.layer.Settle(c, t.Volume)
}
