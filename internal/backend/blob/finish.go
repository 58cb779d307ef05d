package blob

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// Finish makes the batch's segments durable (data before metadata, D1), or returns journal frames and inline extents
// that become durable with the caller's transaction. After an error the caller must record nothing; the orphan sweep
// removes what was written. The caller owns the result. The batch is finished either way.
func (b *Batch) Finish(ctx context.Context, mode Mode) (*fsapi.StoredData, error) {
	if err := b.checkOpen(ctx); err != nil {
		b.Abort()
		return nil, err
	}
	unhook := context.AfterFunc(ctx, b.cancel)
	defer unhook()
	defer b.Abort()
	b.drain()
	filled := b.store.o.Clock.Now()
	if full := b.store.o.JournalFull; mode == Auto && full != nil && full() {
		mode = Segment
	}
	st := &fsapi.StoredData{}
	if err := b.flushOutput(mode, st); err != nil {
		b.fail(err)
		if e := ctx.Err(); e != nil {
			err = fsapi.Wrap(fsapi.KindOf(e), e, "store data")
		}
		return nil, err
	}
	if len(st.Segments) > 0 && !b.repack {
		b.store.cpu.noteStored(b.class.Copies[0].Tier, filled.Sub(b.began), b.store.o.Clock.Now().Sub(filled))
	}
	b.out.returned = true
	b.buildResult(st)
	return st, nil
}

// drain processes the deferred chunks and waits for the groups in flight.
func (b *Batch) drain() {
	if len(b.deferred) > 0 {
		b.processGroup(b.takeDeferred())
	}
	b.wg.Wait()
}

// flushOutput sends the staged chunks to the journal or to a segment, and waits for all segments.
func (b *Batch) flushOutput(mode Mode, st *fsapi.StoredData) error {
	if err := b.firstError(); err != nil {
		return err
	}
	if b.out.cur == nil && mode == Auto {
		if ok, err := b.mayJournal(); err != nil {
			return err
		} else if ok {
			return b.journalStaged(st)
		}
	}
	if err := b.out.spillStaged(); err != nil {
		return err
	}
	if err := b.stageLastSegment(); err != nil {
		return err
	}
	if err := b.out.closeSegment(); err != nil {
		return err
	}
	for i, w := range b.out.segs {
		w, err := b.awaitSegment(w)
		if b.out.segs[i] = w; err != nil {
			return markOutage(b, err, w.parts)
		}
		if err = w.wait(); err == nil {
			err = parityLossError(w)
		}
		if err != nil {
			if w, err = b.retrySegment(w, err); err != nil {
				return err
			}
			b.out.segs[i] = w
		}
		seg := w.record()
		b.preserveRedundancy(w, &seg)
		st.Segments = append(st.Segments, seg)
	}
	return nil
}

// preserveRedundancy writes further parts if chunks of other files moved into this segment, so that they survive what
// they did before, and at least what they were acknowledged with. If that fails the parts stay pending, because another
// file's policy must not fail this write. GC keeps the old frames until then.
func (b *Batch) preserveRedundancy(w *segWriter, seg *fsapi.Segment) {
	var intact []fsapi.CopySpec
	for _, it := range w.items {
		intact = fsapi.CoverCopies(intact, it.oldIntact)
	}
	for _, had := range w.oldCopies {
		onTier := func(c fsapi.CopySpec) bool { return c.Tier == had.Tier }
		lowered := slices.ContainsFunc(tolerance.Uncovered(intact, tolerance.Achieved(seg.Copies, nil)), onTier)
		i := slices.IndexFunc(seg.Want, onTier)
		if i < 0 || !lowered && meetsMinimum(seg, w.oldCopies) {
			continue
		}
		added, err := b.store.FillCopy(b.ctx, seg, seg.Want[i], nil)
		if err != nil {
			b.store.o.Log.Warn("deduplicated data has less redundancy than another file's policy requires until its pending copies are written", "segment", seg.ID, "err", err)
		}
		if added.Count() > 0 {
			addParts(seg, seg.Want[i], added)
		}
	}
}

// meetsMinimum reports whether a segment tolerates as many drive failures as the write minimum of one of the wanted copies.
func meetsMinimum(seg *fsapi.Segment, want []fsapi.CopySpec) bool {
	for i := range seg.Copies {
		spare := tolerance.Spare(&seg.Copies[i], nil)
		if slices.ContainsFunc(want, func(w fsapi.CopySpec) bool { return spare >= w.WriteQuorum()-max(1, w.K) }) {
			return true
		}
	}
	return len(want) == 0
}

// addParts merges the result of FillCopy into seg.
func addParts(seg *fsapi.Segment, spec fsapi.CopySpec, added fsapi.Placement) {
	c := seg.FindCopy(spec)
	switch {
	case c == nil:
		seg.Copies = append(seg.Copies, added)
	case c.Sharded():
		for n, d := range added.Drives {
			if d != 0 {
				c.Drives[n] = d
			}
		}
	default:
		c.Drives = append(c.Drives, added.Drives...)
	}
}

// mayJournal looks up the staged chunks. It returns false if one would move away from copies that packing does not
// write at once.
func (b *Batch) mayJournal() (bool, error) {
	for _, it := range b.out.staged {
		it.storeDuplicate = true // the transaction drops the frame of a reusable duplicate, and needs no retry after a sweep
		if err := b.dedupAgainstIndex(it); err != nil || tolerance.Lowers(it.oldIntact, b.class.Copies[:1]) {
			return false, err
		}
	}
	return true, nil
}

