package vfs

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// IsUploadTemp reports whether a name is one that a door or strake sync has made up for an upload or copy that is
// not finished. Copies of a tree leave these out, so it does not match just any name with fsapi.TempPrefix.
func IsUploadTemp(name string) bool {
	for _, prefix := range [...]string{S3TempPrefix, fsapi.TempPrefix + "put-", fsapi.TempPrefix + "link-", fsapi.TempPrefix + "copy-", fsapi.TempPrefix + "restore-"} {
		if id, ok := strings.CutPrefix(name, prefix); ok {
			return IsRandomID(id) || len(id) == 24 && strings.Trim(id, "0123456789abcdef") == ""
		}
	}
	return false
}

// IsRandomID reports whether id can be from crypto/rand.Text, as are those of temporary files and of multipart uploads.
func IsRandomID(id string) bool {
	return len(id) == 26 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}
