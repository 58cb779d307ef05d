package md5lanes

import (
	"bytes"
	"crypto/md5"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
)

func random(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{1}).Read(b)
	return b
}

func TestEveryLaneIsMD5(t *testing.T) {
	if !vectors() {
		t.Skip("no vector code for this processor")
	}
	data := random(2 * turn)
	for n := 2; n <= width; n++ {
		var lanes []*lane
		for i := range n {
			l := &lane{d: md5.New().(digest), p: data[65*i:][:turn]}
			l.d.Write(data[i : 65*i])
			if !l.save() {
				t.Fatal("the state of crypto/md5 has another form")
			}
			lanes = append(lanes, l)
		}
		absorbTogether(lanes)
		for i, l := range lanes {
			if [md5.Size]byte(l.d.Sum(nil)) != md5.Sum(data[i:65*i+turn]) {
				t.Errorf("wrong sum in lane %d of %d", i, n)
			}
		}
	}
}

// Streams of any shape get their sums, also beside one that stalls.
func TestStreams(t *testing.T) {
	data := random(4 << 20)
	for _, processors := range []int{1, 8} {
		h := New(processors)
		stalled := h.Open()
		stalled.Add(data[:3*turn], func() {})
		var held atomic.Int64
		var wg sync.WaitGroup
		for seed := range uint64(20) {
			wg.Go(func() {
				r := rand.New(rand.NewPCG(seed, 1))
				s, from, n := h.Open(), r.IntN(1000), 0
				for range r.IntN(12) {
					size := []int{0, 64, r.IntN(turn), turn, 2 * turn, 4 * turn, 4 * turn}[r.IntN(7)]
					p := bytes.Clone(data[from+n:][:size])
					held.Add(1)
					s.Add(p, func() { clear(p); held.Add(-1) })
					n += size
					s.Wait(r.IntN(8))
				}
				if [md5.Size]byte(s.Close()) != md5.Sum(data[from:][:n]) {
					t.Errorf("wrong sum of stream %d", seed)
				}
			})
		}
		wg.Wait()
		if [md5.Size]byte(stalled.Close()) != md5.Sum(data[:3*turn]) || held.Load() != 0 {
			t.Errorf("wrong sum of the stalled stream, or %d pieces were not given back", held.Load())
		}
	}
}

func BenchmarkEight(b *testing.B) {
	data, lanes := random(width*turn), make([]lane, New(2).lanes)
	for i := range lanes {
		lanes[i] = lane{d: md5.New().(digest), p: data[i*turn:][:turn]}
	}
	b.SetBytes(int64(len(lanes) * turn))
	for b.Loop() {
		absorb(lanes)
	}
}
