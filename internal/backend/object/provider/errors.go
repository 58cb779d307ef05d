package provider

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// KindOfStatus returns the error kind for an HTTP status (RFC 9110, section 15). It is the fallback for
// verified responses without a known error code. An unknown status is an outage, and so is 404: only a code tells what is missing.
func KindOfStatus(status int) fsapi.Kind {
	switch status {
	case http.StatusUnauthorized:
		return fsapi.Unauthorized
	case http.StatusForbidden:
		return fsapi.Access
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return fsapi.TimedOut
	case http.StatusConflict:
		return fsapi.Conflict
	case http.StatusPreconditionFailed:
		return fsapi.Precondition
	case http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return fsapi.Busy
	case http.StatusNotImplemented, http.StatusMethodNotAllowed:
		return fsapi.NotSupported
	case http.StatusInsufficientStorage:
		return fsapi.NoSpace
	case http.StatusRequestEntityTooLarge:
		return fsapi.TooBig
	}
	return fsapi.IO
}

// tryLater reports whether a status asks the client to try again later.
func tryLater(status int) bool {
	return status >= http.StatusInternalServerError || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout
}

// IsRefusal reports whether services use a status for wrong credentials or a wrong date.
func IsRefusal(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusUnauthorized || status == http.StatusForbidden
}

// finalError is an outage that repeating the same request within seconds cannot end.
type finalError struct {
	error
	rejected bool
}

// Unwrap returns the original error.
func (f finalError) Unwrap() error { return f.error }

// Is reports whether target is object.ErrRejected, and applies.
func (f finalError) Is(target error) bool { return f.rejected && target == object.ErrRejected }

// Final marks a transient error that Store must return without retrying the request.
func Final(err error) error { return finalError{error: err} }

// Rejected is Final for an error that also matches object.ErrRejected.
func Rejected(err error) error { return finalError{err, true} }

// BlamesRequest reports whether an error code calls the request itself wrong, as InvalidArgument and UnsupportedHeader do.
func BlamesRequest(code string) bool {
	words := []string{"invalid", "illegal", "malformed", "missing", "required", "supported"}
	return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(strings.ToLower(code), word) })
}

// ArchivedText is the advice that accompanies fsapi.Archived.
const ArchivedText = "the object is in an archive class, perhaps by a lifecycle rule of the bucket: " +
	"have the provider restore it, then it can be read again, and end the rule for this prefix"

// TooBigText is the advice for a body that was rejected as too large without the provider's own error code.
// Providers' limits are far above the sizes sent, so a proxy is the likely cause.
const TooBigText = "a proxy on the way takes no body of this size: raise its limit, which nginx calls client_max_body_size"

// KindOfFailure returns the error kind for a request that got no response.
func KindOfFailure(err error) fsapi.Kind {
	var timeout net.Error
	switch {
	case errors.Is(err, context.Canceled):
		return fsapi.Interrupted
	case errors.As(err, &timeout) && timeout.Timeout():
		return fsapi.TimedOut
	}
	return fsapi.IO
}

// brief replaces the message of an error.
type brief struct {
	error
	text string
}

// Error implements error.
func (b *brief) Error() string { return b.text }

// Unwrap returns the original error.
func (b *brief) Unwrap() error { return b.error }

// Brief replaces the verbose text of an SDK error by the provider's message, on one line, and the request ID,
// which the provider's support asks for. The result wraps err.
func Brief(err error, message, request string) error {
	var lines []string
	for line := range strings.Lines(message) {
		if line = strings.Trim(line, "- \t\r\n"); line != "" { // drops separator lines too
			lines = append(lines, line)
		}
	}
	text := strings.Join(lines, "; ")
	if request != "" {
		text += " (request " + request + ")"
	}
	return &brief{err, text}
}

// clockTolerance is the clock skew beyond which skew is suspected of causing a rejection. Providers tolerate 5
// to 15 minutes.
const clockTolerance = 4 * time.Minute

// ClockSkew returns how far the server's clock is ahead of this machine's, given the header of a response that
// has just arrived. It returns 0 if the skew is unknown or within clockTolerance.
func ClockSkew(header http.Header) time.Duration {
	at, err := http.ParseTime(header.Get("Date"))
	if err != nil || header.Get("Age") != "" { // a cached response has an old date
		return 0
	}
	if off := time.Until(at); off.Abs() > clockTolerance {
		return off
	}
	return 0
}

// Misdated reports whether a request may have been refused for its date, signed. The clocks may agree by now: an offset
// that was learned earlier is wrong once either of them is corrected.
func Misdated(resp *http.Response, signed time.Time) bool {
	at, err := http.ParseTime(resp.Header.Get("Date"))
	return err == nil && IsRefusal(resp.StatusCode) && at.Sub(signed).Abs() > clockTolerance
}

// ClockText returns advice that names clock skew as a possible cause of a rejection, or "" if off is 0.
func ClockText(off time.Duration) string {
	switch {
	case off > 0:
		return fmt.Sprintf("this machine's clock is %v behind the server's, which may be why: set it", off.Round(time.Minute))
	case off < 0:
		return fmt.Sprintf("this machine's clock is %v ahead of the server's, which may be why: set it", -off.Round(time.Minute))
	}
	return ""
}
