package rest

import (
	"io"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// sniffed is how many bytes http.DetectContentType looks at.
const sniffed = 512

// describe sets the headers that say what a file is, so that browsers show what users
// have written and never run it. Bytes whose name says nothing are no page, whatever they
// look like. A HEAD does not read them, and may leave out what only they say (RFC 9110,
// 9.3.2).
func describe(h http.Header, method, name string, c *httpdoor.Content) error {
	kind := httpdoor.MediaType(name)
	switch {
	case kind != "":
	case method == http.MethodHead:
		h["Content-Type"] = nil // else http.ServeContent reads them
		return nil
	default:
		head := make([]byte, min(sniffed, c.Size()))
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

// answer is the answer of a GET, without the errors that http.ServeContent writes as text.
type answer struct {
	http.ResponseWriter
	refused int // status of an error; 0: none
}

// WriteHeader implements http.ResponseWriter.
func (a *answer) WriteHeader(status int) {
	if status >= http.StatusBadRequest {
		a.refused = status
		return
	}
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *answer) Write(p []byte) (int, error) {
	if a.refused != 0 {
		return len(p), nil
	}
	return a.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// readError names a file that could not be read below .strake, where withPaths finds no path.
func readError(path string, err error) error {
	if !strings.HasPrefix(path, ".strake/") {
		return err
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, "/"+path)
}

// refusal is the error that was left out.
func (a *answer) refusal(r *http.Request, t *target, now *fsapi.Attr) error {
	switch a.refused {
	case 0:
		return nil
	case http.StatusPreconditionFailed:
		return fsapi.Errorf(fsapi.Precondition, "%s is not in the state that the request names: it has the tag %s now", t.path, httpdoor.ETag(now))
	case http.StatusRequestedRangeNotSatisfiable:
		return fsapi.Errorf(fsapi.Range, "%s has %d bytes, and nothing of Range: %s", t.path, now.Size, r.Header.Get("Range"))
	}
	return &statusError{a.refused, fsapi.Errorf(fsapi.IO, "%s cannot be sent: %s", t.path, http.StatusText(a.refused))}
}
