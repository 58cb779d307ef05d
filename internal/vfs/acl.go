package vfs

import (
	"encoding/binary"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ACLTag is the type of an ACL entry, with the numbers of linux/posix_acl_xattr.h.
type ACLTag uint16

// The tags.
const (
	ACLUserObj  ACLTag = 0x01
	ACLUser     ACLTag = 0x02
	ACLGroupObj ACLTag = 0x04
	ACLGroup    ACLTag = 0x08
	ACLMask     ACLTag = 0x10
	ACLOther    ACLTag = 0x20
)

// ACLEntry grants Perm (a set of 4, 2, 1) to the class that Tag selects. ID counts only for ACLUser and ACLGroup.
type ACLEntry struct {
	Tag  ACLTag
	Perm uint16
	ID   uint32
}

// ACL is a POSIX.1e access control list, in the order of its binary form:
// owner, users, owning group, groups, mask, others.
type ACL []ACLEntry

const (
	aclVersion = 2
	aclHeader  = 4
	aclEntry   = 8
	aclNoID    = ^uint32(0)
)

// ParseACL reads the kernel's binary form and checks it as posix_acl_valid
// does. An empty value, or one without entries, is no ACL: nil.
func ParseACL(b []byte) (ACL, error) {
	if len(b) == 0 {
		return nil, nil
	}
	if len(b) < aclHeader || binary.LittleEndian.Uint32(b) != aclVersion {
		return nil, fsapi.Errorf(fsapi.NotSupported, "ACL is not of version %d", aclVersion)
	}
	b = b[aclHeader:]
	if len(b)%aclEntry != 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "ACL of %d bytes is cut short", len(b)+aclHeader)
	}
	if len(b) == 0 {
		return nil, nil
	}
	a := make(ACL, 0, len(b)/aclEntry)
	for ; len(b) > 0; b = b[aclEntry:] {
		e := ACLEntry{ACLTag(binary.LittleEndian.Uint16(b)), binary.LittleEndian.Uint16(b[2:]), binary.LittleEndian.Uint32(b[4:])}
		if e.Tag != ACLUser && e.Tag != ACLGroup {
			e.ID = aclNoID
		}
		a = append(a, e)
	}
	return a, a.validate()
}

// validate checks the order and completeness of the entries, like Linux's posix_acl_valid. want is the next section
// of the list, or 0 after the last. mask is set while a named user or group still requires a mask entry.
func (a ACL) validate() error {
	want, mask := ACLUserObj, false
	for _, e := range a {
		if e.Perm&^7 != 0 {
			return fsapi.Errorf(fsapi.Invalid, "ACL permission %#o is not of rwx", e.Perm)
		}
		switch {
		case e.Tag == ACLUserObj && want == ACLUserObj:
			want = ACLUser
		case e.Tag == ACLUser && want == ACLUser:
			mask = true
		case e.Tag == ACLGroupObj && want == ACLUser:
			want = ACLGroup
		case e.Tag == ACLGroup && want == ACLGroup:
			mask = true
		case e.Tag == ACLMask && want == ACLGroup:
			want, mask = ACLOther, false
		case e.Tag == ACLOther && (want == ACLOther || want == ACLGroup && !mask):
			want, mask = 0, false
		default:
			return fsapi.Errorf(fsapi.Invalid, "ACL entries are out of order, or one is missing or duplicated")
		}
	}
	if want != 0 {
		return fsapi.Errorf(fsapi.Invalid, "ACL has no entry for others")
	}
	return nil
}

// Bytes returns the kernel's binary form.
func (a ACL) Bytes() []byte {
	b := binary.LittleEndian.AppendUint32(make([]byte, 0, aclHeader+len(a)*aclEntry), aclVersion)
	for _, e := range a {
		b = binary.LittleEndian.AppendUint16(b, uint16(e.Tag))
		b = binary.LittleEndian.AppendUint16(b, e.Perm)
		b = binary.LittleEndian.AppendUint32(b, e.ID)
	}
	return b
}

// Allows runs the access check of acl(5) for a file owned by uid and gid. The caller handles the superuser.
func (a ACL) Allows(c *fsapi.Cred, uid, gid uint32, want uint32) bool {
	var perm uint16
	mask, group, matched := uint16(7), false, false
	for _, e := range a {
		if e.Tag == ACLMask {
			mask = e.Perm
		}
	}
	granted := func(p uint16) bool { return uint32(p)&want == want }
	for _, e := range a {
		switch e.Tag {
		case ACLUserObj:
			if c.Uid == uid {
				return granted(e.Perm)
			}
		case ACLUser:
			if c.Uid == e.ID {
				return granted(e.Perm & mask)
			}
		case ACLGroupObj, ACLGroup:
			if e.Tag == ACLGroupObj && c.InGroup(gid) || e.Tag == ACLGroup && c.InGroup(e.ID) {
				group = true
				matched = matched || granted(e.Perm&mask)
			}
		case ACLOther:
			perm = e.Perm
		}
	}
	if group {
		return matched
	}
	return granted(perm)
}

// Chmod sets the entries that the permission bits of mode stand for, in place.
func (a ACL) Chmod(mode uint32) {
	group := -1
	for i := range a {
		switch a[i].Tag {
		case ACLUserObj:
			a[i].Perm = uint16(mode >> 6 & 7)
		case ACLGroupObj:
			if group < 0 {
				group = i
			}
		case ACLMask:
			group = i
		case ACLOther:
			a[i].Perm = uint16(mode & 7)
		}
	}
	if group >= 0 {
		a[group].Perm = uint16(mode >> 3 & 7)
	}
}

// Mode returns the permission bits that a stands for, and whether they express it completely.
func (a ACL) Mode() (bits uint32, minimal bool) {
	minimal = true
	var group uint32
	for _, e := range a {
		switch e.Tag {
		case ACLUserObj:
			bits |= uint32(e.Perm) << 6
		case ACLGroupObj:
			group = uint32(e.Perm) << 3
		case ACLMask:
			group = uint32(e.Perm) << 3
			minimal = false
		case ACLOther:
			bits |= uint32(e.Perm)
		default:
			minimal = false
		}
	}
	return bits | group, minimal
}

// Inherit derives the access ACL and mode of a new inode from its directory's default ACL, as Linux's posix_acl_create
// does. The ACL is nil if the mode is equivalent.
func (a ACL) Inherit(mode uint32) (ACL, uint32) {
	allowed, minimal := a.Mode()
	mode &^= 0o777 &^ allowed
	if minimal {
		return nil, mode
	}
	access := append(ACL(nil), a...)
	access.Chmod(mode)
	return access, mode
}
