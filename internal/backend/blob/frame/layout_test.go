package frame

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// mixed returns n bytes in which text, noise and zeros take turns.
func mixed(n int) (b []byte) {
	r, noise := rand.New(rand.NewPCG(1, 2)), random(n+50_000)
	for len(b) < n {
		for range 3000 {
			b = fmt.Appendf(b, "line number %d\n", r.IntN(5000))
		}
		b = append(b, noise[min(len(b), n):][:r.IntN(50_000)]...)
		b = append(b, make([]byte, r.IntN(50_000))...)
	}
	return b[:n]
}

// divided returns the frame of a chunk at an offset of segment 1.
func divided(t testing.TB, c fsapi.Cipher, p policy.Compression, plain []byte, offset uint32) []byte {
	t.Helper()
	comp, err := newCodecs(t).Compressor(p, false)
	if err != nil {
		t.Fatal(err)
	}
	b := comp.Compress(make([]byte, comp.Bound(len(plain))), plain, true)
	f := make([]byte, b.FrameSize(c))
	newKey(t, c, 1).Seal(f, &Header{Volume: 3, Key: 1, Len: uint32(len(plain)), Segment: fsapi.SegmentID{1}, Chunk: fsapi.ChunkID{2}}, offset, &b)
	return f
}

func layoutOf(k *Key, f []byte) (*Layout, error) {
	h, err := Parse(f)
	if err != nil {
		return nil, err
	}
	return NewLayout(k, &h, bytes.Clone(f[:HeadSize(h.Len, uint32(len(f)))]))
}

// readRange decodes n bytes at off from only the head and the span of a frame.
func readRange(c *Codecs, k *Key, f []byte, off, n int) ([]byte, error) {
	l, err := layoutOf(k, f)
	if err != nil {
		return nil, err
	}
	s, out := l.Span(off, n), make([]byte, n)
	return out, l.Decode(c, out, off, bytes.Clone(f[s.Off:s.End]))
}

func TestReadInPart(t *testing.T) {
	codecs, r := newCodecs(t), rand.New(rand.NewPCG(3, 4))
	for i, p := range []policy.Compression{"none", "none", "none", "auto", "auto", "auto", "s2", "zstd-1"} {
		c := ciphers[i%3]
		for _, plain := range [][]byte{mixed(MaxBlock), mixed(MaxBlock + 1), mixed(8*PageSize + 1), random(2 * PageSize), mixed(1 << 20), make([]byte, policy.MaxChunk)} {
			k, f := newKey(t, c, 1), divided(t, c, p, plain, 64)
			l, err := layoutOf(k, f)
			if err != nil || len(f) > min(SizeBound(len(plain), c), MaxSize) {
				t.Fatalf("%s, %v: a frame of %d bytes for %d: %v", p, c, len(f), len(plain), err)
			}
			for off := 0; off+4096 <= len(plain); off += 1000 {
				if s := l.Span(off, 4096); HeadSize(uint32(len(plain)), uint32(len(f)))+s.End-s.Off > 32<<10 {
					t.Fatalf("%s, %v: 4 KiB at %d of %d take %+v", p, c, off, len(plain), s)
				}
			}
			for try, off, n := 0, 0, len(plain); try < 30; try++ {
				if got, err := readRange(codecs, k, f, off, n); err != nil || !bytes.Equal(got, plain[off:off+n]) {
					t.Fatalf("%s, %v: %d bytes at %d of %d did not come back: %v", p, c, n, off, len(plain), err)
				}
				off = r.IntN(len(plain))
				n = min(1+r.IntN(60_000), len(plain)-off)
			}
		}
	}
}

func TestBlocksCannotBeMovedOrCutOff(t *testing.T) {
	codecs, plain := newCodecs(t), random(4*PageSize)
	for _, c := range ciphers {
		k, f, other := newKey(t, c, 1), divided(t, c, "none", plain, 64), divided(t, c, "none", plain, 65)
		block := func(f []byte, i int) []byte { return f[HeaderSize+i*(PageSize+Overhead(c)):][:PageSize+Overhead(c)] }
		shortened := func(blocks, kept int) []byte {
			h, _ := Parse(f)
			h.Blocks, h.Len, h.Body = uint16(blocks), uint32(kept*PageSize), uint32(kept*len(block(f, 0)))
			short := bytes.Clone(f[:h.Size()])
			h.Put(short)
			if _, err := Parse(short); err != nil {
				t.Fatal(err)
			}
			return short
		}
		for name, bad := range map[string][]byte{
			"swapped":            slices.Concat(f[:HeaderSize], block(f, 1), block(f, 0), block(f, 2), block(f, 3)),
			"from another frame": slices.Concat(f[:HeaderSize], other[HeaderSize:]),
			"cut off":            shortened(3, 3),
			"called undivided":   shortened(0, 1),
		} {
			if _, err := readRange(codecs, k, bad, 0, 100); !errors.Is(err, fsapi.Corrupt) {
				t.Errorf("%v: %s: %v", c, name, err)
			}
		}
	}
}

func TestEveryByteOfBlocksIsVerified(t *testing.T) {
	codecs, plain := newCodecs(t), bytes.Repeat([]byte("abcdefg"), 10_000)
	for _, c := range ciphers {
		k, f := newKey(t, c, 1), divided(t, c, "auto", plain, 64)
		for i := range f {
			f[i] ^= 1
			if _, err := readRange(codecs, k, f, 0, len(plain)); !errors.Is(err, fsapi.Corrupt) {
				t.Fatalf("%v: byte %d of %d: %v", c, i, len(f), err)
			}
			f[i] ^= 1
		}
	}
}

// The ciphertext of zeros is the key stream, so a repeated nonce shows. Indexes and offsets overlap here.
func TestNoNonceRepeats(t *testing.T) {
	for _, c := range ciphers[1:] {
		streams := map[string]bool{}
		for n := range uint32(8) {
			for block := range slices.Chunk(divided(t, c, "none", make([]byte, 8*PageSize), n)[HeaderSize:], PageSize+tagSize) {
				streams[string(block[:32])] = true
			}
			f := make([]byte, HeaderSize+32+tagSize)
			newKey(t, c, 1).Seal(f, &Header{Index: n, Len: 32}, 0, &Body{Data: make([]byte, 32)})
			streams[string(f[HeaderSize:][:32])] = true
		}
		if len(streams) != 8*9 {
			t.Errorf("%v: %d key streams for %d parts", c, len(streams), 8*9)
		}
	}
}

// Without encryption anybody can give a table its checksum.
func FuzzBlockTable(f *testing.F) {
	codecs, k := newCodecs(f), newKey(f, fsapi.CipherNone, 1)
	plain := mixed(100_000)
	good := divided(f, fsapi.CipherNone, "auto", plain, 64)
	h, _ := Parse(good)
	size := int(h.Blocks) * tableEntrySize
	f.Add(good[HeaderSize:][:size])
	f.Add([]byte{255, 255, 0, 0})
	f.Fuzz(func(t *testing.T, changed []byte) {
		forged, table := bytes.Clone(good), bytes.Clone(good[HeaderSize:][:size])
		copy(table, changed)
		k.seal(forged[HeaderSize:], newNonce(h.Index, partTable), forged[:aadSize], table)
		if got, err := readRange(codecs, k, forged, 0, len(plain)); !errors.Is(err, fsapi.Corrupt) && !bytes.Equal(got, plain) {
			t.Fatalf("other bytes: %v", err)
		}
	})
}
