package frame

import (
	"math"

	"github.com/klauspost/compress/s2"
)

// Before a chunk of minProbedBytes or more is compressed, probes samples of probeSize bytes are tried.
const (
	probeSize      = 4 << 10
	probes         = 3
	minProbedBytes = 8 * probeSize
)

// ProbeBytes is the length of the scratch buffer of Compressor.For.
const ProbeBytes = 2 * probeSize

// For returns c, or a Compressor that needs no scratch buffer and does nothing if src is large and c would give up on it.
func (c *Compressor) For(scratch, src []byte) Compressor {
	if c.undivided.codec != CodecNone && !c.exhaustive && len(src) >= minProbedBytes && !c.looksCompressible(scratch, src) {
		return Compressor{}
	}
	return *c
}

// looksCompressible judges a large chunk by samples, and a small one as a whole. S2 is its own cheapest test.
func (c *Compressor) looksCompressible(scratch, src []byte) bool {
	if len(src) < minProbedBytes {
		return c.undivided.codec == CodecS2 || c.sampleShrinks(scratch, src)
	}
	step := (len(src) - probeSize) / (probes - 1)
	for i := range probes {
		if c.sampleShrinks(scratch, src[i*step:][:probeSize]) {
			return true
		}
	}
	return false
}

// sampleShrinks reports whether a sample has repetitions, or something for zstd's entropy coder, as base64 has.
func (c *Compressor) sampleShrinks(scratch, sample []byte) bool {
	return savesEnough(s2.Encode(scratch, sample), sample) || c.undivided.codec == CodecZstd && hasSkewedBytes(sample)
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
