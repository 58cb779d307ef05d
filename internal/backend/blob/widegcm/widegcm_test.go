package widegcm

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"math/rand/v2"
	"testing"
)

// both are this package's cipher and the standard one, with one random key.
func both(t testing.TB, random *rand.ChaCha8) (wide, std cipher.AEAD) {
	t.Helper()
	var key [32]byte
	random.Read(key[:])
	wide, err := New(&key)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := aes.NewCipher(key[:])
	std, _ = cipher.NewGCM(block)
	return wide, std
}

func TestOpensWhatTheStandardLibrarySeals(t *testing.T) {
	random := rand.NewChaCha8([32]byte{1})
	data := make([]byte, 9<<20)
	random.Read(data)
	sizes := []int{0, step - 1, step, step + 1, 3*step + stride, 8 << 20}
	for n := shortest - 1; n <= shortest+2*stride; n++ {
		sizes = append(sizes, n)
	}
	for i, n := range sizes {
		wide, std := both(t, random)
		nonce, aad, plain := data[i:][:nonceSize], data[2*i:][:i%(stride+3)], data[3*i:][:n]
		sealed := std.Seal(nil, nonce, plain, aad)
		out := make([]byte, n+2)
		got, err := wide.Open(out[:1], nonce, sealed, aad)
		if err != nil || !bytes.Equal(got[1:], plain) || out[0] != 0 || out[n+1] != 0 {
			t.Fatalf("%d bytes with %d of additional data: %v", n, len(aad), err)
		}
		if got, err = wide.Open(sealed[:0], nonce, sealed, aad); err != nil || !bytes.Equal(got, plain) {
			t.Fatalf("%d bytes in place: %v", n, err)
		}
	}
}

func TestEveryChangedByteIsRefused(t *testing.T) {
	wide, std := both(t, rand.NewChaCha8([32]byte{2}))
	plain := bytes.Repeat([]byte{7}, shortest+stride+41)
	nonce, aad := make([]byte, nonceSize), make([]byte, 76)
	sealed, out, zeros := std.Seal(nil, nonce, plain, aad), make([]byte, len(plain)), make([]byte, len(plain))
	for _, part := range [][]byte{nonce, aad, sealed} {
		for i := range part {
			part[i] ^= 1 << (i % 8)
			if _, err := wide.Open(out[:0], nonce, sealed, aad); err == nil || !bytes.Equal(out, zeros) {
				t.Fatalf("byte %d of %d was changed: %v, or plaintext is left", i, len(part), err)
			}
			part[i] ^= 1 << (i % 8)
		}
	}
	if _, err := wide.Open(nil, nonce, sealed, aad[:75]); err == nil {
		t.Error("shorter additional data was accepted")
	}
}

func BenchmarkOpen(b *testing.B) {
	wide, std := both(b, rand.NewChaCha8([32]byte{3}))
	nonce, out := make([]byte, nonceSize), make([]byte, 256<<10)
	sealed := std.Seal(nil, nonce, out, nil)
	for name, a := range map[string]cipher.AEAD{"wide": wide, "standard": std} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(out)))
			for b.Loop() {
				if _, err := a.Open(out[:0], nonce, sealed, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
