package provider

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/progress"
)

// body is the stream that Store.Open returns. It is subject to the timeout of its attempt, and counts as a
// running call until it is closed.
type body struct {
	s     *Store
	key   string
	d     *download // nil: no attempt has succeeded
	left  int64     // bytes to come
	close sync.Once
}

// Open implements object.Store.
func (s *Store) Open(ctx context.Context, key string, off, n int64) (_ io.ReadCloser, o object.Object, err error) {
	defer func() { err = s.fail("open", key, err) }()
	if err := s.enterKey(ctx, key); err != nil {
		return nil, o, err
	}
	b := &body{s: s, key: key}
	if off < 0 || n <= 0 {
		err = fsapi.Errorf(fsapi.Invalid, "%d bytes at offset %d", n, off)
	} else {
		err = s.retry(ctx, func() error {
			b.d, o, err = s.download(ctx, key, off, n)
			return err
		})
	}
	if err != nil {
		b.end()
		return nil, object.Object{}, err
	}
	o.Key, b.left = key, clampLength(o, off, n)
	return b, o, nil
}

// download makes one attempt to get a range. On success the caller must call end on the result.
func (s *Store) download(ctx context.Context, key string, off, n int64) (*download, object.Object, error) {
	d := newDownload(ctx, s.timeout(n), s.opts.Receive)
	s.counts.gets.Add(1)
	in, o, err := s.api.Get(d.ctx, s.prefix+key, off, n)
	if err = s.attemptError(ctx, d.ctx, n, err); err != nil {
		d.end()
		return nil, o, err
	}
	d.in = progress.Reader(ctx, in)
	return d, o, nil
}

// clampLength returns how many of the n bytes at offset off lie within the object.
func clampLength(o object.Object, off, n int64) int64 { return max(min(n, o.Size-off), 0) }

// Read implements io.Reader.
func (b *body) Read(p []byte) (n int, err error) {
	if b.left == 0 {
		return 0, io.EOF
	}
	if b.d.in == nil {
		return 0, b.s.fail("read", b.key, truncatedError(io.ErrUnexpectedEOF))
	}
	n, err = b.d.Read(p[:min(int64(len(p)), b.left)])
	b.left -= int64(n)
	b.s.counts.addRead(b.d.ctx, n)
	switch {
	case b.left == 0:
		return n, nil
	case err != nil:
		return n, b.s.fail("read", b.key, truncatedError(err))
	}
	return n, nil
}

// truncatedError wraps the error of a response body that ended early. The result never matches io.EOF.
func truncatedError(err error) error {
	kind := fsapi.KindOf(err)
	if kind == fsapi.Other {
		kind = KindOfFailure(err)
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fsapi.Errorf(kind, "the body broke off: %w", err)
}

// Close implements io.Closer. It may be called again.
func (b *body) Close() error {
	b.close.Do(b.end)
	return nil
}

func (b *body) end() {
	if b.d != nil {
		b.d.end()
	}
	b.s.leave()
}
