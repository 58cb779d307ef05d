package upkeep

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// extentCluster is the unit of defragmentation: partly dead or small chunks whose extents adjoin or interleave. It
// includes all extents of its chunks, so that rewriting it frees each of them.
type extentCluster struct {
	extents      []fsapi.Extent     // ascending
	chunks       []*meta.RangeChunk // each once
	liveBytes    int64              // bytes to write
	deadBytes    int64              // bytes that this frees
	extentsSaved int64              // estimated reduction in extents
}

// writeBudget is the number of bytes that may be rewritten per unit of gain. It bounds write amplification.
type writeBudget struct {
	perDeadByte int64
	perExtent   int64
}

// A 4 KiB write into a large chunk adds two extents, so the default budget rewrites at most 16 bytes per byte written.
// Cold data gets a quarter of that.
func defaultBudget() writeBudget { return writeBudget{perDeadByte: 4, perExtent: 32 << 10} }
func coldBudget() writeBudget    { return writeBudget{perDeadByte: 1, perExtent: 8 << 10} }

func (d *Defrag) worthRewriting(c *extentCluster, p writeBudget) bool {
	return c.deadBytes >= d.MinDeadBytes && c.liveBytes <= c.deadBytes*p.perDeadByte || c.extentsSaved >= d.MinExtents && c.liveBytes <= c.extentsSaved*p.perExtent
}

func (c *extentCluster) isShared() bool {
	return slices.ContainsFunc(c.chunks, func(k *meta.RangeChunk) bool { return k.Shared })
}

// forEachRun calls fn for each run of adjoining extents, with its offset in the file and in the
// cluster's live bytes.
func (c *extentCluster) forEachRun(fn func(off, at, n int64)) {
	var at, n int64
	for i := range c.extents {
		e := &c.extents[i]
		if n += e.Len; i == len(c.extents)-1 || c.extents[i+1].Off != e.End() {
			fn(e.End()-n, at, n)
			at, n = at+n, 0
		}
	}
}

// clustersOf returns the clusters of a range in ascending order. It omits fully live chunks that are not small and,
// unless withShared is set, shared chunks.
func clustersOf(f *meta.FileRange, withShared bool) (list []*extentCluster) {
	chunking := f.Policy.Chunking
	small := min(meta.SmallExtentBytes, int64(cmp.Or(chunking.Fixed, chunking.Min)))
	usual := max(1, int64(cmp.Or(chunking.Fixed, chunking.Avg)))
	last := make(map[fsapi.ChunkID]int, len(f.Chunks))
	for i := range f.Extents {
		last[f.Extents[i].Chunk] = i
	}
	var c *extentCluster
	reach := -1 // the last extent of c's chunks
	for i, e := range f.Extents {
		k := f.Chunks[e.Chunk]
		if k.Shared && !withShared || k.LiveBytes >= int64(k.Len) && k.LiveBytes >= small {
			continue
		}
		if c == nil || i > reach && e.Off != c.extents[len(c.extents)-1].End() {
			c = &extentCluster{}
			list = append(list, c)
		}
		reach = max(reach, last[e.Chunk])
		c.extents, c.liveBytes = append(c.extents, e), c.liveBytes+e.Len
		if last[e.Chunk] == i {
			c.chunks, c.deadBytes = append(c.chunks, k), c.deadBytes+max(0, int64(k.Len)-k.LiveBytes)
		}
	}
	for _, c := range list {
		c.extentsSaved = int64(len(c.extents))
		c.forEachRun(func(_, _, n int64) { c.extentsSaved -= (n + usual - 1) / usual })
	}
	return list
}
