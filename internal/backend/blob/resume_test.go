package blob

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dropping is a source whose streams break off after so many bytes.
type dropping struct {
	segmentSource
	data     []byte
	after    int
	requests int
}

func (d *dropping) stream(_ context.Context, off, n int64) (drive.Stream, error) {
	d.requests++
	return &dropped{drive.NewBufferStream(bytes.Clone(d.data[off:off+n]), func() {}), d.after}, nil
}

type dropped struct {
	drive.Stream
	left int
}

func (s *dropped) Next(n int) ([]byte, error) {
	if s.left -= n; s.left < 0 {
		return nil, fsapi.Errorf(fsapi.IO, "the body broke off")
	}
	return s.Stream.Next(n)
}

func TestRequestGoesOnWhereItBrokeOff(t *testing.T) {
	const frames, size = 256, 4 << 10
	data := make([]byte, frames*size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	var r rangeRequest
	for n := range frames {
		r = append(r, frameRange{n: n, off: int64(n) * size, end: int64(n+1) * size})
	}
	var got []byte
	keep := func(_ frameRange, sealed []byte) { got = append(got, sealed...) }

	src := &dropping{data: data, after: len(data) / 2}
	if rest, err := r.read(t.Context(), src, &slab.Pool{}, keep); err != nil || len(rest) > 0 || src.requests != 2 || !bytes.Equal(got, data) {
		t.Errorf("%d requests gave %d bytes and left %d frames: %v", src.requests, len(got), len(rest), err)
	}
	src = &dropping{data: data}
	if rest, err := r.read(t.Context(), src, &slab.Pool{}, keep); err == nil || len(rest) != frames || src.requests != 1 {
		t.Errorf("a source that gives nothing was asked %d times, and left %d frames: %v", src.requests, len(rest), err)
	}
}
