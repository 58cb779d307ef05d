package webdav

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// refusal is an error with a status that no kind of error has, or with a condition of
// RFC 4918, 16.
type refusal struct {
	status int
	cond   string // name of the condition's element in DAV:, as lock-token-submitted; empty: none
	href   string // that the element holds; empty: none
	err    error
}

func (f *refusal) Error() string { return f.err.Error() }
func (f *refusal) Unwrap() error { return f.err }

// refuse makes an error with a status.
func refuse(status int, format string, args ...any) error {
	return &refusal{status: status, err: fmt.Errorf(format, args...)}
}

// status is the HTTP status of an error.
func status(err error) int {
	if f, ok := errors.AsType[*refusal](err); ok {
		return f.status
	}
	kind := fsapi.KindOf(err)
	if kind == fsapi.WouldBlock || errors.Is(err, vfs.ErrShareDenied) {
		return http.StatusLocked // RFC 4918, 11.3
	}
	return httpdoor.StatusOf(http.Header{}, err)
}

// inodes is how the layers below name a file that they know by number only.
var inodes = regexp.MustCompile(`\b(inode|directory) \d+\b`)

// says is an error's text for people, who do not know inodes by number.
func says(err error) string { return inodes.ReplaceAllString(err.Error(), "it") }

// cutError is an error after part of the answer has been sent.
type cutError struct{ err error }

func (c *cutError) Error() string { return c.err.Error() }
func (c *cutError) Unwrap() error { return c.err }

// fail answers an error. After the header has gone out the connection is cut, so that the
// client cannot take a part for the whole.
func (q *request) fail(err error) {
	if cut, ok := errors.AsType[*cutError](err); ok {
		if fsapi.KindOf(cut.err) != fsapi.Interrupted {
			q.d.o.Log.Warn("webdav: answer cut short", "path", q.r.URL.Path, "err", cut.err)
		}
		panic(http.ErrAbortHandler)
	}
	code := status(err)
	if q.who != nil && q.who.anonymous() && code == http.StatusForbidden {
		code = http.StatusUnauthorized
	}
	if code == http.StatusUnauthorized {
		if !httpdoor.Private(q.r) { // nobody is asked for a password that others could read on the way
			code, err = http.StatusForbidden, errPlain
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
	if f, ok := errors.AsType[*refusal](err); ok && f.cond != "" {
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
	_, _ = io.WriteString(q.w, says(err)+"\n") // who asked may be gone
}
