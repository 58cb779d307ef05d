package local_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/test/harness"
)

// TestStreamIsNotGathered: of a file that is written from one end to the other, in
// pieces of whatever size, little is copied once more before it is stored.
func TestStreamIsNotGathered(t *testing.T) {
	harness.Slow(t)
	data := noise(1, 96<<20)
	for _, piece := range []int{4 << 10, 300_000, 1 << 20} {
		t.Run(fmt.Sprint(piece), func(t *testing.T) {
			r := newRig(t, rigOptions{})
			f := r.create("f")
			defer f.Close()
			for off := 0; off < len(data); off += piece {
				r.write(f, data[off:min(off+piece, len(data))], int64(off))
			}
			r.ok(f.Sync(r.ctx, false))
			if n := r.fs.Gathered(); n > int64(len(data)/5) {
				t.Errorf("%d of %d bytes were gathered", n, len(data))
			}
			r.wants(f, data)
		})
	}
}

// An NFS client's writes overtake each other. They still lie side by side, and a place that a flush may refer to is not used twice.
func TestReorderedStreamIsNotGathered(t *testing.T) {
	harness.Slow(t)
	const piece, window = 1 << 20, 5
	data := noise(1, 95*piece)
	r := newRig(t, rigOptions{})
	f := r.create("f")
	defer f.Close()
	random := rand.New(rand.NewPCG(1, 2))
	write := func(data []byte) {
		for start := 0; start < len(data); start += window * piece {
			for _, i := range random.Perm(window) {
				r.write(f, data[start+i*piece:][:piece], int64(start+i*piece))
			}
		}
	}
	write(data)
	r.ok(f.Sync(r.ctx, false))
	if n := r.fs.Gathered(); n > int64(len(data)/3) {
		t.Errorf("%d of %d bytes were gathered", n, len(data))
	}
	r.wants(f, data)

	data = noise(2, 20*piece)
	write(noise(3, len(data)))
	r.ok(f.Truncate(r.ctx, 9*piece))
	write(data)
	r.ok(f.Sync(r.ctx, false))
	r.wants(f, data)
}
