package local

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Whatever windows the cache holds, it returns the stored extents and stays within its bound.
func TestExtentCacheAgreesWithStore(t *testing.T) {
	const count, stride = 3 * maxCachedExtents / 2, 8192
	all := make([]fsapi.Extent, count)
	for i := range all {
		all[i] = fsapi.Extent{Off: int64(i) * stride, Len: stride / 2}
	}
	stored := func(off, end int64) []fsapi.Extent {
		return all[(off+stride/2)/stride : min((end-1)/stride+1, count)]
	}
	var c extentCache
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		off := rng.Int64N(count * stride)
		limit := off + 1 + rng.Int64N(1<<rng.IntN(23))
		w, q := c.find(off, limit, rng.IntN(50) == 0)
		if w == nil {
			exts := stored(q.off, q.end)
			w = q.window(exts[:min(len(exts), q.count)])
			c.add(w)
		}
		c.add(w) // as a concurrent reader would
		got, end := w.between(off, limit)
		if end <= off || !slices.EqualFunc(got, stored(off, end), func(a, b fsapi.Extent) bool { return a.Off == b.Off }) {
			t.Fatalf("%d to %d: wrong extents up to %d", off, limit, end)
		}
		size := 0
		for _, w := range c.windows {
			size += len(w.exts) + 1
		}
		if size != c.size || size > maxCachedExtents {
			t.Fatalf("the cache holds %d and counts %d", size, c.size)
		}
	}
}
