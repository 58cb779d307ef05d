package rest

import (
	"io"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// sniffLen is how many bytes http.DetectContentType looks at.
const sniffLen = 512

// setContentType sets headers with which browsers display user content but never execute it. Without a known extension
// it sniffs the content, and serves active types such as HTML as plain text. A HEAD reads no content and omits the type
// instead (RFC 9110, 9.3.2).
func setContentType(h http.Header, method, name string, c *httpdoor.Content) error {
	kind := httpdoor.MediaType(name)
	switch {
	case kind != "":
	case method == http.MethodHead:
		h["Content-Type"] = nil // keeps http.ServeContent from sniffing
		return nil
	default:
		head := make([]byte, min(sniffLen, c.Size()))
		if _, err := io.ReadFull(c, head); err != nil {
			return err
		}
		if _, err := c.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if kind = http.DetectContentType(head); httpdoor.Active(kind) {
			kind = "text/plain; charset=utf-8"
		}
	}
	httpdoor.SetType(h, kind)
	return nil
}

// errorInterceptor suppresses the plain-text error responses of http.ServeContent, so that they can be sent as JSON.
type errorInterceptor struct {
	http.ResponseWriter
	errorStatus int // 0: no error
}

// WriteHeader implements http.ResponseWriter.
func (i *errorInterceptor) WriteHeader(status int) {
	if status >= http.StatusBadRequest {
		i.errorStatus = status
		return
	}
	i.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (i *errorInterceptor) Write(p []byte) (int, error) {
	if i.errorStatus != 0 {
		return len(p), nil
	}
	return i.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (i *errorInterceptor) Unwrap() http.ResponseWriter { return i.ResponseWriter }

// readError adds the path to an error for a file below .strake, which withPaths cannot resolve.
func readError(path string, err error) error {
	if !strings.HasPrefix(path, ".strake/") {
		return err
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, "/"+path)
}

// interceptedError returns the suppressed response as an error, or nil.
func (i *errorInterceptor) interceptedError(r *http.Request, t *target, now *fsapi.Attr) error {
	switch i.errorStatus {
	case 0:
		return nil
	case http.StatusPreconditionFailed:
		return fsapi.Errorf(fsapi.Precondition, "%s is not in the state that the request names: it has the tag %s now",
			t.path, httpdoor.ETag(now))
	case http.StatusRequestedRangeNotSatisfiable:
		return fsapi.Errorf(fsapi.Range, "%s has %d bytes, and nothing of Range: %s", t.path, now.Size, r.Header.Get("Range"))
	}
	return &statusError{i.errorStatus, fsapi.Errorf(fsapi.IO, "%s cannot be sent: %s", t.path, http.StatusText(i.errorStatus))}
}
