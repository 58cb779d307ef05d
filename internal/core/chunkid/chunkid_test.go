package chunkid

import (
	"crypto/rand"
	"fmt"
	"testing"
)

// The key and the input are those of BLAKE3's official test vectors.
var key = []byte("whats the Elvish word for friend")

func TestVectors(t *testing.T) {
	for _, c := range []struct {
		hash         Hash
		size         int
		plain, keyed string
	}{
		{BLAKE3, 1, "2d3adedff11b61f14c886e35afa036736dcd87a74d27b5c1510225d0f592e213", "6d7878dfff2f485635d39013278ae14f1454b8c0a3a2d34bc1ab38228a80c95b"},
		{BLAKE3, 16384, "f875d6646de28985646f34ee13be9a576fd515f76b5b0a26bb324735041ddde4", "9e9fc4eb7cf081ea7c47d1807790ed211bfec56aa25bb7037784c13c4b707b0d"},
		{BLAKE3, 31744, "62b6960e1a44bcc1eb1a611a8d6235b6b4b78f32e7abc4fb4c6cdcce94895c47", "efa53b389ab67c593dba624d898d0f7353ab99e4ac9d42302ee64cbf9939a419"},
		{SHA256, 31744, "3cfe29c8d109f9f2c47826c78f931f31fdec70a2cf0ddfbba8fe8009a729dd42", "466a919b6624b94394a81bdc5d5a233c91362ed7ce5650cbdd7695b06d84f895"},
	} {
		data := make([]byte, c.size)
		for i := range data {
			data[i] = byte(i % 251)
		}
		for want, h := range map[string]*Hasher{c.plain: New(c.hash, nil), c.keyed: New(c.hash, key)} {
			for range 2 { // the second reuses the state of the first
				if got := h.Sum(data).String(); got != want {
					t.Errorf("%v of %d bytes is %s, want %s", c.hash, c.size, got, want)
				}
			}
		}
	}
}

func BenchmarkSum(b *testing.B) {
	data := make([]byte, 64<<20)
	rand.Read(data)
	for _, hash := range []Hash{SHA256, BLAKE3} {
		for _, size := range []int{4 << 10, 64 << 10, 256 << 10} {
			b.Run(fmt.Sprintf("%v/%dKiB", hash, size>>10), func(b *testing.B) {
				h := New(hash, key)
				b.SetBytes(int64(size))
				for at := 0; b.Loop(); at = (at + size) % len(data) {
					h.Sum(data[at : at+size])
				}
			})
		}
	}
}
