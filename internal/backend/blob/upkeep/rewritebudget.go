package upkeep

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/retrybudget"
)

// rewriteBudget limits what compaction, re-encryption, defragmentation and relayout download in vain (D26). They read
// before they write, and are retried every few minutes. Safe for concurrent use.
type rewriteBudget struct {
	copies    *copyManager
	byVolume  retrybudget.Budget[fsapi.VolumeID]  // for data that could not be written
	bySegment retrybudget.Budget[fsapi.SegmentID] // for data that could not be read
}

// admit returns a postponedError if s must be downloaded, and the rewrites of its volume have failed too often.
func (b *rewriteBudget) admit(s *fsapi.Segment) error {
	if err := b.byVolume.Check(s.Volume, b.copies.o.Clock.Now()); err != nil && b.copies.bucketTermsOf(s).download {
		return postponedError{err}
	}
	return nil
}

// noteWrite takes the result of writing the chunks of r. If they were downloaded, a success renews the budget, and a failure
// is charged with as much as may have been read ahead.
func (b *rewriteBudget) noteWrite(ctx context.Context, r *rewriter, err error) {
	var downloaded int64
	seen := map[fsapi.SegmentID]bool{}
	for _, from := range r.oldLocations {
		if seen[from.Segment] || from.Segment.IsJournal() {
			continue
		}
		seen[from.Segment] = true
		if s, err := b.copies.o.Meta.Segment(ctx, from.Segment); err == nil && b.copies.bucketTermsOf(&s).download {
			downloaded = min(downloaded+s.Size, r.maxBytes)
		}
	}
	switch {
	case downloaded == 0 || ctx.Err() != nil:
	case err == nil:
		b.byVolume.Forgive(r.vol)
	default:
		b.byVolume.Charge(r.vol, downloaded, b.copies.o.Store.Options().RetryBytes, b.copies.o.Clock.Now())
	}
}

// read calls fn, which reads the live frames of s. It returns fsapi.Corrupt instead if they must be downloaded, and have
// too often been found damaged.
func (b *rewriteBudget) read(s meta.SegmentUse, fn func() error) error {
	if !b.copies.bucketTermsOf(&s.Segment).download {
		return fn()
	}
	if err := b.bySegment.Check(s.ID, b.copies.o.Clock.Now()); err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "segment %v was damaged when it was last read: %v", s.ID, err)
	}
	err := fn()
	if fsapi.KindOf(err) == fsapi.Corrupt {
		b.bySegment.Charge(s.ID, s.Size, b.copies.o.Store.Options().RetryBytes/blob.SegmentRetryDivisor, b.copies.o.Clock.Now())
	}
	return err
}
