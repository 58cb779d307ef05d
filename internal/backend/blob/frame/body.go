package frame

import (
	"encoding/binary"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Body is a chunk that is ready to be sealed.
type Body struct {
	Codec Codec
	// Data is the blocks, one after another. With CodecNone it is the chunk itself.
	Data []byte

	blocks int    // 0: undivided
	table  []byte // only if it is divided and compressed
}

// FrameSize returns the length in bytes of the body's frame.
func (b *Body) FrameSize(c fsapi.Cipher) int {
	parts := max(b.blocks, 1)
	if b.table != nil {
		parts++
	}
	return HeaderSize + len(b.table) + len(b.Data) + parts*Overhead(c)
}

// SizeBound returns the most bytes that the frame of a chunk of n bytes can have.
func SizeBound(n int, c fsapi.Cipher) int {
	b := Body{}
	if n > MaxBlock {
		b.blocks = pagesOf(n)
	}
	return n + b.FrameSize(c)
}

// Seal fills dst, which has b.FrameSize bytes and does not overlap b.Data, with a whole frame. It sets h.Codec, h.Cipher,
// h.Blocks and h.Body. A divided frame takes offset, the Offset of its fsapi.Location, as h.Index. Neither an index nor an
// offset may be sealed twice under one key.
func (k *Key) Seal(dst []byte, h *Header, offset uint32, b *Body) {
	h.Codec, h.Cipher, h.Blocks, h.Body = b.Codec, k.cipher, uint16(b.blocks), uint32(len(dst)-HeaderSize)
	if b.blocks > 0 {
		h.Index = offset
	}
	h.Put(dst)
	aad, rest, n := dst[:aadSize], dst[HeaderSize:], newNonce(h.Index, partUndivided)
	sealPart := func(part int, plain []byte) {
		n.setPart(part)
		k.seal(rest, n, aad, plain)
		rest = rest[len(plain)+k.Overhead():]
	}
	if b.blocks == 0 {
		sealPart(partUndivided, b.Data)
	}
	if b.table != nil {
		sealPart(partTable, b.table)
	}
	data := b.Data
	for i := range b.blocks {
		size := min(PageSize, len(data))
		if b.table != nil {
			size = int(binary.LittleEndian.Uint16(b.table[i*tableEntrySize+2:]))
		}
		sealPart(partFirstBlock+i, data[:size])
		data = data[size:]
	}
}

const (
	// firstBlockPages is the length that is tried for a chunk's first block. Most data compresses to less than half.
	firstBlockPages = 4
	// maxBlockPages bounds what a small read must decompress.
	maxBlockPages = 32
	// targetBlock is the stored size that a block aims at. The margin makes second attempts rare.
	targetBlock = MaxBlock * 19 / 20
	// In a hurry, blocks are shorter, because second attempts would otherwise take a fifth of the time.
	hurriedFirstBlockPages = 3
	hurriedTargetBlock     = MaxBlock * 18 / 20
)

// compressBlocks divides a chunk into blocks and compresses each into scratch. Short blocks compress badly, so each is
// as long as MaxBlock allows, judging by the block before it, or in a hurry by the worse of the last two. One that comes
// out too large is tried again, shorter.
func (c *Compressor) compressBlocks(scratch, src []byte) Body {
	b := Body{Codec: c.divided.codec, Data: scratch[:0]}
	pages, target, lastEstimate := firstBlockPages, targetBlock, maxBlockPages
	if c.hurried {
		pages, target = hurriedFirstBlockPages, hurriedTargetBlock
	}
	for len(src) > 0 {
		plain := src[:min(pages*PageSize, len(src))]
		stored := c.divided.encode(scratch[len(b.Data):], plain)
		if len(stored) >= len(plain) {
			stored = plain
		}
		pages = min(max(len(plain)/PageSize*target/len(stored), 1), maxBlockPages)
		if c.hurried {
			pages, lastEstimate = min(pages, lastEstimate), pages
		}
		if len(stored) > MaxBlock {
			continue
		}
		b.Data = append(b.Data, stored...) // onto itself, if it was compressed
		b.table = binary.LittleEndian.AppendUint16(b.table, uint16(pagesOf(len(plain))))
		b.table = binary.LittleEndian.AppendUint16(b.table, uint16(len(stored)))
		b.blocks++
		src = src[len(plain):]
	}
	return b
}
