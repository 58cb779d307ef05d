package watch

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// stream adds timeouts to a drive.Stream. Data stays in the underlying stream's memory, so nothing is copied and an abandoned call
// cannot overwrite a caller's buffer. An abandoned call ends the stream, and closes the underlying one when it returns.
type stream struct {
	d        *Drive
	ctx      context.Context
	cancel   context.CancelFunc // cancels the underlying stream
	in       drive.Stream
	next     driveCall // the template for Next
	err      error     // set once the stream has ended
	buffered bool      // in has read everything already, and cannot hang
}

var _ drive.Streamer = (*Drive)(nil)

// Stream implements drive.Streamer. If the underlying drive cannot stream, it reads the whole range at once.
// Options.ReadTimeout bounds opening and each Next.
func (d *Drive) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	ctx, c := d.readCall(ctx, name, off, n)
	s := &stream{d: d, next: c}
	s.next.bytes, s.next.continuation = 0, true
	s.ctx, s.cancel = context.WithCancel(ctx)
	in, err := runWithTimeout(ctx, c, func(context.Context) (drive.Stream, error) {
		// The stream outlives this call, so it gets s.ctx.
		in, err := drive.OpenStream(s.ctx, d.inner, name, off, n)
		if errors.Is(err, fsapi.NotSupported) {
			s.buffered = true
			return d.readBuffered(s.ctx, name, off, n)
		}
		return in, err
	}, closeAbandoned)
	if err != nil {
		s.cancel()
		return nil, err
	}
	s.in = in
	return s, nil
}

func closeAbandoned(s drive.Stream) {
	if s != nil {
		s.Close()
	}
}

// Next implements drive.Stream.
func (s *stream) Next(n int) ([]byte, error) {
	c := s.next
	if s.err != nil {
		return nil, c.errorf(fsapi.Closed, "the stream is done: "+s.err.Error())
	}
	if s.buffered {
		p, err := s.in.Next(n)
		s.d.ops[Read].addBytes(len(p))
		return p, err
	}
	p, abandoned, err := runOrAbandon(s.ctx, c, func(context.Context) ([]byte, error) { return s.in.Next(n) }, func([]byte) { s.in.Close() })
	if abandoned {
		s.err = err
		s.cancel()
		return nil, err
	}
	s.d.ops[Read].addBytes(len(p))
	return p, err
}

// Close implements drive.Stream. It waits at most Options.ReadTimeout.
func (s *stream) Close() {
	if s.err != nil {
		return
	}
	s.err = fsapi.Closed
	s.cancel()
	if s.buffered {
		s.in.Close()
		return
	}
	c := s.next
	c.lane, c.failover = &lane{}, nil // closing shows no progress of the drive
	_, _ = runWithTimeout(context.WithoutCancel(s.ctx), c, func(context.Context) (none, error) {
		s.in.Close()
		return none{}, nil
	}, nil)
}

// readBuffered reads a range at once into a buffer that the returned stream owns. For drive.ReadOnce it reads whole
// pages, which direct I/O needs.
func (d *Drive) readBuffered(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	var skip, pad int64
	if drive.IsReadOnce(ctx) {
		skip, pad = off%drive.ReadOnceAlign, -(off+n)&(drive.ReadOnceAlign-1)
	}
	buf := d.getBuffer(int(skip + n + pad))
	k, err := d.inner.ReadAt(ctx, name, off-skip, *buf)
	if err != nil && !errors.Is(err, io.EOF) {
		d.putBuffer(buf)
		return nil, err
	}
	return drive.NewBufferStream((*buf)[min(int64(k), skip):min(int64(k), skip+n)], func() { d.putBuffer(buf) }), nil
}
