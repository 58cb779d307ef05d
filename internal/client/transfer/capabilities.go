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

// Capabilities is what a caller can store in a tree.
type Capabilities struct {
	// Transactions says that Apply does many steps atomically, and that each call costs a round trip.
	Transactions bool
	// Superuser may set any owner, and write where the mode forbids it. Others may set only Groups.
	Superuser bool
	Groups    []uint32

	Owners, Modes, HardLinks bool
	ReadOnly                 bool          // it is mounted so
	FoldsCase                bool          // names that differ only in case are the same
	Resolution               time.Duration // of modification times
	Xattrs                   []string      // prefixes of the names that it stores
}

// The prefixes of the extended attributes that file systems share, xattr(7).
var (
	userXattrs = []string{"user.", aclPrefix}
	allXattrs  = []string{"user.", aclPrefix, "trusted.", "security."}
)

// posixCapabilities are those of a file system that stores everything.
func posixCapabilities(superuser bool, groups []uint32) Capabilities {
	c := Capabilities{Superuser: superuser, Groups: groups, Owners: true, Modes: true, HardLinks: true, Resolution: time.Nanosecond, Xattrs: userXattrs}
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

// sameTime reports whether stored is what the tree makes of t. Some file systems round up.
func (c *Capabilities) sameTime(t, stored time.Time) bool {
	return t.Sub(stored).Abs() < c.Resolution
}

// bestTime reports whether stored is the same time as t, or the nearest date that an old file system has. These are
// known by their coarse times.
func (c *Capabilities) bestTime(t, stored time.Time) bool {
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

// Loss is something of the source that the destination cannot store.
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

func (r *Run) lose(what, path string, harmless bool) {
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

// fit takes from e what the destination cannot store at the path to, and counts it as lost.
func (r *Run) fit(e *Entry, to string) {
	private := e.Err != nil
	for name, value := range e.Xattrs {
		if !r.can.storesXattr(name) {
			delete(e.Xattrs, name)
			r.lose("attribute "+name, to, harmlessXattr(name, value))
			private = private || name == accessACL
		}
	}
	if bytes.Contains(e.Xattrs[vfs.BucketXattr], []byte(`"versioning"`)) {
		r.lose("earlier versions of objects", to, false)
	}
	if private { // without its ACL, the mode might admit somebody whom that kept out
		e.Mode &= 0o700
	}
	if !r.can.HardLinks && e.Nlink > 1 && !e.isDir() {
		e.Nlink = 1
		r.lose("hard links", to, false)
	}
	if !r.can.Modes && keepsModes {
		r.lose("modes", to, false)
	}
	if !r.can.Owners && keepsOwners {
		r.lose("owners", to, false)
	}
}

func harmlessXattr(name string, value []byte) bool {
	return strings.HasPrefix(name, "btrfs.") || strings.HasPrefix(name, "bcachefs") || name == "system.nfs4_acl" && trivialNFS4ACL(value)
}

// trivialNFS4ACL reports whether an ACL in XDR (RFC 7530, 6.2.1) names nobody but those whom a mode names.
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
