package nbd

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

// errnos maps error kinds to NBD error values. All other kinds are EIO. ESHUTDOWN makes the client disconnect
// and retry, because another server may have taken over the store.
var errnos = map[fsapi.Kind]nbd.Errno{
	fsapi.Access:       nbd.EPERM,
	fsapi.NotPermitted: nbd.EPERM,
	fsapi.ReadOnly:     nbd.EPERM,
	fsapi.Immutable:    nbd.EPERM,
	fsapi.NoSpace:      nbd.ENOSPC,
	fsapi.Quota:        nbd.ENOSPC,
	fsapi.FileTooBig:   nbd.ENOSPC,
	fsapi.Invalid:      nbd.EINVAL,
	fsapi.TooBig:       nbd.EOVERFLOW,
	fsapi.NotSupported: nbd.ENOTSUP,
	fsapi.Closed:       nbd.ESHUTDOWN,
	fsapi.Fenced:       nbd.ESHUTDOWN,
	fsapi.Interrupted:  nbd.ESHUTDOWN,
}

// errno returns the NBD error value for err, or 0 for nil.
func errno(err error) nbd.Errno {
	if err == nil {
		return 0
	}
	if e, ok := errnos[fsapi.KindOf(err)]; ok {
		return e
	}
	return nbd.EIO
}
