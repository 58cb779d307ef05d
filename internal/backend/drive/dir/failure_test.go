package dir_test

import (
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

func TestFailures(t *testing.T) {
	fsys := osfstest.NewFault(osfstest.NewMem(osfstest.MemOptions{}), nil)
	d := made(t, dir.Options{FS: fsys, Path: "/drive"})
	for want, errnos := range map[fsapi.Failure][]syscall.Errno{
		// An empty mount point answers ENOENT to everything.
		fsapi.FailureUnavailable: {syscall.ENOENT, syscall.ESTALE, syscall.EHOSTDOWN, syscall.ENOTCONN, syscall.ETIMEDOUT, syscall.EMFILE},
		fsapi.FailureRefused:     {syscall.EACCES, syscall.EPERM, syscall.EROFS},
	} {
		for _, errno := range errnos {
			drivetest.Fails(t, d, want, func() func() {
				fsys.SetRule(func(osfstest.Call) osfstest.Outcome { return osfstest.Outcome{Err: errno} })
				return func() { fsys.SetRule(nil) }
			})
		}
	}
}
