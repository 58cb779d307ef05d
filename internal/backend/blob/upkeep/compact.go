package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// maxCandidates bounds the segment records that one step of compaction or re-encryption keeps in memory.
const maxCandidates = 1024

// CompactReport is the result of Compact.
type CompactReport struct {
	Segments  int   // whose live frames were moved
	Chunks    int   // moved
	Bytes     int64 // plaintext size of those chunks
	Waiting   int   // segments postponed because moving their data now would reduce its redundancy
	WaitCause error // the reason for one of them
	Skipped   []SkippedItem
}

func (r *CompactReport) addPostponed(n int, why error) {
	r.Waiting += n
	r.WaitCause = why
}

// mergePass adds the result of a later pass. That pass revisited the postponed and skipped segments, so its lists
// replace the earlier ones.
func (r *CompactReport) mergePass(o CompactReport) {
	o.Segments, o.Chunks, o.Bytes = o.Segments+r.Segments, o.Chunks+r.Chunks, o.Bytes+r.Bytes
	*r = o
}

// Compact runs a JobCompact in the caller's goroutine. With wake it also wakes drives that are spun down, and ignores what
// buckets charge for it.
func (cp *compactor) Compact(ctx context.Context, wake bool) (CompactReport, error) {
	return cp.compact(ctx, job.Unrecorded(JobCompact), wake)
}

// compactStep is the number of segments that are compacted between progress updates.
const compactStep = 64

// maxSegmentID returns an ID that sorts after every segment.
func maxSegmentID() (id fsapi.SegmentID) {
	for i := range id {
		id[i] = 0xff
	}
	return id
}

// runCompact implements JobCompact.
func (cp *compactor) runCompact(ctx context.Context, t *job.Task) error {
	r, err := cp.compact(ctx, t, false)
	if err != nil {
		return err
	}
	cp.noteOutcome(r.Segments > 0 && r.Waiting == 0)
	switch {
	case len(r.Skipped) > 0:
		t.SetNote("kept because it may still be needed: " + r.Skipped[0].String())
	case r.Waiting > 0:
		t.SetNote(fmt.Sprintf("%d segments are left for later: %v", r.Waiting, r.WaitCause))
	}
	return nil
}

// compact moves the live frames out of mostly dead segments and merges small ones, so that Collect can delete them. It skips
// its own output, or it might never finish: highly compressible data yields small segments again.
func (cp *compactor) compact(ctx context.Context, t *job.Task, wake bool) (r CompactReport, err error) {
	_, after := parseSegmentCursor(t.Cursor(), 0)
	until := after
	err = cp.eachCompactable(ctx, after, wake, func(s meta.SegmentUse) bool {
		until = s.ID
		return true
	})
	for err == nil && after != until {
		before := r
		if after, err = cp.compactPage(ctx, after, until, wake, &r); err == nil {
			err = t.Advance(ctx, after[:], int64(r.Segments-before.Segments), r.Bytes-before.Bytes)
		}
	}
	return r, err
}

// compactPage compacts the next segments in (after, until]. It returns the last ID examined, or until if none is left.
func (cp *compactor) compactPage(ctx context.Context, after, until fsapi.SegmentID, wake bool, r *CompactReport) (fsapi.SegmentID, error) {
	unlock, err := cp.mu.lock(ctx)
	if err != nil {
		return after, err
	}
	defer unlock()
	cands, last, err := cp.findCandidates(ctx, after, until, compactStep, wake, r)
	for err == nil && len(cands) > 0 {
		n := sameLayoutRun(cands)
		err = cp.compactGroup(ctx, cands[:n], r)
		cands = cands[n:]
	}
	if last == after {
		last = until
	}
	return last, err
}

// A segment is small if its payload is below 1/mergeFactor of a full one. Small segments are merged once a volume has
// mergeFactor of them with the same layout, so that merging rewrites each byte only once or twice.
const mergeFactor = 16

// findCandidates returns about limit segments in (after, until] that are mostly dead, or small and numerous, grouped by
// volume and layout. last is the last ID examined. Segments that must wait are omitted and counted in r. With wake,
// sleeping drives are no reason to wait.
func (cp *compactor) findCandidates(ctx context.Context, after, until fsapi.SegmentID, limit int, wake bool, r *CompactReport) (cands []meta.SegmentUse, last fsapi.SegmentID, err error) {
	var small []meta.SegmentUse
	last = after
	addCandidate := func(s meta.SegmentUse) {
		if err := cp.copies.checkMovable(&s.Segment, wake); err != nil {
			r.addPostponed(1, err)
		} else {
			cands = append(cands, s)
		}
	}
	full := map[string]bool{} // by layoutKey
	lowOnSpace := func(s meta.SegmentUse) bool {
		key := layoutKey(s)
		if _, ok := full[key]; !ok {
			full[key] = cp.nearlyFull(ctx, s.Want, wake)
		}
		return full[key]
	}
	err = cp.eachCompactable(ctx, after, wake, func(s meta.SegmentUse) bool {
		if compareIDs(s.ID, until) > 0 {
			return false
		}
		last = s.ID
		switch {
		case cp.isSparse(s, wake), liveBelow(s, lowSpaceLiveRatio) && lowOnSpace(s):
			addCandidate(s)
		case cp.isTiny(s) && !cp.o.holdsManyChunks(s):
			small = append(small, s)
		}
		return len(cands) < limit && len(small) < maxCandidates
	})
	sortByLayout(small)
	for len(small) > 0 {
		n := sameLayoutRun(small)
		if n >= mergeFactor {
			for _, s := range small[:n] {
				addCandidate(s)
			}
		}
		small = small[n:]
	}
	sortByLayout(cands)
	return cands, last, err
}

