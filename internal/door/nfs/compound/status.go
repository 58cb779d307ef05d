package compound

import (
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/acl"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// statusOf maps an error to an NFSv4 status. Most statuses have the same number as in NFSv3.
func statusOf(err error) nfs4.Status {
	if s, ok := errors.AsType[nfs4.Status](err); ok {
		return s
	}
	for _, known := range [...]struct {
		err    error
		status nfs4.Status
	}{
		{fsal.ErrBadHandle, nfs4.ErrBadHandle}, {vfs.ErrShareDenied, nfs4.ErrShareDenied}, {vfs.ErrGrace, nfs4.ErrGrace},
		{vfs.ErrNoGrace, nfs4.ErrNoGrace}, {acl.ErrUnmappable, nfs4.ErrAttrNotSupp}, {acl.ErrBadOwner, nfs4.ErrBadOwner},
		{xdr.ErrFormat, nfs4.ErrBadXDR}, {fsapi.NoAttr, nfs4.ErrNoXattr}, {fsapi.Precondition, nfs4.ErrInval},
	} {
		if errors.Is(err, known.err) {
			return known.status
		}
	}
	return nfs4.Status(fsal.StatusOf(err))
}

// isTransient reports whether err becomes NFS4ERR_DELAY. That includes an I/O error of a call that was
// cancelled because its client was just removed.
func (c *compound) isTransient(err error) bool {
	s := statusOf(err)
	return c.call.OutcomeUnknown(err) || s == nfs4.ErrDelay || s == nfs4.ErrIO && c.call.Err() != nil
}

// statusOf maps the error of op to its status. It logs I/O errors and unexpected delays.
func (c *compound) statusOf(op nfs4.Op, err error) nfs4.Status {
	s := statusOf(err)
	switch {
	case s == nfs4.ErrShareDenied && op != nfs4.OpOpen:
		return nfs4.ErrLocked
	case c.isTransient(err):
		s = nfs4.ErrDelay
	}
	expectedDelay := errors.Is(err, nfs4.ErrDelay) || errors.Is(err, vfs.ErrRecalling) || c.call.Err() != nil
	if s == nfs4.ErrIO || s == nfs4.ErrDelay && !expectedDelay {
		c.s.o.Log.Warn("nfs: a call failed", "client", c.r.Client, "operation", uint32(op), "err", err)
	}
	return s
}
