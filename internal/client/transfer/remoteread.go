package transfer

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// remoteReader is one version of a file of the server. A file without holes comes in one response, which the
// server completes even if the file is replaced. One with holes takes a request for each range, with If-Match.
type remoteReader struct {
	r     *Remote
	p     string
	size  int64
	mtime time.Time
	etag  string

	body io.ReadCloser // all of the content; nil: it is read by ranges
	off  atomic.Int64  // bytes read from body; atomic because an HTTP transport may be the reader
}

// minSparse is the size in bytes up to which the holes of a file are not worth a request.
const minSparse = 64 << 10

// Open implements Tree.
func (r *Remote) Open(ctx context.Context, p string, size int64) (_ Reader, err error) {
	var page api.Ranges
	if size > minSparse {
		if page, err = r.ranges(ctx, p, 0); err != nil {
			return nil, err
		}
	}
	dense := page.Size == 0 || len(page.Ranges) == 1 && page.Ranges[0].Len == page.Size
	if dense && !r.legacyServer.Load() {
		content, err := r.c.Open(ctx, r.volume, r.at(p))
		if err != nil {
			return nil, r.withPath(p, err)
		}
		if content.Mtime != nil && content.Size >= 0 {
			return &remoteReader{r: r, p: p, size: content.Size, mtime: *content.Mtime, etag: content.ETag, body: content}, nil
		}
		r.legacyServer.Store(true)
		_ = content.Close()
	}
	m, err := r.meta(ctx, p)
	if err != nil {
		return nil, err
	}
	return &remoteReader{r: r, p: p, size: m.Size, mtime: m.Mtime, etag: m.ETag}, nil
}

func (f *remoteReader) Size() int64      { return f.size }
func (f *remoteReader) Mtime() time.Time { return f.mtime }

func (f *remoteReader) Close() {
	if f.body != nil {
		f.body.Close()
	}
}

func (f *remoteReader) Ranges(ctx context.Context, fn func(off, n int64) error) error {
	if f.size == 0 {
		return nil
	}
	if f.body != nil {
		return fn(0, f.size)
	}
	for from := int64(0); ; {
		page, err := f.r.ranges(ctx, f.p, from)
		if err != nil {
			return err
		}
		for _, x := range page.Ranges {
			if n := min(x.Len, f.size-x.Off); n > 0 {
				if err := fn(x.Off, n); err != nil {
					return err
				}
			}
		}
		if from = page.Next; from == 0 {
			return nil
		}
	}
}

func (f *remoteReader) Section(ctx context.Context, off, n int64) (io.ReadCloser, error) {
	if f.body != nil && off == f.off.Load() {
		return io.NopCloser(io.TeeReader(io.LimitReader(f.body, n), &progressWriter{io.Discard, func(n int64) { f.off.Add(n) }})), nil
	}
	body, err := f.r.c.OpenRange(ctx, f.r.volume, f.r.at(f.p), f.etag, off, n)
	if errors.Is(err, fsapi.Precondition) {
		return nil, errChanged
	}
	return body, f.r.withPath(f.p, err)
}

func (f *remoteReader) Changed(ctx context.Context) (bool, error) {
	if f.body != nil && f.off.Load() == f.size {
		return false, nil
	}
	m, err := f.r.meta(ctx, f.p)
	return m.ETag != f.etag, err
}
