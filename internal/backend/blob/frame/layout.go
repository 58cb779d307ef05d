package frame

import (
	"encoding/binary"
	"sort"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

const (
	// PageSize is the plaintext bytes in a block of an uncompressed frame. Every block begins at a multiple of it.
	PageSize = 8 << 10
	// MaxBlock bounds the stored bytes of a new block, without its tag. A read of a page or less touches at most two
	// blocks, so it takes less than 32 KiB. Chunks up to this length are not divided.
	MaxBlock = 15 << 10

	maxBlocks = policy.MaxChunk / PageSize
	// tableEntrySize is the bytes for one block in a table: its pages (2), and its stored bytes without the tag (2).
	tableEntrySize = 4
)

// The sealed parts of a frame are numbered, and the number is in the nonce. So they cannot change places.
const (
	partUndivided = iota // the body of a frame of version 1
	partTable
	partFirstBlock
)

func pagesOf(n int) int { return (n + PageSize - 1) / PageSize }

// Layout says where the blocks of one frame lie, and decodes them. A frame of version 1 counts as one block. A Layout
// is immutable. Its header is authentic only once Decode has succeeded.
type Layout struct {
	key    *Key
	header Header
	aad    [HeaderSize]byte
	// starts has the start of each block, and the end of the last. It is nil unless the frame has a table.
	starts []position
}

// position is a boundary between blocks, as offsets into the chunk and into the frame.
type position struct{ plain, stored int }

// Span is consecutive blocks: bytes [Off, End) of a frame, which decode to bytes [PlainOff, PlainEnd) of its chunk.
type Span struct{ Off, End, PlainOff, PlainEnd int }

// HeadSize returns how many leading bytes of a frame of frameSize bytes NewLayout needs at most.
func HeadSize(chunkLen, frameSize uint32) int {
	return min(HeaderSize+pagesOf(int(chunkLen))*tableEntrySize+maxOverhead, int(frameSize))
}

// HasPlainBlocks reports whether its size alone shows that a frame is divided and uncompressed.
func HasPlainBlocks(chunkLen, frameSize uint32) bool {
	return frameSize > HeaderSize+chunkLen+maxOverhead
}

// NewLayout returns the layout of the frame that begins with head, whose parsed header is h, or fsapi.Corrupt. It may
// overwrite head beyond the header.
func NewLayout(k *Key, h *Header, head []byte) (*Layout, error) {
	if h.Cipher != k.cipher {
		return nil, fsapi.Errorf(fsapi.Corrupt, "frame with cipher %v: want %v", h.Cipher, k.cipher)
	}
	l := &Layout{key: k, header: *h}
	copy(l.aad[:], head)
	if h.Blocks == 0 || h.Codec == CodecNone {
		return l, nil
	}
	if err := l.openTable(head); err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "block table")
	}
	return l, nil
}

func (l *Layout) openTable(head []byte) error {
	h, tag := &l.header, l.key.Overhead()
	at := position{0, HeaderSize + int(h.Blocks)*tableEntrySize + tag}
	if at.stored > len(head) {
		return fsapi.Errorf(fsapi.Corrupt, "it ends after the frame")
	}
	table, err := l.key.open(nil, newNonce(h.Index, partTable), l.aad[:aadSize], head[HeaderSize:at.stored])
	if err != nil {
		return err
	}
	l.starts = append(make([]position, 0, int(h.Blocks)+1), at)
	for ; len(table) > 0; table = table[tableEntrySize:] {
		plain := min(int(binary.LittleEndian.Uint16(table))*PageSize, int(h.Len)-at.plain)
		stored := int(binary.LittleEndian.Uint16(table[2:]))
		if stored == 0 || stored > plain {
			return fsapi.Errorf(fsapi.Corrupt, "%d stored bytes for a block of %d", stored, plain)
		}
		at = position{at.plain + plain, at.stored + stored + tag}
		l.starts = append(l.starts, at)
	}
	if at != (position{int(h.Len), h.Size()}) {
		return fsapi.Errorf(fsapi.Corrupt, "it covers %d of %d bytes, in %d of %d", at.plain, h.Len, at.stored, h.Size())
	}
	return nil
}

// Sibling returns the layout of another frame in l's segment, which must not be a journal segment, without its header.
// It returns nil unless the frame's length is that of uncompressed blocks. Each block authenticates the header that is
// assumed here, so Decode notices if it is wrong.
func (l *Layout) Sibling(chunk fsapi.ChunkID, chunkLen uint32, at fsapi.Location) *Layout {
	s := &Layout{key: l.key, header: l.header}
	h := &s.header
	h.Codec, h.Blocks = CodecNone, uint16(pagesOf(int(chunkLen)))
	h.Chunk, h.Len, h.Index, h.Body = chunk, chunkLen, at.Offset, at.Length-HeaderSize
	if !HasPlainBlocks(chunkLen, at.Length) || h.validate() != nil {
		return nil
	}
	h.Put(s.aad[:])
	return s
}

// start returns where block i begins. i may be the number of blocks.
func (l *Layout) start(i int) position {
	switch {
	case l.starts != nil:
		return l.starts[i]
	case i > 0 && i >= int(l.header.Blocks):
		return position{int(l.header.Len), l.header.Size()}
	}
	return position{i * PageSize, HeaderSize + i*(PageSize+l.key.Overhead())}
}

// blockAt returns the block that has a byte of the chunk.
func (l *Layout) blockAt(off int) int {
	return sort.Search(int(l.header.Blocks), func(i int) bool { return l.start(i+1).plain > off })
}

// Span returns the blocks that have the n > 0 bytes at off, which must lie within the chunk.
func (l *Layout) Span(off, n int) Span {
	from, to := l.start(l.blockAt(off)), l.start(l.blockAt(off+n-1)+1)
	return Span{from.stored, to.stored, from.plain, to.plain}
}

// Decode fills dst with the chunk's bytes from off, or returns fsapi.Corrupt. sealed must be the bytes of
// Span(off, len(dst)). It may be overwritten, and must not overlap dst.
func (l *Layout) Decode(c *Codecs, dst []byte, off int, sealed []byte) error {
	n := newNonce(l.header.Index, partUndivided)
	for i := l.blockAt(off); len(dst) > 0; i++ {
		from, to := l.start(i), l.start(i+1)
		if l.header.Blocks > 0 {
			n.setPart(partFirstBlock + i)
		}
		stored, wanted := to.stored-from.stored, min(len(dst), to.plain-off)
		if err := l.decodeBlock(c, n, dst[:wanted:wanted], off-from.plain, to.plain-from.plain, sealed[:stored]); err != nil {
			return err
		}
		dst, off, sealed = dst[wanted:], off+wanted, sealed[stored:]
	}
	return nil
}

// decodeBlock fills dst from offset skip of a block with size bytes of plaintext.
func (l *Layout) decodeBlock(c *Codecs, n *nonce, dst []byte, skip, size int, sealed []byte) error {
	compressed, whole := len(sealed)-l.key.Overhead() < size, len(dst) == size
	if whole && !compressed {
		_, err := l.key.open(dst, n, l.aad[:aadSize], sealed)
		return err
	}
	body, err := l.key.open(nil, n, l.aad[:aadSize], sealed)
	switch {
	case err != nil:
		return err
	case whole:
		return c.Decompress(dst, body, l.header.Codec)
	case compressed:
		plain := make([]byte, size)
		if err := c.Decompress(plain, body, l.header.Codec); err != nil {
			return err
		}
		body = plain
	}
	copy(dst, body[skip:])
	return nil
}
