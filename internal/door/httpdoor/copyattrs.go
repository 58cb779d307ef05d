package httpdoor

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The attributes that hold POSIX ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

// MoveXattr names the source on the destination of a move between volumes, until the source is gone.
const MoveXattr = "user.moving-from"

// source is an inode that is being copied, with the extended attributes that its copy should get.
type source struct {
	fsapi.Attr
	xattrs map[string][]byte
}

// NotKept returns the sorted kinds of metadata that at least one copy lacks: "owner", "group", "mode", "hard links",
// or the name of an extended attribute. That a copy belongs to its maker counts only for a move.
func (c *Copier) NotKept() []string { return slices.Sorted(maps.Keys(c.notKept)) }

func (c *Copier) noteLoss(what string) {
	if c.notKept == nil {
		c.notKept = map[string]bool{}
	}
	c.notKept[what] = true
}

// refused reports whether err means that the caller or the destination cannot have something, as opposed to a failure.
func refused(err error) bool {
	return slices.Contains([]fsapi.Kind{fsapi.NotPermitted, fsapi.Access, fsapi.NotSupported, fsapi.Invalid}, fsapi.KindOf(err))
}

// wantsXattr reports whether the copy gets an extended attribute. A moved file stays the same file, so it keeps more.
func (c *Copier) wantsXattr(name string) bool {
	switch {
	case name == accessACL, name == defaultACL, name == vfs.KeyXattr:
		return true
	case name == MoveXattr, name == vfs.RetentionXattr, strings.HasPrefix(name, "trusted.strake."):
		return false
	case name == vfs.PolicyXattr, name == vfs.ObjectXattr, !strings.HasPrefix(name, "user."):
		return c.Move
	}
	return !strings.HasPrefix(name, "user.strake.") && !strings.HasPrefix(name, "user.s3.")
}

// describe reads the extended attributes of a.
func (c *Copier) describe(ctx context.Context, a *fsapi.Attr) (*source, error) {
	s := &source{Attr: *a, xattrs: map[string][]byte{}}
	names, err := c.From.Listxattr(ctx, c.Cred, a.Ino)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !c.wantsXattr(name) {
			if c.Move && (name == vfs.BucketXattr || name == vfs.BucketPolicyXattr) {
				c.noteLoss(name)
			}
			continue
		}
		switch value, err := c.From.Getxattr(ctx, c.Cred, a.Ino, name); {
		case err == nil:
			s.xattrs[name] = value
		case !errors.Is(err, fsapi.NoAttr): // NoAttr: removed meanwhile
			return nil, err
		}
	}
	return s, nil
}

// finish gives the private inode made the metadata of s. The owner comes first, because chown drops capabilities.
// ACL and mode come last, because they may take the caller's write permission away.
func (c *Copier) finish(ctx context.Context, s *source, made *fsapi.Attr) error {
	ownerKept, groupKept, err := c.setOwner(ctx, s, made)
	if err != nil {
		return err
	}
	mode := s.Mode & 0o777
	switch {
	case !c.Move:
		mode |= made.Mode & fsapi.ModeSetgid // of a directory in a shared folder
	case ownerKept && groupKept:
		mode = s.Mode & 0o7777
	case !groupKept:
		mode = narrowForOtherGroup(mode, s.xattrs[accessACL])
	}
	if s.Type == fsapi.TypeDirectory {
		mode |= s.Mode & fsapi.ModeSticky
	}
	if err := c.setXattrs(ctx, s, made.Ino); err != nil {
		return err
	}
	set := vfs.SetAttr{Mtime: &s.Mtime}
	if c.Move {
		set.Atime = &s.Atime
	}
	if s.Type != fsapi.TypeSymlink {
		set.Mode = &mode
	}
	_, err = c.To.Setattr(ctx, c.Cred, made.Ino, set)
	if refused(err) && mode&^0o777 != 0 { // not everybody may make set-ID files
		mode &= 0o777
		_, err = c.To.Setattr(ctx, c.Cred, made.Ino, set)
	}
	if c.Move && set.Mode != nil && mode != s.Mode&0o7777 {
		c.noteLoss("mode")
	}
	return err
}

