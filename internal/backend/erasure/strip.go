package erasure

import (
	"encoding/binary"
	"sync"

	"github.com/klauspost/reedsolomon"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// strip holds the rows [first, first+rows) of a segment in memory. Each shard's buffer has the stored layout,
// with a checksum after every block, so it can be read or written in one request. Row arguments of its methods
// are relative to first.
type strip struct {
	c           *Coder
	rs          reedsolomon.Encoder
	id          fsapi.SegmentID
	l           Layout
	seeds       []uint32
	first, rows int
	bufs        []*[]byte // by shard; allocated on first use
	verified    []bool    // [shard*rows+row]: the block is loaded and verified
	sums        []uint32  // [shard*rows+row]: the checksum of a verified block
	table       table
	zeros       []byte // stands in for blocks beyond the end of a short shard

	mu     sync.Mutex
	faults []Fault // guarded by mu
}

func (c *Coder) newStrip(rs reedsolomon.Encoder, id fsapi.SegmentID, l Layout, seeds []uint32) *strip {
	return &strip{c: c, rs: rs, id: id, l: l, seeds: seeds, bufs: make([]*[]byte, l.Shards())}
}

// reset points the strip at other rows. It keeps the faults and reuses the buffers, so rows must not grow.
func (s *strip) reset(first, rows int) {
	s.first, s.rows = first, rows
	s.verified, s.sums = make([]bool, s.l.Shards()*rows), make([]uint32, s.l.Shards()*rows)
	s.table = newTable(s.l, rows)
}

// free returns the buffers to the pool. The strip must not be used afterwards.
func (s *strip) free() {
	for _, p := range s.bufs {
		if p != nil {
			s.c.release(p)
		}
	}
}

// shardBuf returns a shard's buffer, allocating it on first use. Calls for different shards may be concurrent.
func (s *strip) shardBuf(shard int) []byte {
	if s.bufs[shard] == nil {
		s.bufs[shard] = s.c.buffer(s.rows * (s.l.BlockSize + sumSize))
	}
	return *s.bufs[shard]
}

// stored returns the prefix of a shard's buffer that belongs in its blob.
func (s *strip) stored(shard int) []byte {
	return s.shardBuf(shard)[:s.l.span(shard, s.first, s.rows).Len]
}

// slot returns the space for one full block and its checksum.
func (s *strip) slot(shard, row int) []byte {
	return s.shardBuf(shard)[row*(s.l.BlockSize+sumSize):][:s.l.BlockSize+sumSize]
}

// has reports whether a block's content is known: it is verified, or consists of implicit zeros.
func (s *strip) has(shard, row int) bool {
	return s.verified[shard*s.rows+row] || s.l.BlockLen(shard, s.first+row) == 0
}

// row returns the blocks of a row as input for decoding, with nil for each erasure.
func (s *strip) row(row int) [][]byte {
	n, blocks := s.l.rowLen(s.first+row), make([][]byte, s.l.Shards())
	for i := range blocks {
		switch {
		case s.verified[i*s.rows+row]:
			blocks[i] = s.slot(i, row)[:n]
		case s.has(i, row):
			blocks[i] = s.zeros[:n]
		}
	}
	return blocks
}

// pad extends a short block with zeros to the length of its row. That overwrites the checksum after it.
func (s *strip) pad(shard, row int) {
	clear(s.slot(shard, row)[s.l.BlockLen(shard, s.first+row):s.l.rowLen(s.first+row)])
}

// checksum computes the checksum of a block, without its padding.
func (s *strip) checksum(shard, row int) uint32 {
	return checksum(s.seeds[shard], uint32(s.first+row), s.slot(shard, row)[:s.l.BlockLen(shard, s.first+row)])
}

// putChecksum stores sum directly after a block. That overwrites its padding, so coding must come first.
func (s *strip) putChecksum(shard, row int, sum uint32) {
	binary.LittleEndian.PutUint32(s.slot(shard, row)[s.l.BlockLen(shard, s.first+row):], sum)
}

// verifyBlocks checks the freshly read blocks [lo, hi) of a shard, all of which must be stored blocks. It pads
// the intact ones, and records a fault for each other.
func (s *strip) verifyBlocks(shard, lo, hi int) {
	for r := lo; r < hi; r++ {
		got := s.checksum(shard, r)
		if got != binary.LittleEndian.Uint32(s.slot(shard, r)[s.l.BlockLen(shard, s.first+r):]) {
			s.addFault(shard, PartBlock, s.first+r, fsapi.Corrupt, "wrong checksum")
			continue
		}
		s.pad(shard, r)
		s.markVerified(shard, r, got)
	}
}

// markVerified records that a block is intact and has the checksum sum.
func (s *strip) markVerified(shard, row int, sum uint32) {
	s.verified[shard*s.rows+row], s.sums[shard*s.rows+row] = true, sum
}

func (s *strip) addFault(shard int, part Part, number int, kind fsapi.Kind, why any) {
	f := newFault(Header{Segment: s.id, Layout: s.l, Index: shard}, part, number, kind, why)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, f)
}
