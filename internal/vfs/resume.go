package vfs

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// AfterDots is the cookie of "..", the second entry of every directory.
const AfterDots = 2

// ResumeDir is Dir.Read for a kernel's client. Read fails with fsapi.NotExist if the name at the cookie was removed
// so long ago that its position has expired. readdir(3) takes that error for the end of the directory, and a backup
// would silently miss files. ResumeDir lists all names again instead.
func ResumeDir(ctx context.Context, d Dir, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	err := d.Read(ctx, cookie, attrs, fn)
	if cookie > AfterDots && errors.Is(err, fsapi.NotExist) {
		return d.Read(ctx, AfterDots, attrs, fn)
	}
	return err
}
