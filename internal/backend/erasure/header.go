package erasure

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// HeaderSize is the size in bytes of a shard's header, and of the trailer that repeats it.
const HeaderSize = 64

// Version is the version of the shard format. Readers refuse unknown versions: see FORMAT.md.
const Version = 1

const (
	headMagic       = "strakeEC"
	tailMagic       = "strakeED"
	sumSize         = 4 // bytes of a checksum
	headerSumOffset = HeaderSize - sumSize
)

// codeVandermonde identifies systematic Reed-Solomon from a Vandermonde matrix over GF(2^8) with the polynomial
// 0x11d. Code identifiers are stored, and must never be renumbered.
const codeVandermonde = 1

// castagnoli is the table of CRC-32C (RFC 3720, appendix B.4).
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Header identifies a shard. These fields determine the stored header completely, so a reader that knows them
// can verify blocks without reading it.
type Header struct {
	Segment fsapi.SegmentID
	Layout  Layout
	Index   int // 0 to K-1 data, K to K+M-1 parity
}

// Put writes the header to b[:HeaderSize].
func (h Header) Put(b []byte) { h.put(b, headMagic) }

// PutTrailer writes the trailer to b[:HeaderSize]. It repeats the header with a different magic.
func (h Header) PutTrailer(b []byte) { h.put(b, tailMagic) }

func (h Header) put(b []byte, magic string) {
	clear(b[:HeaderSize])
	copy(b, magic)
	binary.LittleEndian.PutUint16(b[8:], Version)
	b[10] = codeVandermonde
	b[11], b[12], b[13] = byte(h.Layout.K), byte(h.Layout.M), byte(h.Index)
	copy(b[16:], h.Segment[:])
	binary.LittleEndian.PutUint64(b[32:], uint64(h.Layout.SegmentSize))
	binary.LittleEndian.PutUint32(b[40:], uint32(h.Layout.BlockSize))
	binary.LittleEndian.PutUint32(b[headerSumOffset:], crc32.Checksum(b[:headerSumOffset], castagnoli))
}

// ParseHeader decodes the first HeaderSize bytes of a blob. It returns fsapi.Corrupt if they are invalid, and
// fsapi.NotSupported if they are in a newer format.
func ParseHeader(b []byte) (Header, error) { return parse(b, headMagic, "header") }

// ParseTrailer decodes the last HeaderSize bytes of a blob, with the same errors as ParseHeader.
func ParseTrailer(b []byte) (Header, error) { return parse(b, tailMagic, "trailer") }

func parse(b []byte, magic, what string) (h Header, err error) {
	switch {
	case len(b) < HeaderSize:
		return h, fsapi.Errorf(fsapi.Corrupt, "shard %s: %d bytes of %d", what, len(b), HeaderSize)
	case string(b[:8]) != magic:
		return h, fsapi.Errorf(fsapi.Corrupt, "shard %s: wrong magic", what)
	case crc32.Checksum(b[:headerSumOffset], castagnoli) != binary.LittleEndian.Uint32(b[headerSumOffset:]):
		return h, fsapi.Errorf(fsapi.Corrupt, "shard %s: wrong checksum", what)
	case binary.LittleEndian.Uint16(b[8:]) != Version:
		return h, fsapi.Errorf(fsapi.NotSupported, "shard %s: version %d, this program reads version %d",
			what, binary.LittleEndian.Uint16(b[8:]), Version)
	case b[10] != codeVandermonde:
		return h, fsapi.Errorf(fsapi.NotSupported, "shard %s: code %d, this program knows code %d", what, b[10], codeVandermonde)
	case b[14]|b[15] != 0 || [16]byte(b[44:60]) != [16]byte{}:
		return h, fsapi.Errorf(fsapi.NotSupported, "shard %s: reserved bytes are set, by a newer program", what)
	}
	copy(h.Segment[:], b[16:])
	h.Index = int(b[13])
	h.Layout = Layout{K: int(b[11]), M: int(b[12]), BlockSize: int(binary.LittleEndian.Uint32(b[40:]))}
	if size := binary.LittleEndian.Uint64(b[32:]); size <= MaxSegment {
		h.Layout.SegmentSize = int64(size) // an excessive size stays 0, which Check rejects
	}
	if err := h.Check(); err != nil {
		return Header{}, fsapi.Errorf(fsapi.Corrupt, "shard %s: %w", what, err)
	}
	return h, nil
}

// Check returns fsapi.Invalid if the layout or index is out of range.
func (h Header) Check() error {
	if err := h.Layout.Check(); err != nil {
		return err
	}
	if h.Index < 0 || h.Index >= h.Layout.Shards() {
		return fsapi.Errorf(fsapi.Invalid, "shard %d of %d+%d", h.Index, h.Layout.K, h.Layout.M)
	}
	return nil
}

// seed returns the header's CRC, which is the initial value of all other checksums in the shard. A block or
// table row from another segment, shard or layout therefore fails verification.
func (h Header) seed() uint32 {
	var b [HeaderSize]byte
	h.Put(b[:])
	return binary.LittleEndian.Uint32(b[headerSumOffset:])
}

// seeds returns the checksum seed of each shard of a segment.
func seeds(id fsapi.SegmentID, l Layout) []uint32 {
	s := make([]uint32, l.Shards())
	for i := range s {
		s[i] = Header{Segment: id, Layout: l, Index: i}.seed()
	}
	return s
}

// rowMark is set in the number of a table row, so that its checksum differs from that of a block.
const rowMark = 1 << 31

// checksum returns the CRC-32C of a block or table row. It covers the header (through seed), number and b.
func checksum(seed, number uint32, b []byte) uint32 {
	var n [4]byte
	binary.LittleEndian.PutUint32(n[:], number)
	return crc32.Update(crc32.Update(seed, castagnoli, n[:]), castagnoli, b)
}
