package vfs

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Role is how the rules of S3 versioning (see package local) treat a caller.
type Role uint8

// The roles.
const (
	RoleRequest      Role = iota // writes whole files: every door that is not named below
	RoleMount                    // programs that save a file in many steps
	RoleServer                   // restores and administration: as a request, but it lists history and sets its policies
	RoleVersionOwner             // keeps the history itself, and may change the tags and ACL in a retained file's record
)

type verbatimKey struct{}

// Verbatim returns a context whose calls copy files as they are and create no versions.
func Verbatim(ctx context.Context) context.Context {
	return context.WithValue(ctx, verbatimKey{}, true)
}

// RoleOf derives the role of a caller from its door.
func RoleOf(ctx context.Context, c *fsapi.Cred) Role {
	door := c.Door
	if c.Call.Session != 0 {
		if door = c.Relayed; door == "" || door == "admin" {
			return RoleMount
		}
	}
	switch door, _, _ := strings.Cut(door, ":"); door {
	case "s3":
		return RoleVersionOwner
	case "fuse", "nfs", "9p", "nbd", "containerd":
		return RoleMount
	case "", "admin":
		if ctx.Value(verbatimKey{}) != nil {
			return RoleVersionOwner
		}
		return RoleServer
	}
	return RoleRequest
}

// Cacheable reports whether a cache may give c the result of an earlier Lookup by any caller. Only S3
// finds deleted directories, and history moves between directories without a Change.
func Cacheable(c *fsapi.Cred, name string, a *fsapi.Attr, err error) bool {
	if err != nil {
		return RoleOf(context.Background(), c) != RoleVersionOwner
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
