package compound

import (
	"cmp"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/acl"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// wish is the attributes that a client asks for, checked.
type wish struct {
	vfs.SetAttr
	mask  nfs4.Bitmap
	umask uint32
	// access is nil if no ACL is asked for. inherit is the default ACL that goes with it, if any.
	access, inherit vfs.ACL
}

// readWish reads the attributes for a file or directory.
func readWish(c *compound, f *nfs4.Fattr, dir bool) (w wish, err error) {
	switch {
	case f.Mask.Without(c.s.fixed[c.m.Minor].SupportedAttrs).Any():
		return w, nfs4.ErrAttrNotSupp
	case f.Mask.Without(settable()).Any() || f.Mask.Has(nfs4.AttrMode) && f.Mask.Has(nfs4.AttrModeUmask):
		return w, nfs4.ErrInval
	}
	a, err := f.Attrs()
	if err != nil {
		return w, err
	}
	w.mask, w.umask = f.Mask, a.Umask&0o777
	if f.Mask.Has(nfs4.AttrMode) || f.Mask.Has(nfs4.AttrModeUmask) {
		w.Mode = new(a.Mode & 0o7777)
	}
	if f.Mask.Has(nfs4.AttrSize) {
		w.Size = new(int64(min(a.Size, math.MaxInt64)))
	}
	var errs [5]error
	w.Uid, errs[0] = idOf(f.Mask.Has(nfs4.AttrOwner), a.Owner)
	w.Gid, errs[1] = idOf(f.Mask.Has(nfs4.AttrOwnerGroup), a.OwnerGroup)
	w.Atime, w.TouchAtime, errs[2] = setTimeOf(f.Mask.Has(nfs4.AttrTimeAccessSet), a.TimeAccessSet)
	w.Mtime, w.TouchMtime, errs[3] = setTimeOf(f.Mask.Has(nfs4.AttrTimeModifySet), a.TimeModifySet)
	if f.Mask.Has(nfs4.AttrACL) {
		w.access, w.inherit, errs[4] = acl.ToPOSIX(a.ACL, dir)
	}
	return w, cmp.Or(errs[:]...)
}

// idOf reads a numeric owner (RFC 8881, 5.9). The server knows no names.
func idOf(given bool, owner string) (id *uint32, err error) {
	if !given {
		return id, nil
	}
	n, err := strconv.ParseUint(owner, 10, 32)
	if err != nil || n == math.MaxUint32 {
		return nil, nfs4.ErrBadOwner
	}
	return new(uint32(n)), nil
}

func setTimeOf(given bool, t nfs4.SetTime) (to *time.Time, now bool, err error) {
	switch {
	case !given || !t.Given:
		return nil, given, nil
	case t.Nsec >= uint32(time.Second):
		return nil, false, nfs4.ErrInval
	}
	return new(time.Unix(t.Sec, int64(t.Nsec))), false, nil
}

// setsOnce reports whether a SETATTR is a fsapi.RequestID: it may take from its user the right to repeat it.
func setsOnce(m nfs4.Bitmap) bool {
	return m.And(nfs4.BitmapOf(nfs4.AttrMode, nfs4.AttrOwner, nfs4.AttrOwnerGroup)).Any() && !m.Has(nfs4.AttrSize)
}

func setattr(c *compound, a *nfs4.SetattrArgs) error {
	t, err := c.current.file(nfs4.ErrROFS)
	if err != nil {
		return err
	}
	w, err := readWish(c, &a.Attrs, t.Was.Type == fsapi.TypeDirectory)
	switch {
	case err != nil:
		return err
	case w.mask.Has(nfs4.AttrModeUmask):
		return nfs4.ErrInval
	case w.Size != nil && t.Was.Type != fsapi.TypeRegular:
		return mustBeRegular(t.Was.Type)
	case t.Was.Type == fsapi.TypeSymlink:
		w.Mode = nil
		if w.access != nil { // a symbolic link has no permissions
			return nfs4.ErrAttrNotSupp
		}
	}
	if err := c.change(t); err != nil {
		return err
	}
	if err := applyWish(c, t, &w, c.current.stateID(a.State)); err != nil {
		return fsal.Stale(err)
	}
	c.reply(&w.mask)
	return c.call.Keep(t)
}

// applyWish carries out a SETATTR.
func applyWish(c *compound, t *fsal.Target, w *wish, id nfs4.StateID) error {
	if w.Size != nil {
		if w.access != nil && w.Mode == nil {
			w.Mode = new(t.Was.Mode) // needs the same right as the ACL, and is refused together with the size
		}
		if err := resize(c, t, w, id); err != nil {
			return err
		}
	}
	run := func(t *fsal.Target) error { return c.call.Setattr(t, w.SetAttr) }
	var err error
	switch {
	case w.SetAttr == vfs.SetAttr{}:
	case setsOnce(w.mask):
		err = c.once(t, run)
	default:
		err = run(t)
	}
	if err != nil || w.access == nil || c.exec == execUnconfirmed {
		return err
	}
	return setACL(c, t, w)
}

// resize truncates through the file of a stateid, so with the rights of its OPEN, and takes that from the wish. Beside what
// only the owner may set, it leaves the size in the wish: a SETATTR that is refused must not have cut the file.
func resize(c *compound, t *fsal.Target, w *wish, id nfs4.StateID) error {
	if c.inDeadSession() {
		return nfs4.ErrDeadSession
	}
	f, err := c.turn.Client.File(&c.call, t, id, nfs4.ShareWrite)
	if err != nil {
		return err
	}
	defer f.Put()
	if w.Mode != nil || w.Uid != nil || w.Gid != nil || w.Atime != nil || w.Mtime != nil {
		return nil
	}
	if _, err = c.call.Modify(f, true, func() error { return f.Truncate(&c.call, *w.Size) }); err != nil {
		return err
	}
	// Clients ask for the time that the truncation has set. By itself that would need rights that the open file does not.
	w.Size = nil
	if !w.TouchAtime {
		w.TouchMtime = false
	}
	return nil
}

func setACL(c *compound, t *fsal.Target, w *wish) error {
	err := t.FS.Setxattr(&c.call, t.Who, t.Ino, accessACL, w.access.Bytes(), 0)
	switch {
	case err != nil || t.Was.Type != fsapi.TypeDirectory:
	case w.inherit != nil:
		err = t.FS.Setxattr(&c.call, t.Who, t.Ino, defaultACL, w.inherit.Bytes(), 0)
	default:
		if err = t.FS.Removexattr(&c.call, t.Who, t.Ino, defaultACL); errors.Is(err, fsapi.NoAttr) {
			return nil
		}
	}
	return err
}
