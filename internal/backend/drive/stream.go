package drive

import (
	"context"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Streamer is a Drive that can deliver a long range incrementally.
type Streamer interface {
	// Stream starts reading n > 0 bytes of a blob from off. ctx governs the whole stream. After fsapi.NotSupported, use
	// ReadAt.
	Stream(ctx context.Context, name string, off, n int64) (Stream, error)
}

// Stream reads a range of a blob sequentially. Not for concurrent use.
type Stream interface {
	// Next returns the next n bytes, which the caller may read and modify until the next call. It returns fewer with
	// io.EOF if the blob ends. Any error ends the stream.
	Next(n int) ([]byte, error)
	// Close ends the stream and invalidates the last result of Next. It is idempotent.
	Close()
}

// OpenStream calls d.Stream, or returns fsapi.NotSupported if d is not a Streamer.
func OpenStream(ctx context.Context, d Drive, name string, off, n int64) (Stream, error) {
	if s, ok := d.(Streamer); ok {
		return s.Stream(ctx, name, off, n)
	}
	return nil, fsapi.Errorf(fsapi.NotSupported, "drive %s does not stream", d.Info().Name)
}

// NewBufferStream returns a Stream over p. Its first Close calls release.
func NewBufferStream(p []byte, release func()) Stream { return &bufferStream{p, release} }

type bufferStream struct {
	rest    []byte
	release func() // nil once closed
}

// Next implements Stream.
func (s *bufferStream) Next(n int) (p []byte, err error) {
	if n > len(s.rest) {
		n, err = len(s.rest), io.EOF
	}
	p, s.rest = s.rest[:n:n], s.rest[n:]
	return p, err
}

// Close implements Stream.
func (s *bufferStream) Close() {
	if s.release != nil {
		s.release()
		s.rest, s.release = nil, nil
	}
}
