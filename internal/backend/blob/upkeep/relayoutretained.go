package upkeep

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rewriteRetained adds the copies that data in the trash and in snapshots lacks below the root. It runs after the walk of the live
// files, to catch those deleted meanwhile. It has no cursor: a resumed job skips the chunks that are done.
func (r *relayoutRun) rewriteRetained(ctx context.Context, h *rewriterSet, step func() error) error {
	pages := 0
	return r.migrator.o.Meta.DetachedChunks(ctx, r.vol, r.roots[0], func(p *meta.FileChunks) error {
		refs := refsIn(p)
		for i := range p.Extents {
			e := &p.Extents[i]
			if c, first := p.Chunks[e.Chunk]; first {
				delete(p.Chunks, c.ID)
				use := chunkUse{ino: p.Ino, off: max(0, e.Off-int64(e.ChunkOff)), want: p.Copies}
				if err := r.rewriteRetainedChunk(ctx, h, use, c.Chunk, r.policyChanged || refs[c.ID] == c.Refs); err != nil {
					return err
				}
			}
		}
		if err := r.moveChunks(ctx, h); err != nil {
			return err
		}
		if pages++; h.bufferedBytes() >= r.migrator.o.BatchBytes || pages%filesStep == 0 {
			return step()
		}
		return nil
	})
}

// rewriteRetainedChunk only adds copies. It pins an evictable one only with pin: a release may have made it evictable for a
// live file that shares it, and the two must not take turns every week.
func (r *relayoutRun) rewriteRetainedChunk(ctx context.Context, h *rewriterSet, use chunkUse, c fsapi.Chunk, pin bool) error {
	if at := c.Loc.Segment; !at.IsZero() && !at.IsJournal() {
		have, err := h.segmentWant(ctx, at)
		if ignoreNotExist(err) != nil {
			return err
		}
		pinned := slices.Clone(have)
		for i := range pinned {
			pinned[i].Evictable = pinned[i].Evictable && pin
		}
		lasting := slices.DeleteFunc(slices.Clone(use.want), func(w fsapi.CopySpec) bool { return w.Evictable })
		if fsapi.Covers(pinned, lasting) {
			return nil
		}
	}
	return r.rewriteChunk(ctx, h, use, c, false)
}
