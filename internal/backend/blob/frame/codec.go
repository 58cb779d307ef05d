package frame

import (
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
	"github.com/minio/minlz"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Codec is how a body is compressed. The numbers are stored: append only.
type Codec uint8

// The codecs.
const (
	CodecNone  Codec = 0
	CodecS2    Codec = 1 // one S2 block (github.com/klauspost/compress/s2), a superset of Snappy's
	CodecZstd  Codec = 2 // one Zstandard frame (RFC 8878) with its content size
	CodecMinLZ Codec = 3 // one block of MinLZ 1.0 (github.com/minio/minlz)
)

var codecText = [...]string{"none", "s2", "zstd", "minlz"}

// String is the codec's name.
func (c Codec) String() string {
	if int(c) < len(codecText) {
		return codecText[c]
	}
	return "unknown"
}

// zstdWindow is how far back a match may lie, in bytes: twice the largest chunk of the default policy. Each worker holds
// that much for each level.
const zstdWindow = 2 << 20

// Codecs compresses and decompresses. Safe for concurrent use. Close it.
type Codecs struct {
	mu   sync.Mutex
	enc  map[zstd.EncoderLevel]encoder // guarded by mu
	dec  *zstd.Decoder
	conc int
}

// NewCodecs makes coders for up to workers goroutines at a time.
func NewCodecs(workers int) (*Codecs, error) {
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(workers), zstd.WithDecoderMaxMemory(policy.MaxChunk),
		zstd.WithDecoderMaxWindow(2*policy.MaxChunk), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderLowmem(true))
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "make a zstd decoder")
	}
	return &Codecs{enc: make(map[zstd.EncoderLevel]encoder), dec: dec, conc: workers}, nil
}

// Close releases the decoder.
func (c *Codecs) Close() { c.dec.Close() }

// Compressor compresses as a policy says. Safe for concurrent use.
type Compressor struct {
	// Blocks cannot refer to each other, which costs 2 to 9 % of space. A stronger encoder makes up for that.
	undivided, divided encoder
	// exhaustive is set for an explicit zstd level: samples alone never rule a chunk out.
	exhaustive bool
	hurried    bool // see Hurry
}

// encoder is a codec at one level.
type encoder struct {
	codec Codec
	// encode compresses src into dst, which has at least Compressor.Bound(len(src)) bytes.
	encode func(dst, src []byte) []byte
}

// encodeMinLZ compresses a block. A long one has repetitive data, such as text, which loses the most by being divided
// and so gets a closer search.
func encodeMinLZ(dst, src []byte) []byte {
	if len(src) < firstBlockPages*PageSize {
		return encodeMinLZFast(dst, src)
	}
	return encodeMinLZAt(minlz.LevelBalanced, dst, src)
}

// encodeMinLZFast does not use minlz.LevelSuperFast, which takes 20 to 35 % more space.
func encodeMinLZFast(dst, src []byte) []byte { return encodeMinLZAt(minlz.LevelFastest, dst, src) }

func encodeMinLZAt(level int, dst, src []byte) []byte {
	out, err := minlz.Encode(dst, src, level)
	if err != nil {
		return src
	}
	return out
}

// Compressor returns the compressor for a policy. "auto" selects S2 and MinLZ, or zstd if cold is set because the data
// is being rewritten in the background.
func (c *Codecs) Compressor(p policy.Compression, cold bool) (*Compressor, error) {
	name, level, ok := p.Level()
	switch {
	case !ok:
		return nil, fsapi.Errorf(fsapi.Invalid, "compression %q: want auto, none, s2 or zstd-1 to zstd-19", p)
	case name == "none":
		return &Compressor{}, nil
	case name == "s2":
		return &Compressor{undivided: encoder{CodecS2, s2.Encode}, divided: encoder{CodecS2, s2.EncodeBetter}}, nil
	case name == "auto" && !cold:
		return &Compressor{undivided: encoder{CodecS2, s2.Encode}, divided: encoder{CodecMinLZ, encodeMinLZ}}, nil
	case name == "auto":
		level = 3
	}
	undivided, err := c.zstdEncoder(zstd.EncoderLevelFromZstd(level))
	if err != nil {
		return nil, err
	}
	divided, err := c.zstdEncoder(zstd.EncoderLevelFromZstd(level) + 1)
	if err != nil {
		return nil, err
	}
	return &Compressor{undivided: undivided, divided: divided, exhaustive: name != "auto"}, nil
}

