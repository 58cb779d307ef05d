package webdav

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// statusError is an error with an explicit HTTP status, for statuses that no fsapi.Kind maps to and for the
// precondition codes of RFC 4918, 16.
type statusError struct {
	status int
	cond   string // optional precondition element in DAV:, such as lock-token-submitted
	href   string // optional content of that element
	err    error
}

func (f *statusError) Error() string { return f.err.Error() }
func (f *statusError) Unwrap() error { return f.err }

// refuse returns an error that is reported with the given HTTP status.
func refuse(status int, format string, args ...any) error {
	return &statusError{status: status, err: fmt.Errorf(format, args...)}
}

// status returns the HTTP status for err.
func status(err error) int {
	if f, ok := errors.AsType[*statusError](err); ok {
		return f.status
	}
	kind := fsapi.KindOf(err)
	if kind == fsapi.WouldBlock || errors.Is(err, vfs.ErrShareDenied) {
		return http.StatusLocked // RFC 4918, 11.3
	}
	return httpdoor.StatusOf(http.Header{}, err)
}

// inodeNumbers matches the references to inodes in error messages from the lower layers.
var inodeNumbers = regexp.MustCompile(`\b(inode|directory) \d+\b`)

// errorText returns the message of err without inode numbers, which mean nothing to a WebDAV user.
func errorText(err error) string {
	return inodeNumbers.ReplaceAllStringFunc(err.Error(), func(found string) string {
		if strings.HasPrefix(found, "directory") {
			return "the directory"
		}
		return "it"
	})
}

// abortError marks an error that occurred after the response header was sent.
type abortError struct{ err error }

func (c *abortError) Error() string { return c.err.Error() }
func (c *abortError) Unwrap() error { return c.err }

// fail sends the error response for err. If the header was already sent, it aborts the connection, so that the
// client cannot mistake a truncated response for a complete one.
func (q *request) fail(err error) {
	if cut, ok := errors.AsType[*abortError](err); ok {
		if fsapi.KindOf(cut.err) != fsapi.Interrupted {
			q.d.o.Log.Warn("webdav: answer cut short", "path", q.r.URL.Path, "err", cut.err)
		}
		panic(http.ErrAbortHandler)
	}
	code := status(err)
	if q.caller != nil && q.caller.anonymous() && code == http.StatusForbidden {
		code = http.StatusUnauthorized
	}
	if code == http.StatusUnauthorized {
		if !httpdoor.Private(q.r) { // never prompt for a password that would be sent in the clear
			code, err = http.StatusForbidden, errNeedsTLS
		} else {
			q.w.Header().Set("WWW-Authenticate", `Basic realm="Strake", charset="UTF-8"`)
		}
	}
	if code >= http.StatusInternalServerError && code != http.StatusInsufficientStorage && code != http.StatusNotImplemented {
		q.d.o.Log.Warn("webdav: request failed", "method", q.r.Method, "path", q.r.URL.Path, "err", err)
	}
	h := q.w.Header()
	if code == http.StatusServiceUnavailable {
		h.Set("Retry-After", httpdoor.RetryAfter)
	}
	if f, ok := errors.AsType[*statusError](err); ok && f.cond != "" {
		h.Set("Content-Type", xmlType)
		q.w.WriteHeader(code)
		x := &writer{w: q.w}
		x.raw(xmlHead + `<D:error xmlns:D="DAV:"><D:` + f.cond + `>`)
		if f.href != "" {
			x.element("href", f.href)
		}
		x.raw(`</D:` + f.cond + `></D:error>`)
		return
	}
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	q.w.WriteHeader(code)
	_, _ = io.WriteString(q.w, errorText(err)+"\n") // the client may have disconnected
}
