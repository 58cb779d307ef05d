package erasure

import (
	"context"
	"io"
	"slices"

	"github.com/klauspost/reedsolomon"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ReadFunc fills p from offset off of a shard's blob. It must return an error for a short read, and
// fsapi.NotExist for a missing blob. It is called concurrently. It need not verify the data.
type ReadFunc func(ctx context.Context, shard int, off int64, p []byte) error

// Reader reads one segment from its shards, and rebuilds them. Safe for
// concurrent use.
type Reader struct {
	c         *Coder
	rs        reedsolomon.Encoder
	id        fsapi.SegmentID
	l         Layout
	seeds     []uint32
	available []int
	read      ReadFunc
}

// Open returns a Reader without doing any I/O. available lists the shards that may be read, in the order in
// which degraded reads should prefer them. It returns fsapi.Invalid for an invalid layout or list.
func (c *Coder) Open(id fsapi.SegmentID, l Layout, available []int, read ReadFunc) (*Reader, error) {
	rs, err := c.code(l)
	if err != nil {
		return nil, err
	}
	seen := make([]bool, l.Shards())
	for _, i := range available {
		if i < 0 || i >= l.Shards() || seen[i] {
			return nil, fsapi.Errorf(fsapi.Invalid, "segment %s: shard %d is not one of %d+%d, or is listed twice", id, i, l.K, l.M)
		}
		seen[i] = true
	}
	return &Reader{c: c, rs: rs, id: id, l: l, seeds: seeds(id, l), available: slices.Clone(available), read: read}, nil
}

// ReadAt fills p from offset off of the segment, and returns io.EOF if the segment ends first. All returned
// bytes have been verified, including reconstructed ones. It reports the faults that it found even on success.
//
// If too few shards can be read, the error is that of an inaccessible shard if the inaccessible ones would have
// sufficed, and otherwise that of a damaged one.
func (r *Reader) ReadAt(ctx context.Context, p []byte, off int64) (int, []Fault, error) {
	if off < 0 {
		return 0, nil, fsapi.Errorf(fsapi.Invalid, "segment %s: read at %d", r.id, off)
	}
	pieces := r.l.Locate(off, int64(len(p)))
	parts, faults := make([][]byte, len(pieces)), make([][]Fault, len(pieces))
	rest := p
	for i, pc := range pieces {
		parts[i], rest = rest[:pc.Len], rest[pc.Len:]
	}
	read := func(i int) (err error) {
		faults[i], err = r.readPiece(ctx, pieces[i], parts[i])
		return err
	}
	var err error
	if len(pieces) == 1 {
		err = read(0)
	} else {
		err = parallel(len(pieces), read)
	}
	all := slices.Concat(faults...)
	switch {
	case err != nil:
		return 0, all, err
	case len(rest) > 0:
		return len(p) - len(rest), all, io.EOF
	}
	return len(p), all, nil
}

// readPiece reads a range of one data shard into p, one strip at a time.
func (r *Reader) readPiece(ctx context.Context, pc Piece, p []byte) (faults []Fault, err error) {
	span := r.l.BlobRange(pc.Shard, pc.Off, pc.Len)
	step := r.c.stripRows(r.l)
	for first, end := span.First, span.First+span.Blocks; first < end; first += step {
		s := r.c.newStrip(r.rs, r.id, r.l, r.seeds)
		s.reset(first, min(step, end-first))
		err := r.fill(ctx, s, []int{pc.Shard}, false)
		if err == nil {
			s.copyOut(p, pc.Shard, pc.Off)
		}
		faults = append(faults, s.faults...)
		s.free()
		if err != nil {
			return faults, err
		}
	}
	return faults, nil
}

// copyOut copies the overlap between the strip and the shard's payload range [off, off+len(p)) into p.
func (s *strip) copyOut(p []byte, shard int, off int64) {
	for row := range s.rows {
		at := int64(s.first+row)*int64(s.l.BlockSize) - off // offset of the block in p; negative if it starts earlier
		block := s.slot(shard, row)[:s.l.BlockLen(shard, s.first+row)]
		copy(p[max(at, 0):], block[max(-at, 0):])
	}
}
