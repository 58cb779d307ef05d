package provider

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// RangeResponse is a provider's response to a range request.
type RangeResponse struct {
	Status       int           // HTTP status
	ContentRange string        // header; empty: none
	Length       int64         // of the body in bytes; negative if unknown
	Body         io.ReadCloser // may be nil
}

// RangeBody returns the response body positioned at offset off of the object, and the object's total size. A
// proxy or cache may ignore the Range header (RFC 9110, section 14.2) and send the whole object; the bytes
// before off are then skipped. A partial response that starts elsewhere fails with fsapi.IO. On error the body
// is closed.
func RangeBody(a RangeResponse, off int64) (body io.ReadCloser, size int64, err error) {
	if a.Body == nil {
		a.Body = http.NoBody
	}
	defer func() {
		if err != nil {
			a.Body.Close()
		}
	}()
	if a.Status == http.StatusPartialContent {
		first, size, err := contentRange(a.ContentRange)
		if err == nil && (first != off || size < off) { // size == off is valid: some services send an empty range
			err = fsapi.Errorf(fsapi.IO,
				"the answer begins at byte %d of %d, not at %d as asked: a proxy or cache on the way may be at fault", first, size, off)
		}
		return a.Body, size, err
	}
	if a.Length < 0 {
		return nil, 0, fsapi.Errorf(fsapi.IO, "the answer tells neither the size of the object nor which part it is")
	}
	if _, err := io.CopyN(io.Discard, a.Body, min(off, a.Length)); err != nil {
		return nil, 0, truncatedError(err)
	}
	return a.Body, a.Length, nil
}

// contentRange parses a header such as "bytes 0-9/100" (RFC 9110, section 14.4).
func contentRange(header string) (first, size int64, err error) {
	span, whole, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(header), "bytes "), "/")
	begin, _, _ := strings.Cut(span, "-")
	first, err = strconv.ParseInt(begin, 10, 64)
	size, serr := strconv.ParseInt(whole, 10, 64)
	if errors.Join(err, serr) != nil {
		return 0, 0, fsapi.Errorf(fsapi.IO, "the answer has the Content-Range %q, which does not tell the part and the object's size", header)
	}
	return first, size, nil
}
