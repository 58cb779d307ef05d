package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// download is a response body that resumes: if its connection is lost, it requests the rest of the same version
// of the file (D23). That survives a failover, and also reveals the cause of a read error. A server that cannot
// read further can only close the connection, but it returns the error to a request that starts at the
// unreadable byte. Close may be called during a Read.
type download struct {
	body      atomic.Pointer[io.ReadCloser]
	cancel    context.CancelFunc // cancels getRange
	off       int64              // file offset of the next byte
	last      int64              // file offset of the last byte
	resumedAt int64              // off at the last resume, or -1; a second failure there is final
	getRange  func(first, last int64) (*http.Response, error)
}

// resumable wraps the body of the answer to a GET, if that is one range of a file with an entity tag.
func (c *Client) resumable(ctx context.Context, path string, q url.Values, header http.Header, resp *http.Response) io.ReadCloser {
	etag := resp.Header.Get("ETag")
	if resp.Header.Get("Accept-Ranges") != "bytes" || etag == "" || resp.ContentLength <= 0 {
		return resp.Body
	}
	d := &download{last: resp.ContentLength - 1, resumedAt: -1}
	if resp.StatusCode != http.StatusOK {
		if _, err := fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-%d", &d.off, &d.last); err != nil {
			return resp.Body
		}
	}
	d.body.Store(new(resp.Body))
	ctx, d.cancel = context.WithCancel(ctx)
	d.getRange = func(first, last int64) (*http.Response, error) {
		h := http.Header{}
		maps.Copy(h, header)
		h.Set("Range", fmt.Sprintf("bytes=%d-%d", first, last))
		h.Set("If-Match", etag)
		return c.doWithRetries(ctx, http.MethodGet, path, q, h, nil)
	}
	return d
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	for {
		n, err := (*d.body.Load()).Read(p)
		d.off += int64(n)
		if err == nil || errors.Is(err, io.EOF) || d.off == d.resumedAt || d.off > d.last {
			return n, err
		}
		if err := d.resume(err); err != nil || n > 0 {
			return n, err
		}
	}
}

// resume replaces the body that ended with the error cut. It returns cut unless it succeeds or learns the reason.
func (d *download) resume(cut error) error {
	d.resumedAt = d.off
	resp, err := d.getRange(d.off, d.last)
	switch {
	case errors.Is(err, fsapi.Precondition), errors.Is(err, fsapi.NotExist):
		return fsapi.Errorf(fsapi.Conflict, "the download was cut, and the file has changed: try again, or read it from a snapshot")
	case errors.Is(err, fsapi.IO), errors.Is(err, fsapi.Corrupt), errors.Is(err, fsapi.TimedOut), errors.Is(err, fsapi.Archived):
		return err
	case err != nil:
		return cut
	case !hasRange(resp, d.off, d.last):
		_ = resp.Body.Close()
		return cut
	}
	_ = (*d.body.Swap(&resp.Body)).Close() // it has failed already
	return nil
}

// Close implements io.Closer.
func (d *download) Close() error {
	d.cancel()
	return (*d.body.Load()).Close()
}
