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

// attrRequest holds the validated attributes of a SETATTR, CREATE or OPEN.
type attrRequest struct {
	vfs.SetAttr
	mask  nfs4.Bitmap
	umask uint32
	// access is the POSIX access ACL, or nil if the client sent no ACL. inherit is the default ACL, if any.
	access, inherit vfs.ACL
}

// parseAttrRequest decodes and validates attributes to set. dir says whether they are for a directory.
func parseAttrRequest(c *compound, f *nfs4.Fattr, dir bool) (w attrRequest, err error) {
	switch {
	case f.Mask.Without(c.s.fixed[c.args.Minor].SupportedAttrs).Any():
		return w, nfs4.ErrAttrNotSupp
	case f.Mask.Without(settableAttrs()).Any() || f.Mask.Has(nfs4.AttrMode) && f.Mask.Has(nfs4.AttrModeUmask):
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
	w.Uid, errs[0] = parseOwner(f.Mask.Has(nfs4.AttrOwner), a.Owner)
	w.Gid, errs[1] = parseOwner(f.Mask.Has(nfs4.AttrOwnerGroup), a.OwnerGroup)
	w.Atime, w.TouchAtime, errs[2] = setTimeOf(f.Mask.Has(nfs4.AttrTimeAccessSet), a.TimeAccessSet)
	w.Mtime, w.TouchMtime, errs[3] = setTimeOf(f.Mask.Has(nfs4.AttrTimeModifySet), a.TimeModifySet)
	if f.Mask.Has(nfs4.AttrACL) {
		w.access, w.inherit, errs[4] = acl.ToPOSIX(a.ACL, dir)
	}
	return w, cmp.Or(errs[:]...)
}

// parseOwner parses a numeric owner or group (RFC 8881, 5.9). The server does not map names to IDs.
func parseOwner(given bool, owner string) (id *uint32, err error) {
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

// setattrUsesRequestID reports whether a SETATTR of these attributes must execute exactly once. Changing the
// mode or the owner can remove the permission that a second execution would need.
func setattrUsesRequestID(m nfs4.Bitmap) bool {
	return m.And(nfs4.BitmapOf(nfs4.AttrMode, nfs4.AttrOwner, nfs4.AttrOwnerGroup)).Any() && !m.Has(nfs4.AttrSize)
}

func setattr(c *compound, a *nfs4.SetattrArgs) error {
	t, err := c.current.file(nfs4.ErrROFS)
	if err != nil {
		return err
	}
	w, err := parseAttrRequest(c, &a.Attrs, t.Attrs.Type == fsapi.TypeDirectory)
	switch {
	case err != nil:
		return err
	case w.mask.Has(nfs4.AttrModeUmask):
		return nfs4.ErrInval
	case w.Size != nil && t.Attrs.Type != fsapi.TypeRegular:
		return mustBeRegular(t.Attrs.Type)
	case t.Attrs.Type == fsapi.TypeSymlink:
		w.Mode = nil
		if w.access != nil { // a symbolic link has no permissions
			return nfs4.ErrAttrNotSupp
		}
	}
	if err := c.beginChange(t); err != nil {
		return err
	}
	if err := applyAttrRequest(c, t, &w, c.current.stateID(a.State)); err != nil {
		return fsal.Stale(err)
	}
	c.reply(&w.mask)
	return c.call.SyncAttrs(t)
}

// applyAttrRequest sets the size, then the other attributes, then the ACL.
func applyAttrRequest(c *compound, t *fsal.Target, w *attrRequest, id nfs4.StateID) error {
	if w.Size != nil {
		// Setting the mode needs the same permission as setting the ACL. Adding the unchanged mode makes an
		// unauthorized request fail before it truncates the file.
		if w.access != nil && w.Mode == nil {
			w.Mode = new(t.Attrs.Mode)
		}
		if err := resize(c, t, w, id); err != nil {
			return err
		}
	}
	run := func(t *fsal.Target) error { return c.call.Setattr(t, w.SetAttr) }
	var err error
	switch {
	case w.SetAttr == vfs.SetAttr{}:
	case setattrUsesRequestID(w.mask):
		err = c.execOnce(t, run)
	default:
		err = run(t)
	}
	if err != nil || w.access == nil || c.exec == execUnconfirmed {
		return err
	}
	return setACL(c, t, w)
}

// resize truncates the file through the stateid, and so with the permissions of its OPEN, and removes the
// size from w. If w also has attributes that only the owner may set, resize just validates the stateid and
// leaves the size to the combined Setattr: a refused SETATTR must not have truncated the file.
func resize(c *compound, t *fsal.Target, w *attrRequest, id nfs4.StateID) error {
	if c.inDeadSession() {
		return nfs4.ErrDeadSession
	}
	f, err := c.slot.Client.File(&c.call, t, id, nfs4.ShareWrite)
	if err != nil {
		return err
	}
	defer f.Unref()
	if w.Mode != nil || w.Uid != nil || w.Gid != nil || w.Atime != nil || w.Mtime != nil {
		return nil
	}
	if _, err = c.call.Modify(f, true, func() error { return f.Truncate(&c.call, *w.Size) }); err != nil {
		return err
	}
	// Clients send "set mtime to now" with a truncation, which has just done that. Doing it separately would
	// need permissions that the open file does not.
	w.Size = nil
	if !w.TouchAtime {
		w.TouchMtime = false
	}
	return nil
}

// setACL stores the access ACL. For a directory it also replaces or removes the default ACL.
func setACL(c *compound, t *fsal.Target, w *attrRequest) error {
	err := t.FS.Setxattr(&c.call, t.Cred, t.Ino, accessACL, w.access.Bytes(), 0)
	switch {
	case err != nil || t.Attrs.Type != fsapi.TypeDirectory:
	case w.inherit != nil:
		err = t.FS.Setxattr(&c.call, t.Cred, t.Ino, defaultACL, w.inherit.Bytes(), 0)
	default:
		if err = t.FS.Removexattr(&c.call, t.Cred, t.Ino, defaultACL); errors.Is(err, fsapi.NoAttr) {
			return nil
		}
	}
	return err
}