// lowSpaceLiveRatio is the minimum Options.LiveRatio on nearly full drives. This fraction of a segment fits in their scratch space.
const lowSpaceLiveRatio = 0.75

// liveBelow reports whether the live fraction of a segment is above zero and below ratio.
func liveBelow(s meta.SegmentUse, ratio float64) bool {
	return s.LiveBytes > 0 && float64(s.LiveBytes) < ratio*float64(s.Payload)
}

// nearlyFull reports whether the drives of a pinned copy lack the space for one segment. Sleeping drives are measured
// only with wake.
func (cp *compactor) nearlyFull(ctx context.Context, want []fsapi.CopySpec, wake bool) bool {
	return cp.lacksSpace(ctx, want, cp.o.Store.Options().SegmentBytes, wake)
}

// lacksSpace reports whether the free space on the drives of a pinned copy is below both size bytes and a quarter of
// their capacity.
func (cp *compactor) lacksSpace(ctx context.Context, want []fsapi.CopySpec, size int64, wake bool) bool {
	return slices.ContainsFunc(want, func(c fsapi.CopySpec) bool {
		return !c.Evictable && (wake || !cp.copies.tierSpinsDown(c.Tier)) && cp.o.Drives.NearlyFull(ctx, c, size)
	})
}

// sortByLayout groups segments by volume and wanted copies.
func sortByLayout(list []meta.SegmentUse) {
	slices.SortStableFunc(list, func(a, b meta.SegmentUse) int {
		if c := cmp.Compare(a.Volume, b.Volume); c != 0 {
			return c
		}
		return cmp.Compare(layoutKey(a), layoutKey(b))
	})
}

// layoutKey returns a comparable form of a segment's wanted copies.
func layoutKey(s meta.SegmentUse) string { return policy.Copies(s.Want).String() }

func sameLayoutRun(cands []meta.SegmentUse) int {
	n := 1
	for n < len(cands) && cands[n].Volume == cands[0].Volume && layoutKey(cands[n]) == layoutKey(cands[0]) {
		n++
	}
	return n
}

// lowSpaceBatch is the number of bytes rewritten at a time on full drives.
const lowSpaceBatch = 4 << 20

// compactGroup rewrites segments of one volume and layout. If the drives are full, it uses their reserve in small
// batches. Segments with the least live data then go first, because only a completely emptied segment frees space.
func (cp *compactor) compactGroup(ctx context.Context, group []meta.SegmentUse, r *CompactReport) error {
	emptied, err := cp.rewriteGroup(ctx, group, cp.o.BatchBytes, r)
	if errors.Is(err, fsapi.NoSpace) {
		group = slices.SortedStableFunc(slices.Values(group), func(a, b meta.SegmentUse) int { return cmp.Compare(a.LiveBytes, b.LiveBytes) })
		emptied, err = cp.rewriteGroup(drive.Reclaiming(ctx), group, min(cp.o.BatchBytes, lowSpaceBatch), r)
	}
	if errors.Is(err, fsapi.NoSpace) {
		if failed := cp.compactIntoScratch(ctx, group, r); failed != nil {
			err = failed
		}
	}
	if isPostponed(err) || errors.Is(err, fsapi.NoSpace) {
		cp.o.Log.Warn("segments are compacted later", "segments", len(group), "err", err)
		r.addPostponed(len(group), err)
		return nil
	}
	if err == nil {
		r.Segments += emptied
		cp.counters.compacted.Add(uint64(emptied))
	}
	return err
}

// scratchUse is the segment that was last emptied into the drives' scratch space, and when.
type scratchUse struct {
	segment fsapi.SegmentID
	at      time.Time
}

