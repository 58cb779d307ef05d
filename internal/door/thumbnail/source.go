package thumbnail

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// window is how many bytes of an original are read at a time. The first usually has the EXIF thumbnail.
const window = 128 << 10

// fileReader is the reading part of vfs.File.
type fileReader interface {
	ReadAt(ctx context.Context, p []byte, off int64) (int, error)
}

// source is a buffered reader of an original for the decoders. It remembers errors of the file, so that they
// are not mistaken for a damaged picture. Not safe for concurrent use.
type source struct {
	ctx  context.Context // set by within
	file fileReader
	size int64
	err  error // of file; decoders may hide it behind their own

	buf []byte // the bytes from at
	at  int64
	pos int // of the next byte in buf
}

// readError is an error of the file system, as opposed to one of the content.
type readError struct{ error }

func (e *readError) Unwrap() error { return e.error }

// within runs a step of decoding for at most maxTime. A panic of a decoder is an error of the content.
func (s *source) within(ctx context.Context, step func() error) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, maxTime, errTimeout)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errPanic, p)
		}
		switch {
		case err != nil && ctx.Err() != nil:
			err = context.Cause(ctx)
		case s.err != nil:
			err = &readError{s.err}
		}
	}()
	s.ctx = ctx
	return step()
}

var errPanic = errors.New("the decoder failed")

func (s *source) offset() int64 { return s.at + int64(s.pos) }

func (s *source) seek(off int64) {
	if off >= s.at && off <= s.at+int64(len(s.buf)) {
		s.pos = int(off - s.at)
		return
	}
	s.buf, s.at, s.pos = s.buf[:0], off, 0
}

// fill reads the window at the current offset.
func (s *source) fill() error {
	off := s.offset()
	if s.err != nil {
		return s.err
	}
	if err := s.ctx.Err(); err != nil {
		return err
	}
	if off < 0 || off >= s.size {
		return io.EOF
	}
	if s.buf == nil {
		s.buf = make([]byte, 0, min(window, s.size))
	}
	s.buf, s.at, s.pos = s.buf[:0], off, 0
	n, err := s.file.ReadAt(s.ctx, s.buf[:min(int64(cap(s.buf)), s.size-off)], off)
	if s.err = err; err != nil {
		return err
	}
	if s.buf = s.buf[:n]; n == 0 {
		return io.EOF
	}
	return nil
}

// ReadByte implements io.ByteReader.
func (s *source) ReadByte() (byte, error) {
	if s.pos == len(s.buf) {
		if err := s.fill(); err != nil {
			return 0, err
		}
	}
	s.pos++
	return s.buf[s.pos-1], nil
}

// Read implements io.Reader. It is where the decoders of libraries notice that their time is up.
func (s *source) Read(p []byte) (int, error) {
	err := s.ctx.Err()
	if err == nil && s.pos == len(s.buf) {
		err = s.fill()
	}
	if err != nil {
		return 0, err
	}
	n := copy(p, s.buf[s.pos:])
	s.pos += n
	return n, nil
}

// ReadAt implements io.ReaderAt, but moves the offset.
func (s *source) ReadAt(p []byte, off int64) (int, error) {
	s.seek(off)
	n, err := io.ReadFull(s, p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = io.EOF
	}
	return n, err
}

// memoryFile implements fileReader for a byte slice.
type memoryFile []byte

// ReadAt implements fileReader.
func (h memoryFile) ReadAt(_ context.Context, p []byte, off int64) (int, error) {
	return copy(p, h[off:]), nil
}

// inMemory returns a source that reads b.
func inMemory(ctx context.Context, b []byte) *source {
	return &source{ctx: ctx, file: memoryFile(b), size: int64(len(b))}
}

// prefixed is a fileReader that yields head, followed by the bytes of s from off.
type prefixed struct {
	head []byte
	s    *source
	off  int64
}

// ReadAt implements fileReader.
func (f prefixed) ReadAt(_ context.Context, p []byte, off int64) (int, error) {
	if off < int64(len(f.head)) {
		return copy(p, f.head[off:]), nil
	}
	return f.s.ReadAt(p, f.off+off-int64(len(f.head)))
}
