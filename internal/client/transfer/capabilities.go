package transfer

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/vfs"
)

// Capabilities describes the metadata that the caller can store in a tree. A copy neither sets nor compares
// anything else, and reports it as a Loss.
type Capabilities struct {
	// Transactions says that Apply does many steps atomically, and that each call costs a round trip.
	Transactions bool
	// Superuser may set any owner, and write regardless of the mode. Other users may only set one of their
	// Groups.
	Superuser bool
	Groups    []uint32

	Owners, Modes, HardLinks bool
	ReadOnly                 bool          // mounted read-only
	FoldsCase                bool          // names that differ only in case are the same
	Resolution               time.Duration // of modification times
	Xattrs                   []string      // prefixes of the names that it stores
}

// The prefixes of the extended attributes that file systems share, xattr(7).
var (
	userXattrs = []string{"user.", aclPrefix}
	allXattrs  = []string{"user.", aclPrefix, "trusted.", "security."}
)

// posixCapabilities returns the capabilities of a file system that stores everything.
func posixCapabilities(superuser bool, groups []uint32) Capabilities {
	c := Capabilities{
		Superuser: superuser, Groups: groups,
		Owners: true, Modes: true, HardLinks: true, Resolution: time.Nanosecond, Xattrs: userXattrs,
	}
	if superuser {
		c.Xattrs = allXattrs
	}
	return c
}

func (c *Capabilities) storesXattr(name string) bool { return hasPrefixOf(c.Xattrs, name) }

func hasPrefixOf(prefixes []string, name string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func (c *Capabilities) setsOwner() bool { return keepsOwners && c.Owners && c.Superuser }

func (c *Capabilities) setsGroup(gid uint32) bool {
	return keepsOwners && c.Owners && (c.Superuser || slices.Contains(c.Groups, gid))
}

// sameTime reports whether stored equals t within the tree's resolution. Some file systems round up.
func (c *Capabilities) sameTime(t, stored time.Time) bool {
	return t.Sub(stored).Abs() < c.Resolution
}

// closestTime is like sameTime, but also accepts a time that was clamped to the range of an old file system. It
// recognizes such a file system by its coarse resolution.
func (c *Capabilities) closestTime(t, stored time.Time) bool {
	if same := c.sameTime(t, stored); same || c.Resolution < 10*time.Millisecond {
		return same
	}
	first, last := 1901, 2038 // 32 bits of seconds
	if !c.Modes {
		first, last = 1980, 2107 // FAT, whose local time may move the year
	}
	year, wanted := stored.UTC().Year(), t.UTC().Year()
	clampedUp := wanted < year && (year == first || year == first-1)
	clampedDown := wanted > year && (year == last || year == last+1)
	return clampedUp || clampedDown
}

// Loss is a kind of metadata that the source has and the destination cannot store.
type Loss struct {
	What    string // "owners", "modes", "hard links", "exact times", "earlier versions of objects", or "attribute NAME"
	Files   int64
	Example string // a path in the destination
	// Harmless says that it only configures the source's file system, or repeats the mode.
	Harmless bool
}

// Losses returns what the last Copy or Verify found that the destination cannot store, in order of What.
func (r *Run) Losses() []Loss {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.losses), func(a, b Loss) int { return strings.Compare(a.What, b.What) })
}

func (r *Run) recordLoss(what, path string, harmless bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, ok := r.losses[what]
	// Prefer an example that is not the root, and one whose loss matters.
	if !ok || l.Example == "." || l.Harmless && !harmless {
		l.What, l.Example = what, cmp.Or(path, ".")
		l.Harmless = harmless && (!ok || l.Harmless)
	}
	l.Files++
	r.losses[what] = l
}

// dropUnsupported removes the metadata that the destination cannot store from e, and records it as lost at the
// path to.
func (r *Run) dropUnsupported(e *Entry, to string) {
	private := e.Err != nil
	for name, value := range e.Xattrs {
		if !r.can.storesXattr(name) {
			delete(e.Xattrs, name)
			r.recordLoss("attribute "+name, to, harmlessXattr(name, value))
			private = private || name == accessACL
		}
	}
	if bytes.Contains(e.Xattrs[vfs.BucketXattr], []byte(`"versioning"`)) {
		r.recordLoss("earlier versions of objects", to, false)
	}
	if private { // without its ACL, the mode might admit users whom the ACL denied
		e.Mode &= 0o700
	}
	if !r.can.HardLinks && e.Nlink > 1 && !e.isDir() {
		e.Nlink = 1
		r.recordLoss("hard links", to, false)
	}
	if !r.can.Modes && keepsModes {
		r.recordLoss("modes", to, false)
	}
	if !r.can.Owners && keepsOwners {
		r.recordLoss("owners", to, false)
	}
}

func harmlessXattr(name string, value []byte) bool {
	return strings.HasPrefix(name, "btrfs.") || strings.HasPrefix(name, "bcachefs") || name == "system.nfs4_acl" && trivialNFS4ACL(value)
}

// trivialNFS4ACL reports whether an ACL in XDR (RFC 7530, 6.2.1) has entries only for the owner, the group and
// everyone.
func trivialNFS4ACL(b []byte) bool {
	const beforeWho = 16 // type, flags, access mask, length of the name
	if len(b) < 4 {
		return false
	}
	for b = b[4:]; len(b) >= beforeWho; {
		n := uint64(binary.BigEndian.Uint32(b[beforeWho-4:]))
		end := beforeWho + (n+3)&^3
		if end > uint64(len(b)) || !slices.Contains([]string{"OWNER@", "GROUP@", "EVERYONE@"}, string(b[beforeWho:beforeWho+n])) {
			return false
		}
		b = b[end:]
	}
	return len(b) == 0
}
