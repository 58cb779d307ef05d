package upkeep

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// cluster is what defragmentation rewrites as a whole: partly dead and small chunks whose extents
// adjoin or alternate. It has all extents of its chunks, so that rewriting it frees each of them.
type cluster struct {
	extents []fsapi.Extent     // ascending
	chunks  []*meta.RangeChunk // each once
	live    int64              // bytes to write
	dead    int64              // bytes that this frees
	saved   int64              // about how many extents fewer there will be
}

// price is the most bytes that may be written for a gain. It bounds the write amplification.
type price struct {
	perDeadByte int64
	perExtent   int64
}

// The prices. A write of 4 KiB into a large chunk adds two extents, so the usual one is at most 16
// bytes for each byte written.
func usualPrice() price { return price{perDeadByte: 4, perExtent: 32 << 10} }
func coldPrice() price  { return price{perDeadByte: 1, perExtent: 8 << 10} }

// pays reports whether a cluster is worth rewriting.
func (o *Defrag) pays(c *cluster, p price) bool {
	return c.dead >= o.MinDead && c.live <= c.dead*p.perDeadByte || c.saved >= o.MinExtents && c.live <= c.saved*p.perExtent
}

func (c *cluster) shared() bool {
	return slices.ContainsFunc(c.chunks, func(k *meta.RangeChunk) bool { return k.Shared })
}

// runs calls fn for each run of adjoining extents, with its offset in the file and in the
// cluster's live bytes.
func (c *cluster) runs(fn func(off, at, n int64)) {
	var at, n int64
	for i := range c.extents {
		e := &c.extents[i]
		if n += e.Len; i == len(c.extents)-1 || c.extents[i+1].Off != e.End() {
			fn(e.End()-n, at, n)
			at, n = at+n, 0
		}
	}
}

// clustersOf finds the clusters of a range, ascending. Whole chunks of a good size are in none, nor
// are shared ones unless withShared is set.
func clustersOf(f *meta.FileRange, withShared bool) (list []*cluster) {
	chunking := f.Policy.Chunking
	small := min(meta.SmallExtent, int64(cmp.Or(chunking.Fixed, chunking.Min)))
	usual := max(1, int64(cmp.Or(chunking.Fixed, chunking.Avg)))
	last := make(map[fsapi.ChunkID]int, len(f.Chunks))
	for i := range f.Extents {
		last[f.Extents[i].Chunk] = i
	}
	var c *cluster
	reach := -1 // the last extent of c's chunks
	for i, e := range f.Extents {
		k := f.Chunks[e.Chunk]
		if k.Shared && !withShared || k.Live >= int64(k.Len) && k.Live >= small {
			continue
		}
		if c == nil || i > reach && e.Off != c.extents[len(c.extents)-1].End() {
			c = &cluster{}
			list = append(list, c)
		}
		reach = max(reach, last[e.Chunk])
		c.extents, c.live = append(c.extents, e), c.live+e.Len
		if last[e.Chunk] == i {
			c.chunks, c.dead = append(c.chunks, k), c.dead+max(0, int64(k.Len)-k.Live)
		}
	}
	for _, c := range list {
		c.saved = int64(len(c.extents))
		c.runs(func(_, _, n int64) { c.saved -= (n + usual - 1) / usual })
	}
	return list
}