// Hurry makes the compressor of "auto" for new data take about a third less time, and up to 10 % more space. Any
// other stays as it is. Call it only on a copy, such as the result of For.
func (c *Compressor) Hurry() {
	if c.divided.codec == CodecMinLZ {
		c.divided.encode, c.hurried = encodeMinLZFast, true
	}
}

// zstdEncoder returns the shared encoder for a level. The library's slowest speed has been reported to corrupt data, so
// levels are capped at "better".
func (c *Codecs) zstdEncoder(level zstd.EncoderLevel) (encoder, error) {
	l := min(level, zstd.SpeedBetterCompression)
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.enc[l]; ok {
		return e, nil
	}
	e, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(l), zstd.WithEncoderConcurrency(c.conc),
		zstd.WithEncoderCRC(false), zstd.WithSingleSegment(true), zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(zstdWindow),
		zstd.WithAllLitEntropyCompression(true)) // or the fast levels would skip data without repetitions, such as base64
	if err != nil {
		return encoder{}, fsapi.Wrap(fsapi.Invalid, err, "make a zstd encoder")
	}
	c.enc[l] = encoder{CodecZstd, func(dst, src []byte) []byte { return e.EncodeAll(src, dst[:0]) }}
	return c.enc[l], nil
}

// Bound is how long the scratch buffer of Compress must be for n bytes.
func (c *Compressor) Bound(n int) int {
	if c.undivided.codec == CodecNone {
		return 0
	}
	return max(s2.MaxEncodedLen(n), n+n/128+64)
}

// Compress compresses src using scratch, of Bound(len(src)) bytes. Where that saves too little (1/32), the body's data
// is src itself and its codec CodecNone. Data that cannot be compressed costs a few samples only, or one pass at an
// explicit zstd level. If divide is set, a chunk of more than MaxBlock bytes is divided into blocks.
func (c *Compressor) Compress(scratch, src []byte, divide bool) Body {
	plain := Body{Data: src}
	if divide && len(src) > MaxBlock {
		plain.blocks = pagesOf(len(src))
	}
	if c.undivided.codec == CodecNone || len(src) < 32 {
		return plain
	}
	likely := c.looksCompressible(scratch, src)
	if !likely && !c.exhaustive {
		return plain
	}
	var b Body
	if plain.blocks == 0 || !likely { // one pass rules a chunk out sooner than its blocks would
		b = Body{Codec: c.undivided.codec, Data: c.undivided.encode(scratch, src)}
	}
	if plain.blocks > 0 && (likely || savesEnough(b.Data, src)) {
		b = c.compressBlocks(scratch, src)
	}
	if !savesEnough(b.Data, src) {
		return plain
	}
	return b
}

// savesEnough reports whether stored is so much shorter than src that it is worth decoding.
func savesEnough(stored, src []byte) bool { return len(stored) <= len(src)-len(src)/32 }

// Decompress decodes body into dst, which has exactly the plaintext's length, or returns fsapi.Corrupt. Sizes in body never
// determine an allocation.
func (c *Codecs) Decompress(dst, body []byte, codec Codec) error {
	switch codec {
	case CodecNone:
		if len(body) != len(dst) {
			return fsapi.Errorf(fsapi.Corrupt, "body of %d bytes for a chunk of %d", len(body), len(dst))
		}
		copy(dst, body)
		return nil
	case CodecS2:
		n, err := s2.DecodedLen(body)
		if err != nil || n != len(dst) {
			return fsapi.Errorf(fsapi.Corrupt, "s2 body of %d bytes for a chunk of %d", n, len(dst))
		}
		if _, err = s2.Decode(dst, body); err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "decompress s2")
		}
		return nil
	case CodecMinLZ:
		n, err := minlz.DecodedLen(body)
		if err != nil || n != len(dst) {
			return fsapi.Errorf(fsapi.Corrupt, "minlz body of %d bytes for a block of %d", n, len(dst))
		}
		if _, err = minlz.Decode(dst[:n:n], body); err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "decompress minlz")
		}
		return nil
	case CodecZstd:
		out, err := c.dec.DecodeAll(body, dst[:0:len(dst)])
		if err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "decompress zstd")
		}
		if len(out) != len(dst) {
			return fsapi.Errorf(fsapi.Corrupt, "zstd body of %d bytes for a chunk of %d", len(out), len(dst))
		}
		return nil
	}
	return fsapi.Errorf(fsapi.Corrupt, "compression %d is not known", codec)
}
