package vfs

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Cacheable reports whether a cache may answer c's Lookup of name with another caller's result, a or err.
//
// The S3 door (RoleVersionOwner), REST and WebDAV get only directories from a cache. Their clients may already have
// seen a change at another node while its invalidation is still on the way here, and must not see older state
// afterwards. A cached miss is also wrong for the S3 door because it alone sees deleted directories.
//
// S3 versioning can move two kinds of directories without a Change, so no caller gets them from a cache:
// VersionsName, and a deleted directory that is kept for its noncurrent versions, which has a nonzero Rdev.
func Cacheable(c *fsapi.Cred, name string, a *fsapi.Attr, err error) bool {
	if name == VersionsName || name == UploadsName && err != nil { // listings leave both out, so a complete one does not prove them missing
		return false
	}
	if err != nil || a.Type != fsapi.TypeDirectory {
		return c.Door.Role != fsapi.RoleVersionOwner && c.Door.Name != "rest" && c.Door.Name != "webdav"
	}
	return a.Rdev == 0
}

// DoorDisplayName returns a door's name for display. It strips the session prefix from a door of another node, but not
// from a remote mount.
func DoorDisplayName(door string) string {
	if words := strings.SplitN(door, ":", 3); len(words) == 3 && words[0] == "remote" { // remote:SESSION:DOOR
		switch name, _, _ := strings.Cut(words[2], ":"); name {
		case "s3", "webdav", "rest", "nfs", "9p", "nbd":
			return words[2]
		}
	}
	return door
}