// compactIntoScratch empties the first sparse segment of a group into the drives' scratch space. Deleting that segment
// frees more than the move used, which restores the scratch space. No other segment is started until then, because
// several half-moved ones could exhaust it permanently. REQUIRES mu.
func (cp *compactor) compactIntoScratch(ctx context.Context, group []meta.SegmentUse, r *CompactReport) error {
	// A segment that remains long after its delay was skipped by Collect: stop waiting for it.
	if isRecent(cp.o.Clock.Now(), cp.scratch.at, cp.o.DeleteDelay+compactBackoff) {
		if _, err := cp.o.Meta.Segment(ctx, cp.scratch.segment); !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	for i, s := range group {
		if !liveBelow(s, max(cp.o.LiveRatio, lowSpaceLiveRatio)) {
			continue
		}
		emptied, err := cp.rewriteGroup(drive.LastResort(ctx), group[i:i+1], min(cp.o.BatchBytes, lowSpaceBatch), r)
		if err != nil {
			return err
		}
		if emptied > 0 { // else it cannot be read
			cp.scratch = scratchUse{s.ID, cp.o.Clock.Now()}
			r.Segments++
			cp.counters.compacted.Add(1)
			return nil
		}
	}
	return nil
}

// rewriteGroup rewrites segments, batch bytes at a time, and returns how many it emptied. The new segments keep the
// layout of the old ones, because a directory's policy may differ from its volume's.
func (cp *compactor) rewriteGroup(ctx context.Context, group []meta.SegmentUse, batch int64, r *CompactReport) (emptied int, err error) {
	class, err := cp.classOf(ctx, group[0].Volume)
	if err != nil {
		return 0, err
	}
	class.Copies = group[0].Want
	w := cp.copies.newRewriter(group[0].Volume, class)
	w.maxBytes, w.inheritWant = oneSegment(&cp.o, batch), true
	defer w.abort()
	for _, s := range group {
		err = cp.copies.rewrites.read(s, func() error { return cp.moveLiveFrames(ctx, w, s, r) })
		if errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) {
			err = cp.skipUnreadable(ctx, s.ID, err, r)
		} else if err == nil {
			emptied++
		}
		if err != nil {
			break
		}
	}
	if err == nil {
		err = w.flush(ctx)
	}
	r.Chunks += w.moved
	return emptied, err
}

// skipUnreadable reports a segment as unreadable, unless it was deleted concurrently.
func (cp *compactor) skipUnreadable(ctx context.Context, id fsapi.SegmentID, why error, r *CompactReport) error {
	if errors.Is(why, fsapi.NotExist) {
		if _, err := cp.o.Meta.Segment(ctx, id); errors.Is(err, fsapi.NotExist) || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	cp.reportSkipped(&r.Skipped, SkippedItem{Segment: id, Err: why, whileLive: true})
	return nil
}

// moveLiveFrames passes the live frames of a segment to the rewriter.
func (cp *compactor) moveLiveFrames(ctx context.Context, w *rewriter, s meta.SegmentUse, r *CompactReport) error {
	return cp.eachLiveFrame(ctx, s, func(e blob.DirEntry, at fsapi.Location, data []byte) error {
		if err := w.add(ctx, e.Chunk, at, e.Ino, e.FileOff, data); err != nil {
			return err
		}
		r.Bytes += int64(len(data))
		return cp.limiter.Wait(ctx, int64(e.Length))
	})
}

// eachLiveFrame calls fn with the plaintext of each live frame of a segment, which fn then owns, until fn fails. It
// continues past damage, and then returns fsapi.Corrupt or fsapi.NotExist.
func (cp *compactor) eachLiveFrame(ctx context.Context, s meta.SegmentUse, fn func(e blob.DirEntry, at fsapi.Location, data []byte) error) error {
	dir, damage := cp.copies.readDirectory(ctx, s.Segment)
	if fsapi.IsDamage(damage) {
		dir = blob.FindFrames(ctx, cp.o.Store, &s.Segment)
	}
	for page := range slices.Chunk(dir, framesPerLookup) {
		live, owners, err := cp.liveChunks(ctx, s, page)
		if err != nil {
			return err
		}
		err = cp.o.Store.ScanChunks(ctx, s.Volume, live, func(i int, data []byte, err error) error {
			if fsapi.IsDamage(err) {
				damage = cmp.Or(damage, err)
				return nil
			}
			if err != nil {
				return err
			}
			return fn(owners[i], live[i].Loc, data)
		})
		if err != nil {
			return err
		}
	}
	if fsapi.IsMediaError(damage) { // unlike one of fn's writes
		return fsapi.Errorf(fsapi.Corrupt, "%w", damage)
	}
	return damage
}

// framesPerLookup is the number of frames whose records are looked up before they are read.
const framesPerLookup = 4096

// liveChunks returns the chunks whose records still point at the given directory entries, and those entries.
func (cp *compactor) liveChunks(ctx context.Context, s meta.SegmentUse, dir []blob.DirEntry) (live []fsapi.Chunk, entries []blob.DirEntry, err error) {
	for _, e := range dir {
		c, err := cp.o.Meta.Chunk(ctx, s.Volume, e.Chunk)
		if errors.Is(err, fsapi.NotExist) {
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		if c.Loc == (fsapi.Location{Segment: s.ID, Offset: e.Offset, Length: e.Length}) {
			live, entries = append(live, c), append(entries, e)
		}
	}
	return live, entries, nil
}

// readDirectory reads a segment's frame directory from the first copy that opens and matches the record.
func (m *copyManager) readDirectory(ctx context.Context, s fsapi.Segment) ([]blob.DirEntry, error) {
	r, err := m.o.Store.Open(ctx, &s)
	if err != nil {
		return nil, err
	}
	return r.Directory(), nil
}
