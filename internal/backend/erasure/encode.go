package erasure

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Encode reads a segment from src and writes its shards to out, which has K+M entries. A nil entry skips that
// shard. src is read concurrently at K offsets, and the writers of different shards are called concurrently.
//
// After an error, all output is incomplete and must be discarded. An error from any writer ends the call, so a
// caller that tolerates a missing shard must pass writers that record their errors instead of returning them.
//
// It returns fsapi.Invalid for an invalid layout or number of writers, and fsapi.Corrupt if src is too short.
// It checks ctx between strips.
func (c *Coder) Encode(ctx context.Context, id fsapi.SegmentID, l Layout, src io.ReaderAt, out []io.Writer) error {
	rs, err := c.code(l)
	if err != nil {
		return err
	}
	if err := putHeaders(id, l, out); err != nil {
		return err
	}
	s := c.newStrip(rs, id, l, seeds(id, l))
	defer s.free()
	fullTable := newTable(l, l.Rows())
	for first, step := 0, c.stripRows(l); first < l.Rows(); first += step {
		if err := contextError(ctx); err != nil {
			return err
		}
		s.reset(first, min(step, l.Rows()-first))
		if err := s.encode(src, out); err != nil {
			return err
		}
		copy(fullTable.sums[first*l.Shards():], s.table.sums)
	}
	return putTails(id, &fullTable, out)
}

// encode reads, encodes and writes one strip.
func (s *strip) encode(src io.ReaderAt, out []io.Writer) error {
	if err := parallel(s.l.K, func(i int) error { return s.load(i, src) }); err != nil {
		return err
	}
	for i := s.l.K; i < s.l.Shards(); i++ {
		s.shardBuf(i)
	}
	if err := s.c.runWorkers(s.rows, s.encodeRow); err != nil {
		return err
	}
	return s.write(out)
}

// load reads the strip's blocks of one data shard from the segment. To need only one read, it places the
// payload at the end of the buffer, and then moves each block down to its slot, which leaves gaps for the
// checksums.
func (s *strip) load(shard int, src io.ReaderAt) error {
	sp := s.l.span(shard, s.first, s.rows)
	n := int(sp.Len) - sp.Blocks*sumSize
	part := s.shardBuf(shard)
	gap := sp.Blocks * sumSize
	at := int64(shard)*s.l.ShardPayload() + int64(s.first)*int64(s.l.BlockSize)
	if got, err := readFull(src, part[gap:gap+n], at); err != nil {
		return fsapi.Errorf(sourceErrorKind(err), "encode segment %s: read %d bytes at %d, got %d: %w", s.id, n, at, got, err)
	}
	for r := range sp.Blocks {
		copy(s.slot(shard, r)[:s.l.BlockLen(shard, s.first+r)], part[gap+r*s.l.BlockSize:])
	}
	for r := range s.rows {
		s.pad(shard, r)
	}
	return nil
}

// sourceErrorKind classifies an error from reading the segment. A short source counts as corrupt.
func sourceErrorKind(err error) fsapi.Kind {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fsapi.Corrupt
	}
	return fsapi.KindOf(err)
}

func readFull(src io.ReaderAt, p []byte, off int64) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	n, err := src.ReadAt(p, off)
	switch {
	case n == len(p):
		return n, nil
	case err == nil || errors.Is(err, io.EOF):
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}

// encodeRow computes the parity blocks of a row and the checksums of all its blocks.
func (s *strip) encodeRow(row int) error {
	n, blocks := s.l.rowLen(s.first+row), make([][]byte, s.l.Shards())
	for i := range blocks {
		blocks[i] = s.slot(i, row)[:n]
	}
	if err := s.rs.Encode(blocks); err != nil {
		return fsapi.Errorf(fsapi.Other, "encode row %d of segment %s: %w", s.first+row, s.id, err)
	}
	for i := range blocks {
		if s.l.BlockLen(i, s.first+row) > 0 {
			*s.table.at(row, i) = s.checksum(i, row)
			s.putChecksum(i, row, *s.table.at(row, i))
		}
	}
	return nil
}

// write writes the strip's blocks of each shard to that shard's writer.
func (s *strip) write(out []io.Writer) error {
	return writeShards(s.id, s.l, out, func(i int) []byte { return s.stored(i) })
}

func putHeaders(id fsapi.SegmentID, l Layout, out []io.Writer) error {
	if len(out) != l.Shards() {
		return fsapi.Errorf(fsapi.Invalid, "segment %s: %d writers for %d+%d shards", id, len(out), l.K, l.M)
	}
	return writeShards(id, l, out, func(i int) []byte {
		b := make([]byte, HeaderSize)
		Header{Segment: id, Layout: l, Index: i}.Put(b)
		return b
	})
}

func putTails(id fsapi.SegmentID, t *table, out []io.Writer) error {
	return writeShards(id, t.l, out, func(i int) []byte { return t.tail(Header{Segment: id, Layout: t.l, Index: i}) })
}

// writeShards writes part(i) to each non-nil out[i], in parallel.
func writeShards(id fsapi.SegmentID, l Layout, out []io.Writer, part func(i int) []byte) error {
	return parallel(len(out), func(i int) error {
		if out[i] == nil {
			return nil
		}
		b := part(i)
		if len(b) == 0 {
			return nil
		}
		if _, err := out[i].Write(b); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "write "+shardName(id, l, i))
		}
		return nil
	})
}
