package upkeep

import (
	"bytes"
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

// maxCandidates bounds the segments compacted in one run.
const maxCandidates = 1024

// CompactReport is what Compact did.
type CompactReport struct {
	Segments int   // whose live frames were moved
	Chunks   int   // moved
	Bytes    int64 // plaintext of these
	Waiting  int   // segments left for later, since what moved would be less safe now
	Why      error // of one of them
	Doubts   []Doubt
}

func (r *CompactReport) wait(n int, why error) {
	r.Waiting += n
	r.Why = why
}

// join adds what a later pass did; what had to wait before is among what it looked at.
func (r *CompactReport) join(o CompactReport) {
	o.Segments, o.Chunks, o.Bytes = o.Segments+r.Segments, o.Chunks+r.Chunks, o.Bytes+r.Bytes
	*r = o
}

// Compact moves the live frames out of segments that are mostly dead, or small
// and many, so that nothing lives in them and Collect can delete them. wake: of
// drives that spin down too.
func (u *compaction) Compact(ctx context.Context, wake bool) (CompactReport, error) {
	var r CompactReport
	give, err := u.turn.take(ctx)
	if err != nil {
		return r, err
	}
	defer give()
	cands, _, err := u.sparse(ctx, fsapi.SegmentID{}, newest(), maxCandidates, wake, &r)
	if err == nil {
		err = u.compactAll(ctx, cands, &r)
	}
	return r, err
}

// Vacate moves the live chunks of one segment into new ones, and reports whether none is left. That rids the store of
// a segment whose damage touches no live chunk, or another in each replica.
func (u *compaction) Vacate(ctx context.Context, id fsapi.SegmentID) (bool, error) {
	give, err := u.turn.take(ctx)
	if err != nil {
		return false, err
	}
	defer give()
	p, live, err := u.o.Meta.PlacedSegment(ctx, id)
	if err == nil {
		err = u.compactGroup(ctx, []meta.SegmentUse{{Segment: p.Segment, Live: live}}, &CompactReport{})
	}
	if err == nil {
		_, live, err = u.o.Meta.PlacedSegment(ctx, id)
	}
	return err == nil && live == 0, err
}

func (u *compaction) compactAll(ctx context.Context, cands []meta.SegmentUse, r *CompactReport) error {
	for len(cands) > 0 {
		n := sameHome(cands)
		if err := u.compactGroup(ctx, cands[:n], r); err != nil {
			return err
		}
		cands = cands[n:]
	}
	return nil
}

// compactStep is how many segments a job compacts before it says where it is.
const compactStep = 64

// newest is after every segment.
func newest() (id fsapi.SegmentID) {
	for i := range id {
		id[i] = 0xff
	}
	return id
}

// runCompact is Compact as a job: of all there are when it starts. What it makes
// itself it leaves alone, or it could go on for ever: data that compresses well enough
// is in small segments again.
func (u *compaction) runCompact(ctx context.Context, t *job.Task) error {
	_, after := cursorSegment(t.Cursor(), 0)
	var until fsapi.SegmentID
	if err := u.o.Meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
		until = s.ID
		return true
	}); err != nil {
		return err
	}
	var all CompactReport
	for {
		var r CompactReport
		last, err := u.compactSome(ctx, after, until, &r)
		if err != nil {
			return err
		}
		all.Segments += r.Segments
		if r.Waiting > 0 {
			all.wait(r.Waiting, r.Why)
		}
		all.Doubts = append(all.Doubts, r.Doubts[:min(len(r.Doubts), 1)]...)
		if err := t.Step(ctx, slices.Clone(last[:]), int64(r.Segments), r.Bytes); err != nil {
			return err
		}
		if last == after {
			break
		}
		after = last
	}
	u.compacted(all.Segments > 0 && all.Waiting == 0)
	switch {
	case len(all.Doubts) > 0:
		t.Note("kept because it may still be needed: " + all.Doubts[0].String())
	case all.Waiting > 0:
		t.Note(fmt.Sprintf("%d segments are left for later: %v", all.Waiting, all.Why))
	}
	return nil
}

// compactSome compacts the next segments after one, up to another, and says which it
// looked at last: the same where there are no more.
func (u *compaction) compactSome(ctx context.Context, after, until fsapi.SegmentID, r *CompactReport) (fsapi.SegmentID, error) {
	give, err := u.turn.take(ctx)
	if err != nil {
		return after, err
	}
	defer give()
	cands, last, err := u.sparse(ctx, after, until, compactStep, false, r)
	if err != nil {
		return after, err
	}
	return last, u.compactAll(ctx, cands, r)
}

