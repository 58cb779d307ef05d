package vfs

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// PolicyXattr is the extended attribute that holds a policy as text.
const PolicyXattr = "user.strake.policy"

// CapabilityXattr is the extended attribute that holds a program's capabilities (capabilities(7)).
const CapabilityXattr = "security.capability"

// QuotaXattr is an attribute that the superuser can read on a directory with a quota of its own,
// other than the root. It is empty, and not listed.
const QuotaXattr = "trusted.strake.quota"

// KeepsXattr is an attribute that tells the superuser where a file, or one in a directory, goes when a request deletes
// or replaces it: "trash", "versions" or "nothing". It is not listed.
const KeepsXattr = "trusted.strake.keeps"

// LockedXattr is an attribute that the superuser can read on a file that a client of another door than the caller's has
// locked, and on the directories above it. It is empty, and not listed.
const LockedXattr = "trusted.strake.locked"

// PathXattrPrefix begins the attributes that tell where a directory (see PathAt) or a file was. They are not listed.
const PathXattrPrefix = "trusted.strake.path"

// pathAtXattr is followed by a time in Unix nanoseconds. The attribute's value is the directory's path at that time.
const pathAtXattr = PathXattrPrefix + "@"

// PathAt returns the path that a live or trashed directory had at time t: /a/b, or "" for the root. A NUL component
// replaces names that the volume no longer knows. A leader of an earlier release returns fsapi.NoAttr.
func PathAt(ctx context.Context, fs FS, dir fsapi.Ino, t time.Time) (string, error) {
	path, err := fs.Getxattr(ctx, fsapi.Root, dir, pathAtXattr+strconv.FormatInt(t.UnixNano(), 10))
	return string(path), err
}

// ParsePathAt extracts the time from the name of the attribute that PathAt reads. ok is false for other names.
func ParsePathAt(xattr string) (t time.Time, ok bool) {
	text, ok := strings.CutPrefix(xattr, pathAtXattr)
	if !ok {
		return t, false
	}
	nanos, err := strconv.ParseInt(text, 10, 64)
	return time.Unix(0, nanos), err == nil
}

// RetentionXattr is the extended attribute that holds a file's retention, as
// policy.Retained's text.
const RetentionXattr = fsapi.RetentionXattr

// VirtualName is the name of the virtual directory in the root. It is found by
// name and not listed.
const VirtualName = ".strake"
