package upkeep

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rewriteClusters stores the clusters as new chunks with the redundancy of the old ones, and swaps the extents. The
// file is not locked: the swap skips the ranges that changed concurrently.
func (p *defragPass) rewriteClusters(ctx context.Context, vol Volume, r meta.Region, f *meta.FileRange, list []*extentCluster) error {
	data, err := p.readClusters(ctx, r.Volume, list)
	if err != nil {
		return err
	}
	class := blob.ClassOf(f.Policy)
	st, err := p.storeClusters(ctx, r, class, list, data)
	if err != nil {
		return err
	}
	swap := &meta.Swap{Ino: r.Ino, Copies: class.Copies, Stored: st}
	var sources []fsapi.SegmentID
	for _, c := range list {
		swap.Parts = append(swap.Parts, meta.SwapPart{Old: c.extents, New: extentsWithin(st.Extents, c)})
		for _, k := range c.chunks {
			if !slices.Contains(sources, k.Loc.Segment) {
				sources = append(sources, k.Loc.Segment)
			}
		}
	}
	from := map[fsapi.SegmentID][]fsapi.SegmentID{}
	for i := range st.Segments {
		from[st.Segments[i].ID] = sources
	}
	var done []int
	called := false
	if swap.Verified, err = p.healthyDuplicates(ctx, r.Volume, st, list); err == nil {
		called, err = p.copies.newRewriter(r.Volume, class).commitWhenRedundant(ctx, st.Segments, from, func() (err error) {
			done, err = vol.SwapExtents(swap)
			return err
		})
	}
	if called && err != nil && !errors.Is(err, meta.ErrDriveLeft) {
		return err // it may have committed, so leave the segments to the orphan sweep
	}
	if len(done) == 0 {
		p.copies.discardSegments(ctx, st.Segments)
		return cmp.Or(err, errRewritten)
	}
	for i := range st.Segments {
		p.o.Tiering.Heat.Inherit(st.Segments[i].ID, sources)
	}
	for _, i := range done {
		p.countRewrite(list[i], len(swap.Parts[i].New))
	}
	if len(done) < len(list) {
		return errRewritten
	}
	return nil
}

// countRewrite updates the statistics for a cluster that now has the given number of extents.
func (p *defragPass) countRewrite(c *extentCluster, extents int) {
	fewer := max(0, int64(len(c.extents)-extents))
	p.report.Bytes, p.report.DeadBytes, p.report.ExtentsSaved = p.report.Bytes+c.liveBytes, p.report.DeadBytes+c.deadBytes, p.report.ExtentsSaved+fewer
	p.counters.defragged.Add(uint64(c.liveBytes))
	p.counters.defragDead.Add(uint64(c.deadBytes))
	p.counters.defragExtents.Add(uint64(fewer))
}

// readClusters returns the live bytes of each cluster. It reads each chunk once, in the order in
// which they are stored.
func (p *defragPass) readClusters(ctx context.Context, vol fsapi.VolumeID, list []*extentCluster) ([][]byte, error) {
	type use struct {
		from uint32 // in the chunk
		to   []byte
	}
	data, uses := make([][]byte, len(list)), map[fsapi.ChunkID][]use{}
	var chunks []fsapi.Chunk
	for i, c := range list {
		data[i] = make([]byte, c.liveBytes)
		rest := data[i]
		for _, e := range c.extents {
			uses[e.Chunk], rest = append(uses[e.Chunk], use{e.ChunkOff, rest[:e.Len]}), rest[e.Len:]
		}
		for _, k := range c.chunks {
			chunks = append(chunks, k.Chunk)
		}
	}
	slices.SortFunc(chunks, func(a, b fsapi.Chunk) int {
		return cmp.Or(bytes.Compare(a.Loc.Segment[:], b.Loc.Segment[:]), cmp.Compare(a.Loc.Offset, b.Loc.Offset))
	})
	copyOut := func(i int, chunk []byte, err error) error {
		if err != nil {
			return err
		}
		c := &chunks[i]
		for _, u := range uses[c.ID] {
			if int(u.from)+len(u.to) > len(chunk) {
				return fsapi.Errorf(fsapi.Corrupt, "an extent reaches beyond chunk %v: run fsck", c.ID)
			}
			copy(u.to, chunk[u.from:])
		}
		delete(uses, c.ID)
		return p.limiter.Wait(ctx, int64(c.Loc.Length))
	}
	if err := p.o.Store.ReadChunks(ctx, vol, chunks, copyOut); err != nil {
		return nil, err
	}
	if len(uses) > 0 { // zeros must never take the place of data
		return nil, fsapi.Errorf(fsapi.Other, "%d chunks were not read", len(uses))
	}
	return data, nil
}

// storeClusters makes new chunks of the clusters' bytes, and returns when they are durable.
func (p *defragPass) storeClusters(ctx context.Context, r meta.Region, class blob.Class, list []*extentCluster, data [][]byte) (_ *fsapi.StoredData, err error) {
	b := p.o.Store.NewRepack(ctx, r.Volume, class)
	defer b.Abort()
	for i, c := range list {
		c.forEachRun(func(off, at, n int64) {
			run, head := data[i][at:at+n], int64(0)
			if fixed := int64(class.Chunking.Fixed); fixed > 0 { // chunks stay aligned with the file's blocks
				head = min(n, (fixed-off%fixed)%fixed)
			}
			if err == nil {
				err = b.AddDense(ctx, r.Ino, off, run[:head])
			}
			if err == nil {
				err = b.AddDense(ctx, r.Ino, off+head, run[head:])
			}
		})
	}
	if err != nil {
		return nil, err
	}
	return b.Finish(ctx, blob.Segment)
}

// extentsWithin returns the extents of all, which is sorted, that lie in the range of c.
func extentsWithin(all []fsapi.FileExtent, c *extentCluster) (list []fsapi.Extent) {
	off, end := c.extents[0].Off, c.extents[len(c.extents)-1].End()
	for i := sort.Search(len(all), func(i int) bool { return all[i].Off >= off }); i < len(all) && all[i].Off < end; i++ {
		list = append(list, all[i].Extent)
	}
	return list
}

// healthyDuplicates returns the new chunks that already have a record and are safe to reuse. A duplicate keeps its
// existing location, and healthy data must not come to depend on one that is damaged or lacks copies.
func (p *defragPass) healthyDuplicates(ctx context.Context, vol fsapi.VolumeID, st *fsapi.StoredData, list []*extentCluster) (map[fsapi.ChunkID]bool, error) {
	healthy := map[fsapi.ChunkID]bool{}
	for _, c := range list {
		for _, k := range c.chunks {
			healthy[k.ID] = true // the file has it, and it was just read
		}
	}
	ids := make([]fsapi.ChunkID, len(st.Chunks))
	for i := range st.Chunks {
		ids[i] = st.Chunks[i].ID
	}
	recorded, err := p.o.Meta.ChunkRefs(ctx, vol, ids)
	if err != nil {
		return nil, err
	}
	for _, c := range recorded {
		if c.Loc.Segment.IsZero() || c.Loc.Segment.IsJournal() || healthy[c.ID] {
			continue
		}
		seg, err := p.o.Meta.Segment(ctx, c.Loc.Segment)
		if err != nil || !seg.MatchesPolicy() || len(p.copies.unreadableDrives(&seg)) > 0 || !fsapi.Covers(seg.Want, st.Segments[0].Want) {
			continue
		}
		_, err = p.o.Store.ReadChunk(ctx, vol, c.Chunk)
		healthy[c.ID] = err == nil
	}
	return healthy, nil
}
