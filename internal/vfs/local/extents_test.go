package local_test

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv/kvtest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A random read loads few extents, and none that the cache has, from a live file and from a snapshot.
func TestRandomReadsLoadFewExtents(t *testing.T) {
	const extents, stride = 1000, 4 << 20
	e := &kvtest.Counted{Engine: newCounted(t)}
	r := newRig(t, rigOptions{engine: e, options: idle})
	live := r.create("f")
	defer live.Close()
	for i := range int64(extents) {
		r.write(live, noise(uint64(i), 8), i*stride+1)
	}
	r.snapshot("s")
	a, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, vfs.VirtualName+"/snapshots/s/f", false)
	r.ok(err)
	past, err := r.fs.Open(r.ctx, fsapi.Root, a.Ino, vfs.OpenRead)
	r.ok(err)
	defer past.Close()
	for name, f := range map[string]vfs.File{"live": live, "snapshot": past} {
		if n := e.Reads(func() { r.read(f, extents/2*stride, 1) }); n > 64 {
			t.Errorf("%s: one read loads %d keys", name, n)
		}
		order := rand.New(rand.NewPCG(1, 2)).Perm(extents)
		readAll := func() {
			for _, i := range order {
				if got := r.read(f, int64(i)*stride, 9); got[0] != 0 || !bytes.Equal(got[1:], noise(uint64(i), 8)) {
					t.Fatalf("%s: extent %d is not as written", name, i)
				}
			}
		}
		readAll()
		if n := e.Reads(readAll); n > 64 { // the janitor may read a few
			t.Errorf("%s: reading again loads %d keys", name, n)
		}
	}
}
