package upkeep

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rewriteKept adds the copies that the trash and snapshots lack below the top. It follows the walk of the files, so that
// it meets those that were deleted meanwhile. It has no cursor: a job that resumes skips the chunks that are done.
func (l *layouter) rewriteKept(ctx context.Context, h *homes, step func() error) error {
	pages := 0
	return l.moves.o.Meta.KeptChunks(ctx, l.vol, l.tops[0], func(p *meta.FileChunks) error {
		for i := range p.Extents {
			e := &p.Extents[i]
			if c, first := p.Chunks[e.Chunk]; first {
				delete(p.Chunks, c.ID)
				use := chunkUse{ino: p.Ino, off: max(0, e.Off-int64(e.ChunkOff)), want: p.Copies}
				if err := l.rewriteKeptChunk(ctx, h, use, c.Chunk); err != nil {
					return err
				}
			}
		}
		if err := l.moveChunks(ctx, h); err != nil {
			return err
		}
		if pages++; h.waiting() >= l.moves.o.BatchBytes || pages%filesStep == 0 {
			return step()
		}
		return nil
	})
}

// rewriteKeptChunk takes no copy away, and pins none that may be evicted.
func (l *layouter) rewriteKeptChunk(ctx context.Context, h *homes, use chunkUse, c fsapi.Chunk) error {
	if at := c.Loc.Segment; !at.IsZero() && !at.IsJournal() {
		have, err := h.wants(ctx, at)
		if notGone(err) != nil {
			return err
		}
		pinned := slices.Clone(have)
		for i := range pinned {
			pinned[i].Evictable = false
		}
		lasting := slices.DeleteFunc(slices.Clone(use.want), func(w fsapi.CopySpec) bool { return w.Evictable })
		if fsapi.Covers(pinned, lasting) {
			return nil
		}
	}
	return l.rewriteChunk(ctx, h, use, c, false)
}
