package httpdoor

import (
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// RetryAfter is the value of the Retry-After header during an outage, in seconds.
const RetryAfter = "5"

// StatusOf returns the HTTP status for err. For an outage it returns 503 and sets Retry-After in h.
func StatusOf(h http.Header, err error) int {
	if errors.Is(err, fsapi.CodeOutage) {
		h.Set("Retry-After", RetryAfter)
		return http.StatusServiceUnavailable
	}
	return Status(fsapi.KindOf(err))
}

// limitWaits makes requests fail quickly during an outage, unless they carry api.WaitHeader.
func limitWaits(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(api.WaitHeader) == "" {
			r = r.WithContext(vfs.WithRetries(r.Context()))
		}
		h.ServeHTTP(w, r)
	})
}

// Status returns the HTTP status (RFC 9110) for an error kind.
func Status(k fsapi.Kind) int {
	switch k {
	case fsapi.NotExist, fsapi.NoAttr, fsapi.Stale:
		return http.StatusNotFound
	case fsapi.Exist, fsapi.NotEmpty, fsapi.NotDir, fsapi.IsDir, fsapi.Busy, fsapi.CrossDevice, fsapi.TooManyLinks,
		fsapi.Conflict, fsapi.WouldBlock, fsapi.Deadlock, fsapi.Loop, fsapi.Archived:
		return http.StatusConflict
	case fsapi.Access, fsapi.NotPermitted, fsapi.ReadOnly, fsapi.Immutable:
		return http.StatusForbidden
	case fsapi.Unauthorized:
		return http.StatusUnauthorized
	case fsapi.NoSpace, fsapi.Quota:
		return http.StatusInsufficientStorage
	case fsapi.Invalid, fsapi.NameTooLong, fsapi.BadHandle, fsapi.NoDevice:
		return http.StatusBadRequest
	case fsapi.FileTooBig, fsapi.TooBig:
		return http.StatusRequestEntityTooLarge
	case fsapi.Range:
		return http.StatusRequestedRangeNotSatisfiable
	case fsapi.Precondition:
		return http.StatusPreconditionFailed
	case fsapi.NotSupported:
		return http.StatusNotImplemented
	case fsapi.TimedOut:
		return http.StatusGatewayTimeout
	case fsapi.Closed, fsapi.Fenced, fsapi.Lost: // Lost: this node's session with the leader has ended under the request
		return http.StatusServiceUnavailable
	case fsapi.Interrupted:
		return 499 // nginx's "client closed request"
	case fsapi.Other, fsapi.Corrupt, fsapi.IO:
	}
	return http.StatusInternalServerError
}
