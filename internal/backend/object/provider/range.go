package provider

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// RangeResponse is a provider's response to a range request.
type RangeResponse struct {
	Status       int           // HTTP status
	ContentRange string        // header; empty: none
	Length       int64         // of the body in bytes; negative if unknown
	Body         io.ReadCloser // may be nil
}

// Download returns the results of API.Get for a successful response, which is about the object o. It sets the size of o. A
// body that does not say which part it is counts as the whole object only if api.Head agrees. On error the body is closed.
func Download(ctx context.Context, api API, resp *http.Response, o object.Object, off int64) (io.ReadCloser, object.Object, error) {
	a := RangeResponse{Status: resp.StatusCode, ContentRange: resp.Header.Get("Content-Range"), Length: resp.ContentLength, Body: resp.Body}
	body, size, err := RangeBody(a, off)
	if err != nil {
		return nil, object.Object{}, err
	}
	if o.Size = size; a.ContentRange != "" {
		return body, o, nil
	}
	whole, _, err := api.Head(ctx, o.Key)
	if err == nil && whole.Size != size {
		err = fsapi.Errorf(fsapi.IO, "the answer has %d of %d bytes, and does not tell which: a proxy on the way may be at fault", size, whole.Size)
	}
	if err != nil {
		body.Close()
		return nil, object.Object{}, err
	}
	return body, o, nil
}

// NoDownload returns the results of API.Get for a response that suggests a missing object, or an offset at or beyond its
// end. It asks api.Head, and returns cause, which must be transient, if there are bytes to read after all.
func NoDownload(ctx context.Context, api API, key string, off int64, cause error) (io.ReadCloser, object.Object, error) {
	o, _, err := api.Head(ctx, key)
	if err == nil && off < o.Size {
		return nil, object.Object{}, cause
	}
	return nil, o, err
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
	if a.Status == http.StatusPartialContent || a.ContentRange != "" {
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
