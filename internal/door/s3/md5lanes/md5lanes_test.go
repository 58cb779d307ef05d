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
	data := random(2 * roundBytes)
	for n := 2; n <= width; n++ {
		var lanes []*lane
		for i := range n {
			l := &lane{d: md5.New().(digest), p: data[65*i:][:roundBytes]}
			l.d.Write(data[i : 65*i])
			if !l.save() {
				t.Fatal("the state of crypto/md5 has another form")
			}
			lanes = append(lanes, l)
		}
		absorbTogether(lanes)
		for i, l := range lanes {
			if [md5.Size]byte(l.d.Sum(nil)) != md5.Sum(data[i:65*i+roundBytes]) {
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
		stalled.Add(data[:3*roundBytes], func() {})
		var held atomic.Int64
		var wg sync.WaitGroup
		for seed := range uint64(20) {
			wg.Go(func() {
				r := rand.New(rand.NewPCG(seed, 1))
				s, from, n := h.Open(), r.IntN(1000), 0
				for range r.IntN(12) {
					size := []int{0, 64, r.IntN(roundBytes), roundBytes, 2 * roundBytes, 4 * roundBytes, 4 * roundBytes}[r.IntN(7)]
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
		if [md5.Size]byte(stalled.Close()) != md5.Sum(data[:3*roundBytes]) || held.Load() != 0 {
			t.Errorf("wrong sum of the stalled stream, or %d pieces were not given back", held.Load())
		}
	}
}

// FuzzAbsorb compares with crypto/md5. Each byte of shape makes a lane: how much its hash has taken
// before, and whether it has a whole turn.
func FuzzAbsorb(f *testing.F) {
	f.Add([]byte("a"), []byte{0, 0})
	f.Add(random(1000), []byte{0, 4, 8, 12, 16, 20, 24, 28})
	f.Add([]byte{0xff, 0xff, 0}, []byte{0, 1, 2, 3, 252, 255})
	f.Fuzz(func(t *testing.T, pattern, shape []byte) {
		if len(pattern) == 0 {
			return
		}
		data := bytes.Repeat(pattern, 2*roundBytes/len(pattern)+1)
		lanes := make([]lane, min(len(shape), New(1).lanes))
		var want [width][md5.Size]byte
		for i := range lanes {
			c := int(shape[i])
			before, n := c/4*md5.BlockSize+c&1, roundBytes-c&2*c
			lanes[i] = lane{d: md5.New().(digest), p: data[i+before:][:n]}
			lanes[i].d.Write(data[i:][:before])
			want[i] = md5.Sum(data[i:][:before+n])
		}
		absorb(lanes)
		for i := range lanes {
			if [md5.Size]byte(lanes[i].d.Sum(nil)) != want[i] {
				t.Errorf("wrong sum in lane %d", i)
			}
		}
	})
}

func BenchmarkEight(b *testing.B) {
	data, lanes := random(width*roundBytes), make([]lane, New(2).lanes)
	for i := range lanes {
		lanes[i] = lane{d: md5.New().(digest), p: data[i*roundBytes:][:roundBytes]}
	}
	b.SetBytes(int64(len(lanes) * roundBytes))
	for b.Loop() {
		absorb(lanes)
	}
}
