package vfs

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// IsUploadTemp reports whether name is the temporary name of an unfinished upload or copy, by a door or by strake
// sync. Tree copies skip such files, so the match is strict: a user's file may also begin with fsapi.TempPrefix.
func IsUploadTemp(name string) bool {
	for _, prefix := range [...]string{
		S3TempPrefix, fsapi.TempPrefix + "put-", fsapi.TempPrefix + "link-", fsapi.TempPrefix + "copy-", fsapi.TempPrefix + "restore-",
	} {
		if id, ok := strings.CutPrefix(name, prefix); ok {
			return IsRandomID(id) || len(id) == 24 && strings.Trim(id, "0123456789abcdef") == ""
		}
	}
	return false
}

// IsRandomID reports whether id has the format of crypto/rand.Text, which names temporary files and multipart
// uploads.
func IsRandomID(id string) bool {
	return len(id) == 26 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}
