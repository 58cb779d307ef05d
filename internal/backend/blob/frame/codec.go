package frame

import (
	"math"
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

// Before a large chunk is compressed, probes samples of probeSize bytes are tried.
const (
	probeSize = 4 << 10
	probes    = 3
)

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
	level := minlz.LevelFastest
	if len(src) >= firstBlockPages*PageSize {
		level = minlz.LevelBalanced
	}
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
		return &Compressor{encoder{CodecS2, s2.Encode}, encoder{CodecS2, s2.EncodeBetter}}, nil
	case name == "auto" && !cold:
		return &Compressor{encoder{CodecS2, s2.Encode}, encoder{CodecMinLZ, encodeMinLZ}}, nil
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
	return &Compressor{undivided, divided}, nil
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
		zstd.WithEncoderCRC(false), zstd.WithSingleSegment(true), zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(zstdWindow))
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
// is src itself and its codec CodecNone. Data that cannot be compressed costs a few samples only. If divide is set, a
// chunk of more than MaxBlock bytes is divided into blocks.
func (c *Compressor) Compress(scratch, src []byte, divide bool) Body {
	plain := Body{Data: src}
	if divide && len(src) > MaxBlock {
		plain.blocks = pagesOf(len(src))
	}
	if c.undivided.codec == CodecNone || len(src) < 32 || !c.looksCompressible(scratch, src) {
		return plain
	}
	var b Body
	if plain.blocks > 0 {
		b = c.compressBlocks(scratch, src)
	} else {
		b = Body{Codec: c.undivided.codec, Data: c.undivided.encode(scratch, src)}
	}
	if len(b.Data) > len(src)-len(src)/32 {
		return plain
	}
	return b
}

// looksCompressible tries S2 on samples of a large chunk. For a small chunk, zstd is worth trying if S2 finds
// repetitions or the byte frequencies are skewed.
func (c *Compressor) looksCompressible(scratch, src []byte) bool {
	if len(src) < 8*probeSize {
		return c.undivided.codec == CodecS2 || hasSkewedBytes(src) || len(s2.Encode(scratch, src)) < len(src)-len(src)/32
	}
	step := (len(src) - probeSize) / (probes - 1)
	for i := range probes {
		sample := src[i*step : i*step+probeSize]
		if len(s2.Encode(scratch, sample)) < probeSize-probeSize/32 {
			return true
		}
	}
	return false
}

// hasSkewedBytes reports whether some byte values are so much more frequent than they
// would be in random data that an entropy coder saves enough. The sum of
// the squared counts of n random bytes is about n²/256 + n.
func hasSkewedBytes(src []byte) bool {
	if len(src) < 1024 {
		return true // too few to tell
	}
	var count [256]int
	for _, b := range src {
		count[b]++
	}
	sum, n := 0, len(src)
	for _, c := range count {
		sum += c * c
	}
	return sum > (n*n/256+n)*17/16 && entropy(&count, n) < float64(n-n/32)
}

// entropy returns the order-0 entropy, in bytes, of n bytes with these frequencies.
func entropy(count *[256]int, n int) float64 {
	nats := float64(n) * math.Log(float64(n))
	for _, c := range count {
		if c > 1 {
			nats -= float64(c) * math.Log(float64(c))
		}
	}
	return nats / math.Ln2 / 8
}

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