// Small segments are those with less payload than a full one has by this
// factor; that many of one home are made into one, so that each byte is
// rewritten for this reason once or twice in its life.
const mergeFactor = 16

// sparse lists up to about limit segments after one, up to another, to compact,
// those of one volume and with the same copies next to each other: those mostly dead,
// and small ones where there are many. last is the one it looked at last. Those that
// must wait are left out, and counted in r; wake: not for drives that sleep.
func (u *compaction) sparse(ctx context.Context, after, until fsapi.SegmentID, limit int, wake bool, r *CompactReport) (cands []meta.SegmentUse, last fsapi.SegmentID, err error) {
	var small []meta.SegmentUse
	last = after
	take := func(s meta.SegmentUse) {
		if err := u.copies.movable(&s.Segment, wake); err != nil {
			r.wait(1, err)
		} else {
			cands = append(cands, s)
		}
	}
	tiny := u.o.Store.Options().SegmentBytes / mergeFactor
	full := map[string]bool{} // by the wanted copies
	pressed := func(s meta.SegmentUse) bool {
		key := wanted(s)
		if _, ok := full[key]; !ok {
			full[key] = u.nearlyFull(ctx, s.Want, wake)
		}
		return full[key]
	}
	err = u.o.Meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
		if bytes.Compare(s.ID[:], until[:]) > 0 {
			return false
		}
		last = s.ID
		switch {
		case liveBelow(s, u.o.LiveRatio), liveBelow(s, fullRatio) && pressed(s):
			take(s)
		case s.Live > 0 && s.Payload < tiny:
			small = append(small, s)
		}
		return len(cands) < limit && len(small) < maxCandidates
	})
	byHome(small)
	for len(small) > 0 {
		n := sameHome(small)
		if n >= mergeFactor {
			for _, s := range small[:n] {
				take(s)
			}
		}
		small = small[n:]
	}
	byHome(cands)
	return cands, last, err
}

// fullRatio is Options.LiveRatio, at least, on drives that are nearly full. So much of a
// segment fits in their scratch space.
const fullRatio = 0.75

// liveBelow reports whether something lives in a segment, but less than a share of it.
func liveBelow(s meta.SegmentUse, ratio float64) bool {
	return s.Live > 0 && float64(s.Live) < ratio*float64(s.Payload)
}

// nearlyFull reports whether the drives of a copy that stays are. wake: drives that sleep
// may be asked.
func (u *compaction) nearlyFull(ctx context.Context, want []fsapi.CopySpec, wake bool) bool {
	return u.lacksRoom(ctx, want, u.o.Store.Options().SegmentBytes, wake)
}

// lacksRoom reports whether the drives of a copy that stays have less room than size bytes, and
// less than a quarter of their own.
func (u *compaction) lacksRoom(ctx context.Context, want []fsapi.CopySpec, size int64, wake bool) bool {
	return slices.ContainsFunc(want, func(c fsapi.CopySpec) bool {
		return !c.Evictable && (wake || !u.copies.sleeps(c.Tier)) && u.o.Drives.NearlyFull(ctx, c, size)
	})
}

// byHome puts segments of one home next to each other: those of a volume that
// should have the same copies.
func byHome(list []meta.SegmentUse) {
	slices.SortStableFunc(list, func(a, b meta.SegmentUse) int {
		if c := cmp.Compare(a.Volume, b.Volume); c != 0 {
			return c
		}
		return cmp.Compare(wanted(a), wanted(b))
	})
}

// wanted is a comparable form of the copies a segment should have.
func wanted(s meta.SegmentUse) string { return policy.Copies(s.Want).String() }

func sameHome(cands []meta.SegmentUse) int {
	n := 1
	for n < len(cands) && cands[n].Volume == cands[0].Volume && wanted(cands[n]) == wanted(cands[0]) {
		n++
	}
	return n
}

// tightBatch is how much is rewritten at a time on drives that are full.
const tightBatch = 4 << 20

// compactGroup rewrites segments that may share new ones. Where the drives have no room
// for that, it uses their reserve, a little at a time: what is left of the segments then
// is what makes room. Those with the least live data go first, as only a segment that
// is emptied entirely gives anything back.
func (u *compaction) compactGroup(ctx context.Context, group []meta.SegmentUse, r *CompactReport) error {
	emptied, err := u.rewriteGroup(ctx, group, u.o.BatchBytes, r)
	if errors.Is(err, fsapi.NoSpace) {
		group = slices.SortedStableFunc(slices.Values(group), func(a, b meta.SegmentUse) int { return cmp.Compare(a.Live, b.Live) })
		emptied, err = u.rewriteGroup(drive.MakingRoom(ctx), group, min(u.o.BatchBytes, tightBatch), r)
	}
	if errors.Is(err, fsapi.NoSpace) {
		if failed := u.lastResort(ctx, group, r); failed != nil {
			err = failed
		}
	}
	if isPostponed(err) || errors.Is(err, fsapi.NoSpace) {
		u.o.Log.Warn("segments are compacted later", "segments", len(group), "err", err)
		r.wait(len(group), err)
		return nil
	}
	if err == nil {
		r.Segments += emptied
		u.count.compacted.Add(uint64(emptied))
	}
	return err
}

