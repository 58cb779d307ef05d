package local_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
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

// An upload that announces its size takes no more memory than that, but many of them cannot take the budget for bytes yet to come.
func TestAnnouncedWriteTakesItsSize(t *testing.T) {
	const piece, size = 1 << 20, 8 << 20
	r := newRig(t, rigOptions{options: func(o *local.Options) { o.FlushAge = time.Hour }})
	data, ctx := noise(1, size), vfs.WithWriteEnd(r.ctx, size)
	f := r.create("f")
	defer f.Close()
	for off := 0; off < size; off += piece {
		_, err := f.WriteAt(ctx, data[off:][:piece], int64(off))
		r.ok(err)
		if n := r.fs.Stats().DirtyBytes; off+piece < size && n != size {
			t.Fatalf("%d bytes are held after %d of %d were written", n, off+piece, size)
		}
	}
	r.ok(f.Sync(r.ctx, false))
	r.wants(f, data)

	for i := range 64 {
		f := r.create(fmt.Sprint(i))
		defer f.Close()
		_, err := f.WriteAt(ctx, data[:4096], 0)
		r.ok(err)
	}
	if n := r.fs.Stats().DirtyBytes; n > 10*size {
		t.Errorf("64 uploads of 4 KiB so far hold %d bytes", n)
	}
}
