package blob

import (
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/drive"
)

// batchOutput assigns locations to a batch's frames. It stages them while the batch is small enough for the journal,
// and then fills segments. It has no lock: one chunkGroup owns it at a time, and finally Finish.
type batchOutput struct {
	b        *Batch
	staged   []*pendingChunk // not yet placed: they may still go to the journal
	bytes    int64           // of the staged frames
	unsealed []sealJob       // placed by the current owner, which seals them after passing ownership on
	cur      *segWriter
	segs     []*segWriter  // all, cur included
	tokens   chan struct{} // semaphore: limits the write blocks in flight
	returned bool          // Finish has returned segs, to be recorded
}

// frameSlot is the reserved, unfilled space for a frame in a segment.
type frameSlot struct {
	w     *segWriter
	blk   *writeBlock
	buf   []byte
	index uint32
}

// placeChunk returns the slot to seal a chunk into, or nil if it is a duplicate or was staged. Errors fail the batch.
func (o *batchOutput) placeChunk(it *pendingChunk) *frameSlot {
	o.b.unplacedBytes.Add(-o.b.maxFrameSize(it))
	if it.duplicateOf != nil || it.deduplicated {
		return nil
	}
	n := int64(o.b.frameSize(it))
	o.b.size.Add(n)
	if o.cur == nil && it.oldLoc.IsZero() && o.bytes+n <= int64(o.b.store.o.JournalMaxBytes) {
		o.b.detachBody(it)
		o.staged = append(o.staged, it)
		o.bytes += n
		return nil
	}
	if err := o.spillStaged(); err != nil {
		o.b.fail(err)
		return nil
	}
	s, err := o.reserveUnlessStored(it)
	if err != nil {
		o.b.fail(err)
		return nil
	}
	return s
}

// sealPlaced seals the owner's placed chunks early. The owner calls it before it waits for blocks, which may need them.
func (o *batchOutput) sealPlaced() {
	o.b.sealAll(o.unsealed)
	o.unsealed = nil
}

// spillStaged moves the staged chunks into a segment.
func (o *batchOutput) spillStaged() error {
	staged := o.staged
	o.staged, o.bytes = nil, 0
	for _, it := range staged {
		s, err := o.reserveUnlessStored(it)
		if err != nil {
			return err
		}
		if s != nil {
			s.seal(it)
		}
	}
	return nil
}

// reserveUnlessStored does a chunk's outstanding dedup lookup. It returns a slot, or nil for a duplicate.
func (o *batchOutput) reserveUnlessStored(it *pendingChunk) (*frameSlot, error) {
	if err := o.b.dedupAgainstIndex(it); err != nil || it.deduplicated {
		return nil, err
	}
	return o.reserveSlot(it)
}

// reserveSlot reserves space in the current segment, or starts the next one.
func (o *batchOutput) reserveSlot(it *pendingChunk) (*frameSlot, error) {
	n := o.b.frameSize(it)
	if o.cur != nil && o.cur.isFull(n) {
		if err := o.closeSegment(); err != nil {
			return nil, err
		}
	}
	if o.cur == nil {
		w, err := beginFitting(o.b)
		if err != nil {
			return nil, markOutage(o.b, err, nil)
		}
		o.cur, o.segs = w, append(o.segs, w)
	}
	return o.cur.reserve(it, n), nil
}

// closeSegment ends the current segment without waiting for its drives.
func (o *batchOutput) closeSegment() error {
	w := o.cur
	o.cur = nil
	if w == nil {
		return nil
	}
	return w.close()
}

// sizeHint estimates the next segment's size in bytes, for placement.
func (b *Batch) sizeHint() int64 {
	if drive.IsReclaiming(b.ctx) { // compaction of a full drive must accept little free space
		return min(b.size.Load(), b.store.o.SegmentBytes/minSegmentDivisor)
	}
	return min(max(b.size.Load(), 1<<20), b.store.o.SegmentBytes)
}

// seal encrypts a chunk into the slot.
func (s *frameSlot) seal(it *pendingChunk) {
	h := s.w.b.frameHeader(it, s.w.id, s.index)
	s.w.key.Seal(s.buf, &h, it.loc.Offset, &it.body)
	s.w.b.countSealed(len(s.buf))
	s.blk.markFilled()
}

// tailSize bounds the size of the encrypted directory and the footer for entries+1 frames.
func tailSize(entries int) int64 { return int64(entries+1)*segment.EntrySize + segment.FooterSize + 64 }

// isFull reports whether a frame of n bytes should go to the next segment.
func (w *segWriter) isFull(n int) bool {
	tail := tailSize(len(w.entries))
	switch {
	case len(w.entries) == 0:
		return false
	case w.off+int64(n)+tail > w.limit || len(w.entries) >= segment.MaxFrames:
		return true
	}
	// Close the segment early if too much memory is buffered for erasure coding.
	return w.img != nil && !w.blk.fits(n) && w.b.store.shardBuffered.Load() > w.b.store.o.ShardBufferBytes
}
