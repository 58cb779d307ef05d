package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A server that cannot read the rest of a file can only cut the connection. It does say why to a
// request that starts at the unreadable byte, which lies within probeBytes of the cut.
const (
	probeBytes = 1 << 20
	maxProbes  = 32
)

// download is the body of a file. It replaces the error of a cut connection by the server's reason.
type download struct {
	io.ReadCloser
	off int64 // in the file, of the next byte
	why func(off int64) error
}

// explained wraps the body of the answer to a GET that supports ranges.
func (c *Client) explained(ctx context.Context, path string, q url.Values, resp *http.Response) io.ReadCloser {
	etag := resp.Header.Get("ETag")
	d := &download{ReadCloser: resp.Body, why: func(off int64) error { return c.probe(ctx, path, q, etag, off) }}
	_, _ = fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-", &d.off) // without the header it starts at 0
	return d
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	d.off += int64(n)
	if err != nil && !errors.Is(err, io.EOF) {
		if why := d.why(d.off); why != nil {
			err = why
		}
	}
	return n, err
}

// probe returns why the server cannot read a file at or shortly after off; nil: it can, or does not say.
func (c *Client) probe(ctx context.Context, path string, q url.Values, etag string, off int64) error {
	end := off + probeBytes
	for range maxProbes {
		resp, err := c.do(ctx, http.MethodGet, path, q, http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", off, end)}, "If-Match": {cmp.Or(etag, "*")}}, nil)
		if errors.Is(err, fsapi.Precondition) {
			return fsapi.Errorf(fsapi.Conflict, "the download was cut, and the file has changed: try again, or read it from a snapshot")
		}
		if err != nil {
			if errors.Is(err, fsapi.IO) || errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.TimedOut) || errors.Is(err, fsapi.Archived) {
				return err
			}
			return nil
		}
		n, err := io.Copy(io.Discard, io.LimitReader(resp.Body, probeBytes))
		_ = resp.Body.Close() // it was only read
		if err == nil || n == 0 {
			return nil
		}
		off += n
	}
	return nil
}