// setOwner keeps the owner and the group as far as the caller may, like cp -p. A copy in a set-group-ID folder keeps
// that folder's group, like any new file there.
func (c *Copier) setOwner(ctx context.Context, s *source, made *fsapi.Attr) (ownerKept, groupKept bool, err error) {
	try := func(what string, set vfs.SetAttr) bool {
		_, failure := c.To.Setattr(ctx, c.Cred, made.Ino, set)
		if !refused(failure) {
			err = errors.Join(err, failure)
		} else if c.Move {
			c.noteLoss(what)
		}
		return failure == nil
	}
	groupKept = made.Gid == s.Gid || (c.Move || !c.sharedFolder) && try("group", vfs.SetAttr{Gid: &s.Gid})
	ownerKept = made.Uid == s.Uid || try("owner", vfs.SetAttr{Uid: &s.Uid})
	return ownerKept, groupKept, err
}

// setXattrs fails if an ACL cannot be set, because the mode alone may admit users whom the ACL kept out.
func (c *Copier) setXattrs(ctx context.Context, s *source, made fsapi.Ino) error {
	for name, value := range s.xattrs {
		if name == accessACL || name == defaultACL {
			continue
		}
		if err := c.To.Setxattr(ctx, c.Cred, made, name, value, 0); refused(err) && name != vfs.KeyXattr {
			c.noteLoss(name)
		} else if err != nil {
			return err
		}
	}
	for _, name := range []string{defaultACL, accessACL} {
		var err error
		switch value, has := s.xattrs[name]; {
		case has:
			err = c.To.Setxattr(ctx, c.Cred, made, name, value, 0)
		case c.Move && c.inheritsACL && s.Type != fsapi.TypeSymlink && (name == accessACL || s.Type == fsapi.TypeDirectory):
			err = c.To.Removexattr(ctx, c.Cred, made, name) // a rename inherits nothing either
		}
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
	}
	return nil
}

// inspectDestination finds out what the entries of dir inherit. The directories of the copy pass that on until they are
// finished.
func (c *Copier) inspectDestination(ctx context.Context, dir fsapi.Ino) error {
	a, err := c.To.Getattr(ctx, dir)
	if err != nil {
		return err
	}
	_, err = c.To.Getxattr(ctx, c.Cred, dir, defaultACL)
	c.sharedFolder, c.inheritsACL = a.Mode&fsapi.ModeSetgid != 0, !errors.Is(err, fsapi.NoAttr)
	return nil
}

// narrowForOtherGroup reduces the permissions of a file that gets another group, so that neither the members of the
// new group nor those of the old one gain any. It returns the mode, and changes acl, which may be nil, in place.
func narrowForOtherGroup(mode uint32, acl []byte) uint32 {
	const (
		header, entry                  = 4, 8 // bytes, in the kernel's form
		tagGroupObj, tagGroup, tagMask = 0x04, 0x08, 0x10
		tagOther                       = 0x20
	)
	entries := slices.Chunk(acl[min(len(acl), header):], entry)
	other := mode & (mode >> 3) & 7
	group, masked := other, false
	for e := range entries {
		switch perm := uint32(e[2]); binary.LittleEndian.Uint16(e) {
		case tagGroupObj:
			other, group = other&perm, group&perm
		case tagGroup:
			group &= perm
		case tagMask:
			masked = true
		}
	}
	for e := range entries {
		switch binary.LittleEndian.Uint16(e) {
		case tagGroupObj:
			e[2] = byte(group)
		case tagOther:
			e[2] = byte(other)
		}
	}
	if masked { // the mode's group bits are the mask, which also limits the named users
		return mode&0o770 | other
	}
	return mode&0o700 | group<<3 | other
}
