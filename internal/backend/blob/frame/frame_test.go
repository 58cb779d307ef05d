package frame

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/test/harness"
)

var ciphers = []fsapi.Cipher{fsapi.CipherNone, fsapi.CipherAES256GCM, fsapi.CipherXChaCha20}

func random(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}

func newCodecs(t testing.TB) *Codecs {
	t.Helper()
	c, err := NewCodecs(2)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func newKey(t testing.TB, c fsapi.Cipher, seg byte) *Key {
	t.Helper()
	k, err := NewKey(c, bytes.Repeat([]byte{9}, 32), fsapi.SegmentID{seg}, FrameInfo)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func sealed(t testing.TB, c fsapi.Cipher, plain []byte) []byte {
	k := newKey(t, c, 1)
	f := make([]byte, HeaderSize+len(plain)+k.Overhead())
	h := Header{Volume: 3, Key: 1, Index: 7, Len: uint32(len(plain)), Segment: fsapi.SegmentID{1}, Chunk: fsapi.ChunkID{2}}
	k.Seal(f, &h, 0, &Body{Data: plain})
	return f
}

func undivided(c *Compressor, scratch, plain []byte) ([]byte, Codec) {
	b := c.Compress(scratch, plain, false)
	return b.Data, b.Codec
}

func TestSealOpen(t *testing.T) {
	for _, c := range ciphers {
		plain := random(5000)
		f := sealed(t, c, plain)
		h, err := Parse(f)
		if err != nil || h.Volume != 3 || h.Index != 7 || h.Len != 5000 || h.Cipher != c || h.Size() != len(f) {
			t.Fatalf("%v: %+v, %v", c, h, err)
		}
		out, err := readRange(newCodecs(t), newKey(t, c, 1), f, 0, 5000)
		if err != nil || !bytes.Equal(out, plain) {
			t.Errorf("%v: %v", c, err)
		}
		if c == fsapi.CipherNone {
			continue
		}
		if bytes.Contains(f, plain[:32]) {
			t.Errorf("%v: plaintext in the frame", c)
		}
		if _, err := readRange(newCodecs(t), newKey(t, c, 2), f, 0, 5000); !errors.Is(err, fsapi.Corrupt) {
			t.Errorf("%v: opened with another segment's key: %v", c, err)
		}
	}
}

func TestFramesOfOneSegmentDiffer(t *testing.T) {
	for _, c := range ciphers[1:] {
		k := newKey(t, c, 1)
		a, b := make([]byte, HeaderSize+100+16), make([]byte, HeaderSize+100+16)
		k.Seal(a, &Header{Index: 1, Len: 100}, 0, &Body{Data: make([]byte, 100)})
		k.Seal(b, &Header{Index: 2, Len: 100}, 0, &Body{Data: make([]byte, 100)})
		if bytes.Equal(a[HeaderSize:HeaderSize+32], b[HeaderSize:HeaderSize+32]) {
			t.Errorf("%v: a nonce was used twice", c)
		}
	}
}

func TestCompression(t *testing.T) {
	harness.Slow(t)
	c := newCodecs(t)
	text := []byte(strings.Repeat("to compress, or not to compress; ", 9000))
	for _, p := range []policy.Compression{"auto", "s2", "none", "zstd-1", "zstd-3", "zstd-7", "zstd-19"} {
		for _, cold := range []bool{false, true} {
			comp, err := c.Compressor(p, cold)
			if err != nil {
				t.Fatal(err)
			}
			for _, plain := range [][]byte{text, random(300_000), random(10), text[:33], bytes.Repeat([]byte{7}, policy.MaxChunk)} {
				scratch := make([]byte, comp.Bound(len(plain)))
				body, codec := undivided(comp, scratch, plain)
				if len(body) > len(plain) || (codec == CodecNone) != (len(body) == len(plain)) {
					t.Errorf("%s: %d bytes became %d (%v)", p, len(plain), len(body), codec)
				}
				out := make([]byte, len(plain))
				if err := c.Decompress(out, body, codec); err != nil || !bytes.Equal(out, plain) {
					t.Errorf("%s: %d bytes did not come back: %v", p, len(plain), err)
				}
				for _, n := range []int{len(plain) - 1, len(plain) + 1} {
					if err := c.Decompress(make([]byte, n), body, codec); !errors.Is(err, fsapi.Corrupt) {
						t.Errorf("%s: %d bytes taken for %d: %v", p, len(plain), n, err)
					}
				}
			}
			if body, codec := undivided(comp, make([]byte, comp.Bound(len(text))), text); p != "none" && len(body) > len(text)/4 {
				t.Errorf("%s: text of %d bytes became %d (%v)", p, len(text), len(body), codec)
			} else if want := map[bool]Codec{false: CodecS2, true: CodecZstd}[cold]; p == "auto" && codec != want {
				t.Errorf("auto used %v, cold %v", codec, cold)
			}
		}
	}
	if _, err := c.Compressor("lzma", false); !errors.Is(err, fsapi.Invalid) {
		t.Errorf("lzma: %v", err)
	}
}

func TestZstdCompressesWhatItCan(t *testing.T) {
	noise := random(150_000)
	hidden := slices.Concat(noise[:20_000], make([]byte, 50_000), noise[20_000:]) // between the samples
	codecs := newCodecs(t)
	for _, c := range []struct {
		name         string
		plain        []byte
		percent      int
		explicitOnly bool
	}{
		{"base64", base64.StdEncoding.AppendEncode(nil, noise), 78, false},
		{"short base64", base64.StdEncoding.AppendEncode(nil, noise[:6000]), 78, false},
		{"hex", hex.AppendEncode(nil, noise), 56, false},
		{"zeros amid noise", hidden, 80, true},
		{"noise", noise, 100, false},
	} {
		for _, p := range []policy.Compression{"zstd-1", "zstd-3", "zstd-9", "auto"} {
			if p == "auto" && c.explicitOnly {
				continue
			}
			full, err := codecs.Compressor(p, true)
			if err != nil {
				t.Fatal(err)
			}
			comp := full.For(make([]byte, ProbeBytes), c.plain)
			for _, divide := range []bool{false, true} {
				b := comp.Compress(make([]byte, comp.Bound(len(c.plain))), c.plain, divide)
				if 100*len(b.Data) > c.percent*len(c.plain) {
					t.Errorf("%s, %s, divided %v: %d of %d bytes, want at most %d %%", c.name, p, divide, len(b.Data), len(c.plain), c.percent)
				}
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, c := range ciphers {
		f.Add(sealed(f, c, random(100)))
	}
	codecs := newCodecs(f)
	f.Add(divided(f, fsapi.CipherNone, "auto", make([]byte, 100_000), 64))
	f.Add([]byte("SF"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) >= HeaderSize { // or the checksum would stop nearly everything
			b = bytes.Clone(b)
			binary.LittleEndian.PutUint32(b[aadSize:], crc(b[:aadSize]))
		}
		h, err := Parse(b)
		if err != nil {
			if !errors.Is(err, fsapi.Corrupt) {
				t.Fatalf("%v", err)
			}
			return
		}
		again := make([]byte, HeaderSize)
		h.Put(again)
		if !bytes.Equal(again, b[:HeaderSize]) {
			t.Fatalf("%+v is written as other bytes", h)
		}
		if k := newKey(t, h.Cipher, 1); h.Size() <= len(b) {
			_, _ = readRange(codecs, k, b[:h.Size()], 0, int(h.Len))
		}
	})
}

// Compressed bytes come from AEAD-verified frames only, but an unencrypted
// store's checksum can be forged: nothing may crash or allocate by claim.
func FuzzDecompress(f *testing.F) {
	c, err := NewCodecs(1)
	if err != nil {
		f.Fatal(err)
	}
	for _, p := range []policy.Compression{"s2", "zstd-3"} {
		comp, _ := c.Compressor(p, false)
		plain := bytes.Repeat([]byte("abc"), 100)
		body, codec := undivided(comp, make([]byte, comp.Bound(300)), plain)
		f.Add(body, byte(codec), 300)
	}
	f.Add(encodeMinLZ(nil, bytes.Repeat([]byte("abc"), 100)), byte(CodecMinLZ), 300)
	f.Fuzz(func(t *testing.T, body []byte, codec byte, n int) {
		if n < 0 || n > 1<<20 {
			return
		}
		out := make([]byte, n, n+64)
		guard := out[n : n+64]
		for i := range guard {
			guard[i] = 0xa5
		}
		err := c.Decompress(out, body, Codec(codec))
		if err != nil && !errors.Is(err, fsapi.Corrupt) {
			t.Fatal(err)
		}
		if !bytes.Equal(guard, bytes.Repeat([]byte{0xa5}, 64)) {
			t.Fatal("wrote past the chunk's end")
		}
	})
}

func BenchmarkSeal(b *testing.B) {
	for _, c := range ciphers {
		b.Run(c.String(), func(b *testing.B) {
			k, plain := newKey(b, c, 1), random(256<<10)
			body := new(Compressor).Compress(nil, plain, true)
			dst := make([]byte, body.FrameSize(c))
			h := Header{Len: uint32(len(plain))}
			b.SetBytes(int64(len(plain)))
			b.ReportAllocs()
			for b.Loop() {
				k.Seal(dst, &h, 0, &body)
			}
		})
	}
}

func BenchmarkCompressIncompressible(b *testing.B) {
	for _, p := range []policy.Compression{"auto", "zstd-3", "zstd-9"} {
		b.Run(string(p), func(b *testing.B) {
			comp, err := newCodecs(b).Compressor(p, false)
			if err != nil {
				b.Fatal(err)
			}
			plain := random(256 << 10)
			scratch := make([]byte, comp.Bound(len(plain)))
			b.SetBytes(int64(len(plain)))
			for b.Loop() {
				comp.Compress(scratch, plain, true)
			}
		})
	}
}