func (b *Batch) journalStaged(st *fsapi.StoredData) error {
	for _, it := range b.out.staged {
		want := b.class.Copies
		if len(it.reusedWant) > 0 && !fsapi.Covers(it.reusedWant, want) {
			want = it.reusedWant // a frame that wants more would take the chunk out of its segment
		}
		data, err := b.sealJournal(it)
		if err != nil {
			return err
		}
		st.Journal = append(st.Journal, fsapi.JournalFrame{Loc: it.loc, Data: data, Want: want, Ino: it.ino, Off: it.off})
		b.store.countJournalBytes(len(data))
	}
	return nil
}

// retrySegment writes the chunks of a failed segment once more, under a new id and without the drives that failed.
// bad are those of earlier attempts.
func (b *Batch) retrySegment(old *segWriter, cause error, bad ...fsapi.DriveID) (*segWriter, error) {
	if b.ctx.Err() != nil || errors.Is(cause, fsapi.Fenced) {
		return nil, cause
	}
	before := len(bad)
	for _, r := range old.parts {
		if r != nil && r.err != nil {
			bad = append(bad, r.d.Info().ID)
		}
	}
	if !old.target.spec.Evictable || !errors.Is(cause, fsapi.NoSpace) { // a tier of evictable copies is meant to fill up
		b.store.o.Log.Warn("a drive failed while a segment was written; writing it again elsewhere", "segment", old.id, "err", cause)
	}
	if errors.Is(cause, fsapi.NoSpace) { // the next attempt may need the space of its parts
		b.discardSegment(b.ctx, old)
	}
	w := &segWriter{b: b, want: b.class.Copies}
	err := w.chooseTarget(old.off, bad)
	if w.target.hasSpare = false; err == nil { // no stall ends this attempt
		err = w.start()
	}
	if err != nil {
		return nil, markOutage(b, errors.Join(cause, err), old.parts)
	}
	b.resealItems(old, w)
	if err = w.close(); err == nil {
		err = w.wait()
	}
	if errors.Is(err, fsapi.NoSpace) && w.target.spec.Evictable && b.plan == nil && len(bad) > before {
		// Concurrent segments have filled this cache too, and a colder tier is left.
		b.discardSegment(b.ctx, old)
		return b.retrySegment(w, err, bad...)
	}
	if err != nil {
		b.out.segs = append(b.out.segs, w) // for Abort to discard
		return nil, markOutage(b, errors.Join(cause, err), slices.Concat(old.parts, w.parts))
	}
	b.discardSegment(b.ctx, old)
	return w, nil
}

// resealItems writes the chunks of one segment to another.
func (b *Batch) resealItems(from, to *segWriter) {
	for _, it := range from.items {
		b.compress(it, b.divide)
		to.reserve(it, b.frameSize(it)).seal(it)
		b.releaseScratch(it)
	}
}

// discardSegment deletes the committed parts of a failed segment. Any that remain are left to the orphan sweep.
func (b *Batch) discardSegment(ctx context.Context, w *segWriter) {
	for i, r := range w.parts {
		if r != nil && r.err == nil {
			b.store.DeleteAbandoned(ctx, w.id, PartBlob{Drive: r.d.Info().ID, IsShard: w.target.spec.K > 0, Index: i})
		}
	}
}

// buildResult lists chunks and extents in the order in which they were added.
func (b *Batch) buildResult(st *fsapi.StoredData) {
	for _, it := range b.items {
		loc := it.loc
		switch {
		case it.duplicateOf != nil:
			loc = it.duplicateOf.loc
		case it.inline == nil && !it.deduplicated:
			st.Chunks = append(st.Chunks, fsapi.Chunk{ID: it.id, Len: uint32(len(it.data)), Loc: loc})
			if !it.oldLoc.IsZero() {
				st.Moves = append(st.Moves, fsapi.ChunkMove{Chunk: it.id, From: it.oldLoc, To: loc})
			}
		}
		if it.noExtent {
			continue
		}
		e := fsapi.FileExtent{Ino: it.ino, Extent: fsapi.Extent{
			Off: it.off, Len: int64(len(it.data)), Kind: fsapi.ExtentData,
			Chunk: it.id, ChunkLen: uint32(len(it.data)), Loc: loc,
		}}
		if it.inline != nil {
			e.Kind, e.Inline = fsapi.ExtentInline, it.inline
		}
		st.Extents = append(st.Extents, e)
	}
}

// Abort discards the batch. After Finish it does nothing.
func (b *Batch) Abort() {
	if b.done {
		return
	}
	b.done = true
	b.cancel()
	b.stopCloseHook()
	b.fail(fsapi.Errorf(fsapi.Interrupted, "store data: the batch was aborted"))
	b.wg.Wait()
	if b.out.cur != nil {
		b.out.cur.abort()
	}
	for _, w := range b.out.segs {
		w.abort()
		w.wg.Wait()
	}
	if b.sendsTo != nil {
		b.store.inbound.add(b.sendsTo, b.store.o.Node, -1)
	}
	if err := b.firstError(); !b.out.returned && (errors.Is(err, fsapi.NoSpace) || errors.Is(err, fsapi.CodeOutage)) {
		b.discardAll()
	}
	for _, it := range b.items {
		b.releaseScratch(it)
	}
}

// discardTimeout bounds discardAll.
const discardTimeout = 10 * time.Second

// discardAll deletes the segments of a batch that ran out of space or met an outage. A full drive cannot wait for the
// orphan sweep, and the attempts during an outage would fill the others.
func (b *Batch) discardAll() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.ctx), discardTimeout)
	defer cancel()
	for _, w := range b.out.segs {
		b.discardSegment(ctx, w)
	}
}
