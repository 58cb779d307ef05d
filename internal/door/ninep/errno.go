package ninep

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
)

// errnos maps error kinds to Linux error numbers. Other kinds become EIO.
var errnos = map[fsapi.Kind]ninep.Errno{
	fsapi.NotExist:     ninep.ENOENT,
	fsapi.Exist:        ninep.EEXIST,
	fsapi.NotEmpty:     ninep.ENOTEMPTY,
	fsapi.NotDir:       ninep.ENOTDIR,
	fsapi.IsDir:        ninep.EISDIR,
	fsapi.Access:       ninep.EACCES,
	fsapi.NotPermitted: ninep.EPERM,
	fsapi.Stale:        ninep.ESTALE,
	fsapi.NoSpace:      ninep.ENOSPC,
	fsapi.Quota:        ninep.EDQUOT,
	fsapi.Busy:         ninep.EBUSY,
	fsapi.Invalid:      ninep.EINVAL,
	fsapi.NameTooLong:  ninep.ENAMETOOLONG,
	fsapi.Loop:         ninep.ELOOP,
	fsapi.TooManyLinks: ninep.EMLINK,
	fsapi.CrossDevice:  ninep.EXDEV,
	fsapi.NotSupported: ninep.EOPNOTSUPP,
	fsapi.NoAttr:       ninep.ENODATA,
	fsapi.Range:        ninep.ERANGE,
	fsapi.FileTooBig:   ninep.EFBIG,
	fsapi.WouldBlock:   ninep.EAGAIN,
	fsapi.Deadlock:     ninep.EDEADLK,
	fsapi.Interrupted:  ninep.EINTR,
	fsapi.BadHandle:    ninep.EBADF,
	fsapi.ReadOnly:     ninep.EROFS,
	fsapi.TimedOut:     ninep.ETIMEDOUT,
	fsapi.NoDevice:     ninep.ENXIO,
	fsapi.Conflict:     ninep.EAGAIN,
	fsapi.Immutable:    ninep.EPERM,
	fsapi.TooBig:       ninep.E2BIG,
	fsapi.Unauthorized: ninep.EACCES,
	fsapi.Precondition: ninep.EAGAIN,
}

// errno returns the Rlerror code for a non-nil error.
func errno(err error) ninep.Errno {
	if e, ok := err.(ninep.Errno); ok { //nolint:errorlint // an Errno is returned unwrapped
		return e
	}
	if e, ok := errnos[fsapi.KindOf(err)]; ok {
		return e
	}
	return ninep.EIO
}
