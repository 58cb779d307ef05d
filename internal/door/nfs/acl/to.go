package acl

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

var (
	// ErrUnmappable is an ACL that POSIX cannot express: NFS4ERR_ATTRNOTSUPP.
	ErrUnmappable = errors.New("ACL has no POSIX equivalent")
	// ErrBadOwner reports an ACE with a non-numeric user or group: NFS4ERR_BADOWNER.
	ErrBadOwner = errors.New("ACL names a user or group that is not a number")
)

const (
	// maxNamed limits the named users and groups of one POSIX ACL, because translation takes quadratic time.
	maxNamed = 1024

	// noID is the ID that vfs.ParseACL gives to entries without a named user or group.
	noID = math.MaxUint32

	// mapped is the set of rights that a POSIX ACL controls.
	mapped = nfs4.ACEReadData | writeRights | nfs4.ACEDeleteChild | nfs4.ACEExecute

	knownFlags = inheritBoth | nfs4.ACENoPropagate | nfs4.ACEInheritOnly | nfs4.ACEIdentifierGroup | nfs4.ACEInherited
)

// ToPOSIX converts aces to POSIX ACLs that never grant more read, write or execute permission, whatever the
// file's owner and the caller's groups. access is valid, and minimal if a mode can express it. inherit is a
// directory's default ACL, or nil if no ACE is inheritable. The error wraps ErrUnmappable or ErrBadOwner.
func ToPOSIX(aces []nfs4.ACE, dir bool) (access, inherit vfs.ACL, err error) {
	var own, inherited []rule
	for _, ace := range aces {
		r, err := parse(ace, dir)
		if err != nil {
			return nil, nil, err
		}
		if ace.Flags&nfs4.ACEInheritOnly == 0 {
			own = append(own, r)
		}
		if dir && ace.Flags&inheritBoth != 0 {
			inherited = append(inherited, r)
		}
	}
	if access, err = translate(own, dir); err != nil {
		return nil, nil, err
	}
	if len(inherited) == 0 {
		return access, nil, nil
	}
	// One inherited ACE for a group must not lock users out of the files that
	// they create. This grants nothing: an owner can always change the mode.
	owner := principal{vfs.ACLUserObj, noID}
	if !slices.ContainsFunc(inherited, func(r rule) bool { return r.who == owner }) {
		inherited = append(inherited, rule{who: owner, allow: true, mask: mapped})
	}
	if inherit, err = translate(inherited, dir); err != nil {
		return nil, nil, err
	}
	return access, inherit, nil
}

// principal is the subject of an ACE. The tag ACLOther represents EVERYONE@.
type principal struct {
	tag vfs.ACLTag
	id  uint32
}

// rule is a validated ACE.
type rule struct {
	who   principal
	allow bool
	mask  nfs4.ACEMask
}

func parse(ace nfs4.ACE, dir bool) (rule, error) {
	allow, inherits := ace.Type == nfs4.ACEAllow, ace.Flags&inheritBoth
	switch {
	case !allow && ace.Type != nfs4.ACEDeny:
		return rule{}, fmt.Errorf("%w: an entry of type %d neither allows nor denies", ErrUnmappable, ace.Type)
	case ace.Flags&^knownFlags != 0:
		return rule{}, fmt.Errorf("%w: an entry has the flags %#x", ErrUnmappable, ace.Flags&^knownFlags)
	case inherits == 0 && ace.Flags&nfs4.ACEInheritOnly != 0:
		return rule{}, fmt.Errorf("%w: an inherit-only entry is inherited by nothing", ErrUnmappable)
	case dir && allow && inherits != 0 && ace.Flags&(inheritBoth|nfs4.ACENoPropagate) != inheritBoth:
		// A default ACL applies to files and directories at every depth, so it would grant more than this
		// ACE. Widening a deny ACE is safe.
		return rule{}, fmt.Errorf("%w: files and directories at every depth inherit alike", ErrUnmappable)
	}
	who, err := parseWho(ace)
	return rule{who: who, allow: allow, mask: ace.Mask}, err
}

