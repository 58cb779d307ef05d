package upkeep

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A shared chunk has the union of the copies that its files want, and keeps them when the most demanding file is
// deleted. A release finds the remaining referrers of such chunks and reduces the copies to what those need. The trash
// and snapshots keep their number of copies but pin none to a tier: a copy is evictable if the live files allow it.
//
// This scans all extents of the volume, so only DropUnwantedCopies and relayout jobs do it. One such job starts every
// releaseEvery, if there can be something to release: see idleSkipper.startRelease.
const (
	releaseWindow = 1 << 18 // chunks per scan for referrers; about 300 bytes each
	releaseScans  = 8       // extent scans per relayout
	releaseEvery  = 7 * 24 * time.Hour
	maxPins       = 100
)

// Pin reports that File has more copies than its policy wants, because it shares data with the file SharedWith.
type Pin struct {
	File, SharedWith fsapi.Ino
	Want             []fsapi.CopySpec // the policy of File
	Copies           []fsapi.CopySpec // the policy of SharedWith
}

// DropUnwantedCopies synchronously applies the policies at and below an inode, and removes the copies that no file wants any more.
// It returns up to 100 reasons why some remain.
func (mg *migrator) DropUnwantedCopies(ctx context.Context, vol fsapi.VolumeID, root fsapi.Ino) ([]Pin, error) {
	l := &relayoutRun{migrator: mg, progress: job.Unrecorded(JobRelayout), vol: vol, roots: []fsapi.Ino{root}, scansLeft: releaseScans}
	err := l.relayoutFiles(ctx, []byte{layoutCount})
	return l.pins, err
}

// noteSurplus keeps the periodic relayout going if data has, or is about to get, copies that one of its files may not want.
func (r *relayoutRun) noteSurplus(may bool) {
	if may {
		r.migrator.o.Meta.Trackers().Volume(r.vol).Surplus.Add(1)
	}
}

// markSurplus queues a chunk for releaseSurplus.
func (r *relayoutRun) markSurplus(id fsapi.ChunkID, s chunkUse) {
	if r.scansLeft == 0 {
		r.stats.kept++
		return
	}
	if r.surplus == nil {
		r.surplus = map[fsapi.ChunkID]chunkUse{}
	}
	r.surplus[id] = s
}

// releaseSurplus reduces the marked chunks to the copies that their referrers need.
func (r *relayoutRun) releaseSurplus(ctx context.Context, h *rewriterSet) error {
	surplus := r.surplus
	if r.surplus = nil; len(surplus) == 0 {
		return nil
	}
	r.scansLeft--
	found, err := r.migrator.o.Meta.ChunkReferrers(ctx, r.vol, slices.Collect(maps.Keys(surplus)))
	if err != nil {
		return err
	}
	bySegment := map[fsapi.SegmentID][]*meta.Referrers{}
	for id, c := range found {
		if c.LinkedRefs > 0 && !c.Loc.Segment.IsJournal() {
			bySegment[c.Loc.Segment] = append(bySegment[c.Loc.Segment], c)
			r.notePins(surplus[id], c)
		}
	}
	for id, chunks := range bySegment {
		if err := ignoreNotExist(r.releaseSegment(ctx, h, id, chunks, surplus)); err != nil {
			return err
		}
	}
	return r.flush(ctx, h)
}

func (r *relayoutRun) notePins(s chunkUse, c *meta.Referrers) {
	for _, f := range c.Files {
		known := func(p Pin) bool { return p.File == s.ino && p.SharedWith == f.Ino }
		if len(r.pins) < maxPins && !fsapi.Covers(s.want, f.Copies) && !slices.ContainsFunc(r.pins, known) {
			r.pins = append(r.pins, Pin{File: s.ino, SharedWith: f.Ino, Want: s.want, Copies: f.Copies})
		}
	}
}

// releaseSegment releases chunks of one segment. If they are all its live data and need the same copies, only the
// record changes.
func (r *relayoutRun) releaseSegment(ctx context.Context, h *rewriterSet, id fsapi.SegmentID, chunks []*meta.Referrers, surplus map[fsapi.ChunkID]chunkUse) error {
	s, err := r.migrator.o.Meta.Segment(ctx, id)
	if err != nil {
		return err
	}
	before := len(chunks)
	needed := map[*meta.Referrers][]fsapi.CopySpec{}
	for _, c := range chunks {
		if needed[c], err = r.withGrace(ctx, &s, neededCopies(c, s.Want)); err != nil {
			return err
		}
	}
	chunks = slices.DeleteFunc(chunks, func(c *meta.Referrers) bool { return fsapi.Covers(needed[c], s.Want) })
	if r.stats.kept += before - len(chunks); len(chunks) == 0 {
		return nil
	}
	slices.SortFunc(chunks, func(a, b *meta.Referrers) int { return int(a.Loc.Offset) - int(b.Loc.Offset) })
	first, same, bytes := needed[chunks[0]], true, int64(0)
	for _, c := range chunks {
		same = same && slices.Equal(needed[c], first)
		bytes += int64(c.Loc.Length)
	}
	if live, err := r.recordedRefs(ctx, s); err == nil && same && live.bytes == bytes {
		return r.setWant(ctx, s, first)
	}
	if err := r.migrator.copies.checkMovable(&s, true); err != nil {
		return err
	}
	var queued int64
	for i, c := range chunks {
		h.queued = append(h.queued, chunkMove{c.Chunk, surplus[c.ID], needed[c]})
		if queued += int64(c.Len); h.bufferedBytes()+queued < r.migrator.o.BatchBytes && i < len(chunks)-1 {
			continue
		}
		if err := r.moveChunks(ctx, h); err != nil {
			return err
		}
		if queued = 0; h.bufferedBytes() >= r.migrator.o.BatchBytes {
			if err := r.flush(ctx, h); err != nil {
				return err
			}
		}
	}
	return nil
}

// neededCopies returns the copies that the referrers of a chunk require, given those it has.
func neededCopies(c *meta.Referrers, have []fsapi.CopySpec) (want []fsapi.CopySpec) {
	for _, f := range c.Files {
		want = fsapi.CoverCopies(want, f.Copies)
	}
	if c.LinkedRefs == c.Refs {
		return withSnapshots(c.InSnapshots, want)
	}
	return retainedCopies(have, want)
}

// retainedCopies returns the copies for data that live files share with the trash or a snapshot: the union of have and
// want, evictable where want is.
func retainedCopies(have, want []fsapi.CopySpec) []fsapi.CopySpec {
	kept := slices.Clone(fsapi.CoverCopies(have, want))
	for _, w := range want {
		if i := slices.IndexFunc(kept, func(k fsapi.CopySpec) bool { return k.Tier == w.Tier }); w.Evictable {
			kept[i].Evictable, kept[i].EvictAfter = true, w.EvictAfter
		}
	}
	return kept
}

// startReleases starts a relayout of each volume whose files may have different policies.
func (k *idleSkipper) startReleases(ctx context.Context) error {
	vols, err := k.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range vols {
		_, uniform, err := k.o.Meta.UniformCopies(ctx, v.ID)
		if err != nil || uniform || v.Deleting {
			continue // it is tried again next time
		}
		if partial, err := k.o.Meta.Receiving(ctx, v.ID); err != nil || partial {
			continue
		}
		if err := k.startRelease(ctx, v.ID); err != nil {
			return err
		}
	}
	return nil
}
