package blob

import (
	"context"
	"io"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
)

// segmentImage is a whole segment in memory, to be erasure-coded or copied. Its buffers never return to the pool while
// a drive may still read them.
type segmentImage struct {
	st     *partIO
	blocks []imageBlock
	size   int64
	onFree func()
	inUse  atomic.Int32 // blocks that drive writers may be reading
}

// imageBlock is a piece of an image.
type imageBlock struct {
	off int64
	buf *slab.Buf
	n   int // valid bytes of buf
}

// append takes ownership of a buffer with the segment's next n bytes.
func (si *segmentImage) append(buf *slab.Buf, n int) {
	si.blocks = append(si.blocks, imageBlock{si.size, buf, n})
	si.size += int64(n)
}

// ReadAt implements io.ReaderAt.
func (si *segmentImage) ReadAt(p []byte, off int64) (n int, err error) {
	i, found := slices.BinarySearchFunc(si.blocks, off, func(b imageBlock, off int64) int { return int(b.off - off) })
	if !found {
		i--
	}
	for ; i >= 0 && i < len(si.blocks) && n < len(p); i++ {
		b := &si.blocks[i]
		n += copy(p[n:], b.buf.B[min(off+int64(n)-b.off, int64(b.n)):b.n])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// writeTo writes the image to a drive without copying it.
func (si *segmentImage) writeTo(w drive.Writer) error {
	for _, b := range si.blocks {
		si.inUse.Add(1)
		if err := drive.WriteNoCopy(w, b.buf.B[:b.n], func() { si.inUse.Add(-1) }); err != nil {
			return err
		}
	}
	return nil
}

// free returns the buffers to the pool, unless an abandoned drive call may still read them.
func (si *segmentImage) free() {
	if si.inUse.Load() == 0 {
		for _, b := range si.blocks {
			si.st.pool.Put(b.buf)
		}
	}
	si.blocks = nil
	si.onFree()
}

// newImage waits for memory for a segment of size bytes that is to be written to a tier, or "" (see Options.MaxImages). A
// segment larger than Options.SegmentBytes counts as several. The caller must free the image.
func (pi *partIO) newImage(ctx context.Context, tier string, size int64) (*segmentImage, error) {
	release, err := pi.images.acquire(ctx, tier, max(1, min(size/max(pi.o.SegmentBytes, 1), int64(pi.o.MaxImages))))
	if err != nil {
		return nil, err
	}
	return &segmentImage{st: pi, onFree: release}, nil
}

// fill loads size bytes into the image with concurrent calls of read.
func (si *segmentImage) fill(size int64, read func(off int64, p []byte) error) error {
	for si.size < size {
		n := int(min(size-si.size, blockSize))
		si.append(si.st.pool.Get(n), n)
	}
	var g errgroup.Group
	g.SetLimit(imageReads)
	for i := range si.blocks {
		b := &si.blocks[i]
		g.Go(func() error { return read(b.off, b.buf.B[:b.n]) })
	}
	return g.Wait()
}

// imageReads is how many blocks of an image are read at a time.
const imageReads = 4
