package acl

import (
	"slices"
	"strconv"

	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// The permissions of a POSIX entry.
const (
	read    uint16 = 4
	write   uint16 = 2
	execute uint16 = 1
	all            = read | write | execute
)

const (
	// POSIX gives these rights whatever the ACL says.
	everyonesRights = nfs4.ACEReadAttributes | nfs4.ACEReadACL | nfs4.ACESynchronize
	ownersRights    = nfs4.ACEWriteAttributes | nfs4.ACEWriteACL

	writeRights = nfs4.ACEWriteData | nfs4.ACEAppendData
	inheritBoth = nfs4.ACEFileInherit | nfs4.ACEDirectoryInherit
)

// FromPOSIX returns the NFSv4 ACL of a file or directory. If access is nil, the
// permission bits of mode stand for it. inherit is a directory's default ACL,
// or nil. Both must be valid.
//
// The result grants each single right to exactly those who have it. A member of
// several groups appears to have their rights together, though POSIX lets one
// request use only one group's.
func FromPOSIX(mode uint32, dir bool, access, inherit vfs.ACL) []nfs4.ACE {
	if len(access) == 0 {
		access = vfs.ACL{{Tag: vfs.ACLUserObj}, {Tag: vfs.ACLGroupObj}, {Tag: vfs.ACLOther}}
		access.Chmod(mode)
	}
	b := builder{dir: dir, aces: make([]nfs4.ACE, 0, len(access)+len(inherit))}
	b.list(access)
	if dir && len(inherit) > 0 {
		b.flags = inheritBoth | nfs4.ACEInheritOnly
		b.list(inherit)
	}
	return b.aces
}

// builder collects ACEs.
type builder struct {
	dir   bool
	flags nfs4.ACEFlags // added to each ACE from now on
	aces  []nfs4.ACE
}

// list appends the ACEs for a. POSIX evaluates only the first class that matches the caller, whereas NFSv4
// continues down the list. Each class is therefore explicitly denied the rights that only later classes have.
func (b *builder) list(a vfs.ACL) {
	a = withoutShadowed(a)
	mask, masked := all, false
	var users, groups, others uint16
	for _, e := range a {
		switch e.Tag {
		case vfs.ACLUser:
			users |= e.Perm
		case vfs.ACLGroupObj, vfs.ACLGroup:
			groups |= e.Perm
		case vfs.ACLMask:
			mask, masked = e.Perm, true
		case vfs.ACLOther:
			others = e.Perm
		case vfs.ACLUserObj:
		}
	}
	users, groups = users&mask, groups&mask

	for _, e := range a {
		switch {
		case e.Tag == vfs.ACLUserObj:
			b.deny(e, (users|groups|others)&^e.Perm)
			b.allow(e, e.Perm)
		case e.Tag == vfs.ACLUser:
			b.deny(e, (groups|others)&^(e.Perm&mask))
			b.allow(e, e.Perm&mask)
		case isGroup(e):
			b.allow(e, e.Perm&mask)
		}
	}
	// Group denials follow all group grants, because any one of a caller's groups may grant a right.
	for _, e := range a {
		if isGroup(e) {
			b.deny(e, others&^(e.Perm&mask))
		}
	}
	b.allow(vfs.ACLEntry{Tag: vfs.ACLOther}, others)

	// The mask appears as the mode's group bits, so copying the ACL must preserve it. Mask bits that no entry
	// uses are encoded as two ACEs that cancel each other: see isSpareMask.
	if spare := mask &^ (users | groups); masked && spare != 0 {
		group := vfs.ACLEntry{Tag: vfs.ACLGroupObj}
		b.add(nfs4.ACEDeny, group, b.rights(spare))
		b.add(nfs4.ACEAllow, group, b.rights(spare))
	}
}

// withoutShadowed drops all but the first entry for each user. POSIX never evaluates the others.
func withoutShadowed(a vfs.ACL) vfs.ACL {
	seen := map[uint32]bool{}
	return slices.DeleteFunc(slices.Clone(a), func(e vfs.ACLEntry) bool {
		if e.Tag != vfs.ACLUser {
			return false
		}
		shadowed := seen[e.ID]
		seen[e.ID] = true
		return shadowed
	})
}

func isGroup(e vfs.ACLEntry) bool { return e.Tag == vfs.ACLGroupObj || e.Tag == vfs.ACLGroup }

func (b *builder) allow(e vfs.ACLEntry, perm uint16) {
	m := b.rights(perm) | everyonesRights
	if e.Tag == vfs.ACLUserObj {
		m |= ownersRights
	}
	b.add(nfs4.ACEAllow, e, m)
}

func (b *builder) deny(e vfs.ACLEntry, perm uint16) {
	if perm != 0 {
		b.add(nfs4.ACEDeny, e, b.rights(perm))
	}
}

func (b *builder) add(t nfs4.ACEType, e vfs.ACLEntry, m nfs4.ACEMask) {
	ace := nfs4.ACE{Type: t, Flags: b.flags, Mask: m}
	switch e.Tag {
	case vfs.ACLUserObj:
		ace.Who = nfs4.ACEOwner
	case vfs.ACLGroupObj:
		ace.Who = nfs4.ACEGroup
	case vfs.ACLOther:
		ace.Who = nfs4.ACEEveryone
	default:
		ace.Who = strconv.FormatUint(uint64(e.ID), 10)
	}
	if e.Tag == vfs.ACLGroup {
		ace.Flags |= nfs4.ACEIdentifierGroup
	}
	b.aces = append(b.aces, ace)
}

func (b *builder) rights(perm uint16) nfs4.ACEMask {
	var m nfs4.ACEMask
	if perm&read != 0 {
		m |= nfs4.ACEReadData
	}
	if perm&write != 0 {
		m |= writeRights
		if b.dir {
			m |= nfs4.ACEDeleteChild
		}
	}
	if perm&execute != 0 {
		m |= nfs4.ACEExecute
	}
	return m
}
