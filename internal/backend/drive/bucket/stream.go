package bucket

import (
	"context"
	"io"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// stream reads a range of a blob as it arrives. It reuses one small buffer, so that the bytes are still in the
// CPU cache when the caller processes them.
type stream struct {
	d    *Drive
	name string
	body io.ReadCloser
	pool *sync.Pool
	buf  *[]byte // nil once closed
}

// Stream implements drive.Streamer.
func (d *Drive) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	if err := d.check(ctx, "read", name); err != nil {
		return nil, err
	}
	body, _, err := d.store.Open(ctx, name, off, n)
	if err != nil {
		return nil, d.fail(d.confirmAbsent(ctx, name, err), "read", name)
	}
	buf, ok := d.buffers.Get().(*[]byte)
	if !ok {
		buf = new([]byte)
	}
	return &stream{d: d, name: name, body: body, pool: &d.buffers, buf: buf}, nil
}

// Next implements drive.Stream.
func (s *stream) Next(n int) ([]byte, error) {
	if s.buf == nil {
		return nil, s.d.fail(fsapi.Closed, "read", s.name)
	}
	if cap(*s.buf) < n {
		*s.buf = make([]byte, n+n/4)
	}
	p := (*s.buf)[:n]
	k, err := io.ReadFull(s.body, p)
	if err == io.ErrUnexpectedEOF { // the end of the blob; a broken connection yields a wrapped error
		err = io.EOF
	}
	return p[:k], s.d.fail(err, "read", s.name)
}

// Close implements drive.Stream.
func (s *stream) Close() {
	if s.buf == nil {
		return
	}
	_ = s.body.Close() // a failure does not affect the bytes already read
	s.pool.Put(s.buf)
	s.buf = nil
}
