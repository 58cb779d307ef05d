package vfs

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Cacheable reports whether a cache may give c the result of an earlier Lookup by any caller. Only S3
// finds deleted directories, and history moves between directories without a Change.
func Cacheable(c *fsapi.Cred, name string, a *fsapi.Attr, err error) bool {
	if err != nil {
		return c.Door.Role != fsapi.RoleVersionOwner
	}
	return a.Type != fsapi.TypeDirectory || a.Rdev == 0 && name != VersionsName
}

// ShownDoor is a door of a change or call as people know it. The session through which another server's door
// came is left out; a remote mount stays as it is.
func ShownDoor(door string) string {
	if words := strings.SplitN(door, ":", 3); len(words) == 3 && words[0] == "remote" { // remote:SESSION:DOOR
		switch name, _, _ := strings.Cut(words[2], ":"); name {
		case "s3", "webdav", "rest", "nfs", "9p", "nbd":
			return words[2]
		}
	}
	return door
}