// scratchUse is the segment that was last emptied into the drives' scratch space, and when.
type scratchUse struct {
	segment fsapi.SegmentID
	at      time.Time
}

// lastResort empties the first segment of a group that has dead data, using the drives'
// scratch space. Deleting the segment gives back more than that took, so the scratch space
// is whole again for the next. Until then no other segment is begun: several that are half
// moved could use it up for good. REQUIRES turn.
func (u *compaction) lastResort(ctx context.Context, group []meta.SegmentUse, r *CompactReport) error {
	// One that is still there long after its delay is kept because of a doubt.
	if age := u.o.Clock.Now().Sub(u.scratch.at); age >= 0 && age < u.o.Delay+compactQuiet {
		if _, err := u.o.Meta.Segment(ctx, u.scratch.segment); !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	for i, s := range group {
		if !liveBelow(s, max(u.o.LiveRatio, fullRatio)) {
			continue
		}
		emptied, err := u.rewriteGroup(drive.LastResort(ctx), group[i:i+1], min(u.o.BatchBytes, tightBatch), r)
		if err != nil {
			return err
		}
		if emptied > 0 { // else it cannot be read
			u.scratch = scratchUse{s.ID, u.o.Clock.Now()}
			r.Segments++
			u.count.compacted.Add(1)
			return nil
		}
	}
	return nil
}

// rewriteGroup rewrites segments, batch bytes at a time, and says how many are empty
// then. New copies are like the old: a directory's policy may differ from its volume's.
func (u *compaction) rewriteGroup(ctx context.Context, group []meta.SegmentUse, batch int64, r *CompactReport) (emptied int, err error) {
	class, err := u.classOf(ctx, group[0].Volume)
	if err != nil {
		return 0, err
	}
	class.Copies = group[0].Want
	w := u.copies.rewriter(group[0].Volume, class)
	w.most, w.inherits = batch, true
	defer w.abort()
	for _, s := range group {
		err = u.empty(ctx, w, s, r)
		if errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) {
			err = u.doubtful(ctx, s.ID, err, r)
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

// doubtful notes that a segment cannot be read, unless it was deleted meanwhile.
func (u *compaction) doubtful(ctx context.Context, id fsapi.SegmentID, why error, r *CompactReport) error {
	if errors.Is(why, fsapi.NotExist) {
		if _, err := u.o.Meta.Segment(ctx, id); errors.Is(err, fsapi.NotExist) || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	u.doubt(&r.Doubts, Doubt{Segment: id, Err: why})
	return nil
}

// empty hands the live frames of a segment to the rewriter.
func (u *compaction) empty(ctx context.Context, w *rewriter, s meta.SegmentUse, r *CompactReport) error {
	dir, err := u.copies.directory(ctx, s.Segment)
	if err != nil {
		return err
	}
	for page := range slices.Chunk(dir, emptyPage) {
		live, owners, err := u.liveIn(ctx, s, page)
		if err != nil {
			return err
		}
		err = u.o.Store.SweepChunks(ctx, s.Volume, live, func(i int, data []byte, err error) error {
			e := owners[i]
			if err == nil {
				err = w.add(ctx, e.Chunk, live[i].Loc, e.Ino, e.FileOff, data)
			}
			if err != nil {
				return err
			}
			r.Bytes += int64(len(data))
			return u.pace.wait(ctx, int64(e.Length))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// emptyPage is how many frames of a segment are looked up before they are read.
const emptyPage = 4096

// liveIn are the chunks that still lie where entries of a segment's directory say, and their entries.
func (u *compaction) liveIn(ctx context.Context, s meta.SegmentUse, dir []blob.DirEntry) (live []fsapi.Chunk, entries []blob.DirEntry, err error) {
	for _, e := range dir {
		c, err := u.o.Meta.Chunk(ctx, s.Volume, e.Chunk)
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

// directory is what a segment says it holds, from the first copy that opens and
// agrees with the record.
func (u *copies) directory(ctx context.Context, s fsapi.Segment) ([]blob.DirEntry, error) {
	r, err := u.o.Store.Open(ctx, &s)
	if err != nil {
		return nil, err
	}
	return r.Directory(), nil
}
