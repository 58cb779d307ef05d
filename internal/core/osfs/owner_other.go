//go:build !unix

package osfs

import "io/fs"

// OwnerOf returns the user and the group of a file. Both are 0 if the system has no such ids.
func OwnerOf(fs.FileInfo) (uid, gid int) { return 0, 0 }
