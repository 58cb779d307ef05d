package gcs

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// upload is a resumable upload ("Resumable uploads", Cloud Storage). A part whose size is not a multiple of
// chunk must be the last. It is deferred until Complete, which sends it along with the total size. An upload is
// not safe for concurrent use.
type upload struct {
	b       *bucket
	session string // URL
	key     string
	opts    provider.PutOptions

	stored int64             // bytes that the service has acknowledged
	size   int64             // bytes in all parts so far, including last
	sum    provider.Checksum // of those bytes
	unsure bool              // the latest request was not acknowledged, so the service may have more than stored
	last   *io.SectionReader // the deferred final part, or nil
	next   int               // number of the next part
}

// Begin implements provider.API.
func (b *bucket) Begin(ctx context.Context, key string, o provider.PutOptions) (provider.Upload, error) {
	text, err := json.Marshal(b.resource(key, o))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "describe the object: %w", err)
	}
	query := conditions(o.Cond)
	query.Set("uploadType", "resumable")
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.uploadURL()+"?"+query.Encode(), bytes.NewReader(text))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "request: %w", err)
	}
	req.Header.Set("Content-Type", "application/json; charset=UTF-8")
	resp, err := b.do(req)
	if err != nil {
		return nil, bucketError(err)
	}
	session := resp.Header.Get("Location")
	if err := decode(resp, nil); err != nil {
		return nil, err
	}
	return &upload{b: b, session: session, key: key, opts: o}, nil
}

// Part implements provider.Upload.
func (u *upload) Part(ctx context.Context, n int, body *io.SectionReader) error {
	switch {
	case u.last != nil || n > u.next:
		return fsapi.Errorf(fsapi.Invalid, "part %d out of order", n)
	case n == u.next:
		if err := u.sum.Add(body); err != nil {
			return err
		}
		u.next++
		u.size += body.Size()
	}
	if body.Size()%chunk != 0 {
		u.last = body
		return nil
	}
	resp, err := u.send(ctx, body, "*")
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusPermanentRedirect { // the upload has ended early, so no size is right
		_, err = u.b.receipt(ctx, resp, u.b.resource(u.key, u.opts), u.opts.Cond)
		return err
	}
	return decode(resp, nil)
}

// Complete implements provider.Upload. It sends the CRC32C of all parts for the service to verify.
func (u *upload) Complete(ctx context.Context, _ int) (object.Version, error) {
	last := u.last
	if last == nil {
		last = io.NewSectionReader(bytes.NewReader(nil), 0, 0)
	}
	resp, err := u.send(ctx, last, strconv.FormatInt(u.size, 10))
	if err != nil {
		return "", err
	}
	if resp.StatusCode == http.StatusPermanentRedirect {
		resp.Body.Close()
		return "", fsapi.Errorf(fsapi.IO, "the upload of %d bytes is not complete", u.size)
	}
	want := u.b.resource(u.key, u.opts)
	want.Size, want.CRC32C = strconv.FormatInt(u.size, 10), u.sum.String()
	return u.b.receipt(ctx, resp, want, u.opts.Cond)
}

// send uploads the bytes of the latest part, body, that the service has not acknowledged. After a failed
// request it first queries the upload's status. total is the object's size, or "*" if more parts follow. The
// caller closes the response body.
func (u *upload) send(ctx context.Context, body *io.SectionReader, total string) (*http.Response, error) {
	if u.unsure {
		resp, err := u.put(ctx, nil, "bytes */"+total)
		if err != nil || resp.StatusCode != http.StatusPermanentRedirect {
			return resp, err
		}
		resp.Body.Close()
	}
	start := u.size - body.Size()
	for {
		lack := u.size - u.stored
		if u.stored < start || lack < 0 {
			u.unsure = true
			return nil, fsapi.Errorf(fsapi.IO, "the provider acknowledges %d bytes, not %d to %d", u.stored, start, u.size)
		}
		if lack == 0 && total == "*" {
			return &http.Response{StatusCode: http.StatusPermanentRedirect, Body: http.NoBody}, nil
		}
		span := "*"
		if lack > 0 {
			span = fmt.Sprintf("%d-%d", u.stored, u.size-1)
		}
		before := u.stored
		resp, err := u.put(ctx, io.NewSectionReader(body, u.stored-start, lack), "bytes "+span+"/"+total)
		if err != nil || resp.StatusCode != http.StatusPermanentRedirect || u.stored == u.size {
			return resp, err
		}
		resp.Body.Close()
		if u.stored <= before {
			u.unsure = true
			return nil, fsapi.Errorf(fsapi.IO, "the provider takes none of %d bytes", lack)
		}
	}
}

// put sends one request to the upload session, and updates stored from the response.
func (u *upload) put(ctx context.Context, body *io.SectionReader, contentRange string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, u.session, http.NoBody)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "request: %w", err)
	}
	if body != nil && body.Size() > 0 {
		req.Body, req.ContentLength = io.NopCloser(body), body.Size()
	}
	req.Header.Set("Content-Range", contentRange)
	if !strings.HasSuffix(contentRange, "/*") { // any request with the total size may be the last
		req.Header.Set("X-Goog-Hash", "crc32c="+u.sum.String())
	}
	u.unsure = true
	resp, err := u.b.do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusPermanentRedirect {
		u.stored, err = parseReceived(resp.Header.Get("Range"))
	}
	if err != nil {
		resp.Body.Close()
		return nil, err
	}
	u.unsure = resp.StatusCode != http.StatusPermanentRedirect
	return resp, nil
}

// parseReceived returns the number of bytes that a Range header such as "bytes=0-41" acknowledges. An empty
// header means 0.
func parseReceived(header string) (int64, error) {
	if header == "" {
		return 0, nil
	}
	last, err := strconv.ParseInt(strings.TrimPrefix(header, "bytes=0-"), 10, 64)
	if err != nil {
		return 0, fsapi.Errorf(fsapi.IO, "the answer has the range %q", header)
	}
	return last + 1, nil
}

// Abort implements provider.Upload. The service confirms the cancellation with status 499.
func (u *upload) Abort(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodDelete, u.session, http.NoBody)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "request: %w", err)
	}
	resp, err := u.b.do(req)
	if status(err) == 499 {
		return nil
	}
	if err != nil {
		return err
	}
	return decode(resp, nil)
}
