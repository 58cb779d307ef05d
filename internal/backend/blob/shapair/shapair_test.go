package shapair

import (
	"crypto/sha256"
	"math/rand/v2"
	"testing"
)

func TestSumsAreSHA256(t *testing.T) {
	data := make([]byte, 1<<20)
	rand.NewChaCha8([32]byte{1}).Read(data)
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		var msg [2][]byte
		var before [2]int
		d := [2]Digest{New(), New()}
		for i := range msg {
			before[i] = []int{0, 64, 64, 128, 7}[r.IntN(5)]
			msg[i] = data[r.IntN(1<<19):][:before[i]+r.IntN(1<<r.IntN(19))]
			d[i].Write(msg[i][:before[i]])
		}
		a, b := msg[0][before[0]:], msg[1][before[1]:]
		n := Write(d[0], d[1], a, b)
		if want := min(len(a), len(b)) &^ 63; Faster() && (before[0]|before[1])%64 == 0 && n != want {
			t.Fatalf("took %d bytes of %d and %d, want %d", n, len(a), len(b), want)
		}
		for i := range msg {
			d[i].Write(msg[i][before[i]+n:])
			if [32]byte(d[i].Sum(nil)) != sha256.Sum256(msg[i]) {
				t.Fatalf("wrong sum %d of messages of %d and %d bytes, after %v", i, len(msg[0]), len(msg[1]), before)
			}
		}
	}
}

func BenchmarkPair(b *testing.B) {
	data, x, y := make([]byte, 512<<10), New(), New()
	b.SetBytes(int64(len(data)))
	for b.Loop() {
		n := Write(x, y, data[:256<<10], data[256<<10:])
		x.Write(data[2*n:])
	}
}
