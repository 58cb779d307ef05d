package vfs

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Cacheable reports whether a cache may give c the result of another caller's Lookup. Two results are excluded because
// of S3 versioning: a miss, for the S3 door, which alone sees deleted directories; and a directory that is marked in
// Rdev or holds noncurrent versions, which can move without a Change.
//
// HTTP doors get only directories from a cache. Another node may already show a change whose invalidation is still on
// its way here, and a client's next request must not go back behind it.
func Cacheable(c *fsapi.Cred, name string, a *fsapi.Attr, err error) bool {
	if err != nil || a.Type != fsapi.TypeDirectory {
		return c.Door.Role != fsapi.RoleVersionOwner && c.Door.Name != "rest" && c.Door.Name != "webdav"
	}
	return a.Rdev == 0 && name != VersionsName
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
