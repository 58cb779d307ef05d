package blob

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
)

// stagingReserve is the free space, in full segments, that a drive needs to take a staging copy. Staging must not use up
// the space of data that belongs there.
const stagingReserve = 16

// AllowStaging lets a repack write a staging copy, as other batches do: see Options.StagingCopy.
func (b *Batch) AllowStaging() { b.stageRepack = true }

// stageLastSegment writes the open segment to the drives of a staging copy instead of its bucket, if it has come out
// small. Its size is known only now, and a bucket's writer holds a small segment in memory until the commit.
func (b *Batch) stageLastSegment() error {
	old, s := b.out.cur, b.store
	if old == nil || s.o.StagingCopy == nil || b.plan != nil || b.repack && !b.stageRepack || b.class.AckRemote || len(old.oldCopies) > 0 ||
		!slices.ContainsFunc(old.target.drives, func(d drive.Drive) bool { return costOf(d).bucket }) {
		return nil
	}
	var plain int64
	for _, it := range old.items {
		plain += int64(len(it.data))
	}
	spec, ok := s.o.StagingCopy(b.class.Copies, plain)
	if !ok {
		return nil
	}
	drives, err := s.o.Drives.Place(b.ctx, PlacementRequest{
		Tier: spec.Tier, Desired: spec.Replicas, Min: spec.Replicas, BytesPerDrive: stagingReserve * s.o.SegmentBytes, PreferNode: s.o.Node,
	})
	if err != nil || !s.meetsWriteQuorum(spec, drives) {
		return nil // the bucket takes it
	}
	w := &segWriter{b: b, want: b.class.Copies, target: copyTarget{spec: spec, drives: drives}, limit: old.limit}
	if w.id, err = s.ids.next(false); err != nil {
		return err
	}
	old.abort()
	old.wg.Wait()
	if err := w.start(); err != nil {
		return err
	}
	b.out.cur, b.out.segs[len(b.out.segs)-1] = w, w
	b.resealItems(old, w)
	return nil
}