func parseWho(ace nfs4.ACE) (principal, error) {
	switch {
	case ace.Who == nfs4.ACEOwner:
		return principal{vfs.ACLUserObj, noID}, nil
	case ace.Who == nfs4.ACEGroup:
		return principal{vfs.ACLGroupObj, noID}, nil
	case ace.Who == nfs4.ACEEveryone:
		return principal{vfs.ACLOther, noID}, nil
	case strings.HasSuffix(ace.Who, "@"):
		return principal{}, fmt.Errorf("%w: an entry is for %.64q", ErrUnmappable, ace.Who)
	}
	id, err := strconv.ParseUint(ace.Who, 10, 32)
	if err != nil || id == noID || len(ace.Who) > 1 && ace.Who[0] == '0' {
		return principal{}, fmt.Errorf("%w: %.64q", ErrBadOwner, ace.Who)
	}
	if ace.Flags&nfs4.ACEIdentifierGroup != 0 {
		return principal{vfs.ACLGroup, uint32(id)}, nil
	}
	return principal{vfs.ACLUser, uint32(id)}, nil
}

// translate builds one POSIX ACL, with an entry for each principal that rules mention.
func translate(rules []rule, dir bool) (vfs.ACL, error) {
	// Only a principal's first rule for a right can decide it.
	decided := map[principal]nfs4.ACEMask{{vfs.ACLUserObj, noID}: 0, {vfs.ACLGroupObj, noID}: 0, {vfs.ACLOther, noID}: 0}
	unnamed := len(decided)
	var deciding []rule
	var mask uint16
	for i, r := range rules {
		if i > 0 && isSpareMask(rules[i-1], r) {
			mask |= permissions(r.mask)
		}
		r.mask &= mapped &^ decided[r.who]
		decided[r.who] |= r.mask
		if len(decided) > unnamed+maxNamed {
			return nil, fmt.Errorf("%w: it names more than %d users and groups", ErrUnmappable, maxNamed)
		}
		if r.mask != 0 {
			deciding = append(deciding, r)
		}
	}

	needsMask := mask != 0 || len(decided) > unnamed
	a := make(vfs.ACL, 0, len(decided)+1)
	for _, p := range slices.SortedFunc(maps.Keys(decided), comparePrincipals) {
		perm := p.granted(deciding, dir)
		if p.tag == vfs.ACLOther && needsMask {
			a = append(a, vfs.ACLEntry{Tag: vfs.ACLMask, Perm: mask, ID: noID})
		}
		if p.tag != vfs.ACLUserObj {
			mask |= perm
		}
		a = append(a, vfs.ACLEntry{Tag: p.tag, Perm: perm, ID: p.id})
	}
	return a, nil
}

func comparePrincipals(a, b principal) int {
	return cmp.Or(cmp.Compare(a.tag, b.tag), cmp.Compare(a.id, b.id))
}

// isSpareMask reports whether two adjacent rules are FromPOSIX's encoding of unused mask bits: a deny for
// GROUP@, followed by an allow of the same rights.
func isSpareMask(first, second rule) bool {
	return first.who.tag == vfs.ACLGroupObj && second.who == first.who &&
		!first.allow && second.allow && first.mask == second.mask
}

// granted returns the permissions that rules give to every caller who matches p's POSIX entry. An allow rule
// counts only if it certainly applies to such a caller; a deny rule counts if it might.
func (p principal) granted(rules []rule, dir bool) uint16 {
	var allowed, denied nfs4.ACEMask
	for _, r := range rules {
		surely := r.who == p || r.who.tag == vfs.ACLOther
		switch {
		case r.allow && surely:
			allowed |= r.mask &^ denied
		case !r.allow && (surely || p.mayBe(r.who)):
			denied |= r.mask &^ allowed
		}
	}
	perm := permissions(allowed)
	// Where the ACL is silent about deleting, the right to add a file includes
	// it (RFC 8881, section 6.2.1.3.2).
	if dir && denied&nfs4.ACEDeleteChild != 0 {
		perm &^= write
	}
	return perm
}

// mayBe reports whether a caller to whom p's POSIX entry applies can also be
// other, a different principal. POSIX tries the owner, users, groups and the
// rest in this order, so the caller is in no earlier class.
func (p principal) mayBe(other principal) bool {
	if p.tag == vfs.ACLUserObj {
		return true
	}
	return p.tag != vfs.ACLOther && (other.tag == vfs.ACLGroupObj || other.tag == vfs.ACLGroup)
}

// permissions returns the POSIX permissions whose rights are all in m.
func permissions(m nfs4.ACEMask) uint16 {
	var perm uint16
	if m&nfs4.ACEReadData != 0 {
		perm |= read
	}
	if m&writeRights == writeRights {
		perm |= write
	}
	if m&nfs4.ACEExecute != 0 {
		perm |= execute
	}
	return perm
}
