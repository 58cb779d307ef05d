package erasure

import (
	"math/bits"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of a layout.
const (
	MaxShards    = 32       // k+m
	MinBlock     = 512      // bytes
	MaxBlock     = 1 << 20  // bytes
	MaxSegment   = 1 << 36  // bytes
	MaxRows      = 1 << 16  // blocks in a shard
	DefaultBlock = 64 << 10 // bytes; BlockFor's choice for large segments
)

// Layout describes how a segment is divided into shards. Shards 0 to K-1 hold data, and K to K+M-1 parity. Its
// other methods are valid only if Check succeeds. Each shard is stored as a header, its blocks with a checksum
// after each, the checksum table, and a trailer.
type Layout struct {
	K, M        int
	SegmentSize int64 // bytes
	BlockSize   int   // bytes of payload under one checksum: a power of two
}

// For returns the k+m layout for a segment of size bytes, with the block size from BlockFor.
func For(k, m int, size int64) Layout {
	return Layout{K: k, M: m, SegmentSize: size, BlockSize: BlockFor(size, k)}
}

// BlockFor returns the block size for a segment of size bytes in k data shards: the largest power of two that
// is at most an eighth of a shard, clamped to between 4 KiB and DefaultBlock. Shards are rounded up to whole
// blocks, so smaller blocks limit the parity overhead of small segments.
func BlockFor(size int64, k int) int {
	eighth := uint64(size / int64(max(k, 1)) / 8)
	powerOfTwo := (1 << bits.Len64(eighth)) >> 1
	return min(max(powerOfTwo, 4<<10), DefaultBlock)
}

// Check returns fsapi.Invalid if a parameter is out of range.
func (l Layout) Check() error {
	switch {
	case l.K < 1 || l.M < 0 || l.K > MaxShards || l.M > MaxShards || l.K+l.M > MaxShards:
		return fsapi.Errorf(fsapi.Invalid, "%d+%d shards: want at least 1+0, at most %d together", l.K, l.M, MaxShards)
	case l.SegmentSize < 1 || l.SegmentSize > MaxSegment:
		return fsapi.Errorf(fsapi.Invalid, "a segment of %d bytes cannot be cut into shards: want 1 to %d",
			l.SegmentSize, int64(MaxSegment))
	case l.BlockSize < MinBlock || l.BlockSize > MaxBlock || l.BlockSize&(l.BlockSize-1) != 0:
		return fsapi.Errorf(fsapi.Invalid, "blocks of %d bytes: want a power of two from %d to %d", l.BlockSize, MinBlock, MaxBlock)
	case l.ShardPayload()/int64(l.BlockSize) > MaxRows:
		return fsapi.Errorf(fsapi.Invalid, "blocks of %d bytes are too small for a shard of %d: want at most %d of them",
			l.BlockSize, l.ShardPayload(), MaxRows)
	}
	return nil
}

// Shards returns K+M.
func (l Layout) Shards() int { return l.K + l.M }

// ShardPayload returns S, the capacity of a data shard in bytes, which is a multiple of BlockSize. Data shard i
// holds the segment's bytes [i*S, (i+1)*S), so the last data shards may be short or empty.
func (l Layout) ShardPayload() int64 {
	b := int64(l.BlockSize)
	return (ceilDiv(l.SegmentSize, int64(l.K)) + b - 1) / b * b
}

// Payload returns the number of data or parity bytes that a shard stores. For coding, short data shards are
// padded with zeros that are not stored. A parity shard is as long as shard 0, the longest.
func (l Layout) Payload(index int) int64 {
	s := l.ShardPayload()
	if index >= l.K {
		index = 0
	}
	return min(max(l.SegmentSize-int64(index)*s, 0), s)
}

// Rows returns the number of blocks in the longest shard. Row r consists of block r of every shard.
func (l Layout) Rows() int { return l.Blocks(0) }

// Blocks returns the number of blocks that a shard stores.
func (l Layout) Blocks(index int) int { return int(ceilDiv(l.Payload(index), int64(l.BlockSize))) }

// BlockLen returns the stored length of a block: BlockSize, possibly less for a shard's last, and 0 after that.
func (l Layout) BlockLen(index, block int) int {
	return int(min(max(l.Payload(index)-int64(block)*int64(l.BlockSize), 0), int64(l.BlockSize)))
}

// rowLen returns the length to which all blocks of a row are padded with zeros for coding.
func (l Layout) rowLen(row int) int { return l.BlockLen(0, row) }

// Piece is a range of one data shard's payload.
type Piece struct {
	Shard int
	Off   int64 // in the shard's payload
	Len   int64
}

// Locate maps the segment's bytes [off, off+n) to data shards, in order. It clips the range to the segment.
func (l Layout) Locate(off, n int64) []Piece {
	if off < 0 || off >= l.SegmentSize {
		return nil
	}
	n = min(n, l.SegmentSize-off)
	var pieces []Piece
	for s := l.ShardPayload(); n > 0; {
		p := Piece{Shard: int(off / s), Off: off % s}
		p.Len = min(n, s-p.Off)
		pieces = append(pieces, p)
		off, n = off+p.Len, n-p.Len
	}
	return pieces
}

// Contiguous maps the segment offset off to a data shard and an offset in its blob. length is the number of
// bytes, up to n, that are stored there before the next checksum. It is 0 outside the segment.
func (l Layout) Contiguous(off int64, n int) (shard int, blobOff int64, length int) {
	if off < 0 || off >= l.SegmentSize {
		return 0, 0, 0
	}
	s, b := l.ShardPayload(), int64(l.BlockSize)
	block, inBlock := int(off%s/b), off%b
	length = int(min(int64(n), b-inBlock, l.SegmentSize-off))
	return int(off / s), l.blockOffset(block) + inBlock, length
}

// Span is a range of a shard's blob that begins and ends with whole blocks and
// their checksums.
type Span struct {
	Off, Len      int64 // in the blob
	First, Blocks int   // the blocks in it
}

// BlobRange returns the span that must be read to verify a shard's payload bytes [off, off+n).
func (l Layout) BlobRange(index int, off, n int64) Span {
	b := int64(l.BlockSize)
	end := min(ceilDiv(max(off+n, 0), b), int64(l.Blocks(index)))
	first := min(max(off, 0)/b, end)
	return l.span(index, int(first), int(end-first))
}

// span returns the blocks that a shard stores in the rows [first, first+rows).
func (l Layout) span(index, first, rows int) Span {
	have := l.Blocks(index)
	first = min(first, have)
	s := Span{Off: l.blockOffset(first), First: first, Blocks: min(rows, have-first)}
	if s.Blocks > 0 {
		lastLen := l.BlockLen(index, s.First+s.Blocks-1) // only the last block can be short
		s.Len = int64(s.Blocks-1)*int64(l.BlockSize+sumSize) + int64(lastLen+sumSize)
	}
	return s
}

// blockOffset returns the offset of a block in its blob.
func (l Layout) blockOffset(block int) int64 {
	return HeaderSize + int64(block)*int64(l.BlockSize+sumSize)
}

// tableOffset returns the offset of the checksum table in a shard's blob.
func (l Layout) tableOffset(index int) int64 {
	return HeaderSize + l.Payload(index) + int64(l.Blocks(index))*sumSize
}

// tableRowSize returns the size of a table row in bytes: one checksum per shard, and one for the row itself.
func (l Layout) tableRowSize() int { return (l.Shards() + 1) * sumSize }

// BlobSize returns the total size of a shard's blob in bytes.
func (l Layout) BlobSize(index int) int64 {
	return l.tableOffset(index) + int64(l.Rows())*int64(l.tableRowSize()) + HeaderSize
}

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }
