package meta

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A chunk record says where a chunk's frame is stored, and a counter how many extents refer to it. Only the sweep
// deletes the records of a live volume, and only at a count of zero.

const chunkVersion = 1

func appendChunk(b []byte, c *fsapi.Chunk) []byte {
	return putLoc(putUint(append(b, chunkVersion), uint64(c.Len)), c.Loc)
}

const chunkKeyLen = volKeyLen + 32

// decodeChunk reads a chunk record; the id is in the key.
func decodeChunk(key, v []byte) (fsapi.Chunk, error) {
	var c fsapi.Chunk
	if len(key) != chunkKeyLen {
		return c, corrupt(key, "bad key")
	}
	copy(c.ID[:], key[volKeyLen:])
	d := newDecoder(v, chunkVersion)
	c.Len, c.Loc = d.u32(), d.loc()
	return c, d.finish(key, "chunk")
}

func getChunk(r kv.Reader, key []byte) (fsapi.Chunk, bool, error) {
	return getRecord(r, key, decodeChunk)
}

// readChunk does a tracked read of a chunk record, so that a concurrent sweep of the chunk conflicts with this
// transaction (no reference to missing data, D1).
func (tx *Tx) readChunk(id *fsapi.ChunkID) (fsapi.Chunk, bool, error) {
	if f := tx.newChunks.find(id); f != nil {
		return f.Chunk, true, nil
	}
	tx.key = chunkKey(tx.key, tabChunk, tx.vol, id)
	return getChunk(tx.r, tx.key)
}

// Chunk returns a chunk's record, or fsapi.NotExist.
func (s *Store) Chunk(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (fsapi.Chunk, error) {
	return view(ctx, s, func(r kv.Reader) (fsapi.Chunk, error) {
		c, ok, err := getChunk(r, chunkKey(make([]byte, 0, chunkKeyLen), tabChunk, vol, &id))
		if err == nil && !ok {
			err = &chunkNotFoundError{id}
		}
		return c, err
	})
}

// chunkNotFoundError formats its message lazily, because deduplication looks up every new chunk.
type chunkNotFoundError struct{ id fsapi.ChunkID }

func (n *chunkNotFoundError) Error() string { return "chunk " + n.id.String() + " is not recorded" }
func (n *chunkNotFoundError) Unwrap() error { return fsapi.NotExist }

// newChunk is a chunk that this transaction recorded. used is set once an extent references it.
type newChunk struct {
	fsapi.Chunk
	used bool
}

// newChunks holds the chunks that one transaction recorded.
type newChunks struct {
	list    []newChunk
	lastHit int // see findFrom
}

func (n *newChunks) find(id *fsapi.ChunkID) *newChunk {
	return findFrom(n.list, &n.lastHit, func(c *newChunk) bool { return c.ID == *id })
}

// findFrom returns an element that matches, or nil. It searches from index *at, wraps around, and leaves *at on the hit,
// so lookups in list order take constant time.
func findFrom[T any](list []T, at *int, match func(*T) bool) *T {
	for range list {
		if match(&list[*at]) {
			return &list[*at]
		}
		if *at++; *at == len(list) {
			*at = 0
		}
	}
	return nil
}

// addChunkRefs adds n to the reference count of an extent's chunk. It does not read the count, so a decrement queues
// the chunk for the sweep, which does.
func (tx *Tx) addChunkRefs(e *fsapi.Extent, n int64) {
	if e.Kind != fsapi.ExtentData || n == 0 {
		return
	}
	tx.key = chunkKey(tx.key, tabRefs, tx.vol, &e.Chunk)
	tx.w.Add(tx.key, n)
	if n < 0 {
		if !tx.hist.justReferenced(&e.Chunk) {
			tx.queueSweep(&e.Chunk)
		}
		return
	}
	if f := tx.newChunks.find(&e.Chunk); f != nil {
		f.used = true
	}
}

func (tx *Tx) queueSweep(id *fsapi.ChunkID) {
	tx.key = chunkKey(tx.key, tabSweep, tx.vol, id)
	tx.w.Put(tx.key, nil)
}

// queueUnusedChunks queues chunks that were recorded but never referenced, as when a file is truncated during write-back.
func (tx *Tx) queueUnusedChunks() {
	for i := range tx.newChunks.list {
		if f := &tx.newChunks.list[i]; !f.used {
			tx.queueSweep(&f.ID)
		}
	}
}

// RecordStored writes the segment, chunk and journal records of newly stored data. Call SetExtents in the same
// transaction. A chunk that already has a record keeps its location, and its new frame is garbage, unless st.Moves
// lists it or it now needs more copies. It returns fsapi.Conflict, such as ErrDriveLeft, if the caller must store the
// data again.
func (tx *Tx) RecordStored(st *fsapi.StoredData) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := putNewSegments(tx.w, tx.s.drives, st.Segments, false); err != nil {
		return err
	}
	tx.segmentChanges = append(tx.segmentChanges, newSegmentChanges(st.Segments)...)
	frameAt := 0
	for i := range st.Chunks {
		c := &st.Chunks[i]
		tx.key = chunkKey(tx.key, tabChunk, tx.vol, &c.ID)
		known, ok, err := getChunk(tx.r, tx.key)
		if err != nil {
			return err
		}
		var frame *fsapi.JournalFrame
		if c.Loc.Segment.IsJournal() {
			frame = findFrom(st.Journal, &frameAt, func(f *fsapi.JournalFrame) bool { return f.Loc == c.Loc })
			if frame == nil {
				return fsapi.Errorf(fsapi.Invalid, "chunk %s lies in the journal without a frame", c.ID)
			}
		}
		switch {
		case ok && frame != nil:
			replace := slices.Contains(st.Moves, fsapi.ChunkMove{Chunk: c.ID, From: known.Loc, To: c.Loc})
			if err := tx.moveToJournal(known, frame, replace); err != nil {
				return err
			}
			continue
		case ok:
			continue
		case frame != nil:
			tx.putJournal(c.ID, frame)
		default:
			tx.key = segmentKey(tx.key, tabLiveBytes, c.Loc.Segment)
			tx.w.Add(tx.key, int64(c.Loc.Length))
		}
		tx.key = chunkKey(tx.key, tabChunk, tx.vol, &c.ID)
		tx.val = appendChunk(tx.val[:0], c)
		tx.w.Put(tx.key, tx.val)
		tx.newChunks.list = append(tx.newChunks.list, newChunk{Chunk: *c})
	}
	for i := range st.Moves {
		if err := tx.moveChunk(&st.Moves[i]); err != nil {
			return err
		}
	}
	return nil
}

// moveChunk points a chunk to the segment in which a writer has stored it again. It returns fsapi.Conflict if the old
// location now wants copies that the new one does not: moving would take them from other files, and not moving could
// leave the writer relying on lost data (safe deduplication, D21).
func (tx *Tx) moveChunk(m *fsapi.ChunkMove) error {
	if m.To.Segment.IsJournal() { // done by moveToJournal
		return nil
	}
	from, err := wantedCopiesAt(tx.r, tx.vol, m.From)
	if err != nil {
		return err
	}
	to, err := wantedCopiesAt(tx.peek, tx.vol, m.To)
	if err != nil {
		return err
	}
	if !fsapi.Covers(to, from) {
		return fsapi.Errorf(fsapi.Conflict, "chunk %s wants other copies now; store it again", m.Chunk)
	}
	tx.observer.noteSurplus(to, from)
	_, err = relocateChunk(tx.w, tx.vol, m)
	return err
}

// Relocate atomically records new segments and points each chunk that is still at From to To, deleting any journal frame at From.
// It skips chunks that have moved meanwhile, and returns the number moved, or fsapi.Conflict as RecordStored does. The
// change is durable after Sync.
func (s *Store) Relocate(ctx context.Context, vol fsapi.VolumeID, segs []fsapi.Segment, moves []fsapi.ChunkMove) (int, error) {
	moved := 0
	err := s.updateSegments(ctx, func(w kv.Tx) ([]SegmentChange, error) {
		moved = 0
		if err := putNewSegments(w, s.drives, segs, isAdopting(ctx)); err != nil {
			return nil, err
		}
		for i := range moves {
			ok, err := relocateChunk(w, vol, &moves[i])
			if err != nil {
				return nil, err
			}
			if ok {
				moved++
			}
		}
		return newSegmentChanges(segs), nil
	})
	return moved, err
}

// relocateChunk points a chunk record to m.To if it is still at m.From.
func relocateChunk(w kv.Tx, vol fsapi.VolumeID, m *fsapi.ChunkMove) (bool, error) {
	key := chunkKey(make([]byte, 0, chunkKeyLen), tabChunk, vol, &m.Chunk)
	c, ok, err := getChunk(w, key)
	if err != nil || !ok || c.Loc != m.From {
		return false, err
	}
	c.Loc = m.To
	w.Put(key, appendChunk(nil, &c))
	releaseFrame(w, vol, m.From)
	w.Add(segmentKey(nil, tabLiveBytes, m.To.Segment), int64(m.To.Length))
	return true, nil
}

// releaseFrame subtracts a frame from its segment's live bytes, or deletes it from the journal.
func releaseFrame(w kv.Tx, vol fsapi.VolumeID, loc fsapi.Location) {
	if !loc.Segment.IsJournal() {
		w.Add(segmentKey(nil, tabLiveBytes, loc.Segment), -int64(loc.Length))
		return
	}
	w.Delete(journalKey(nil, vol, loc))
	w.Add(volKey(nil, tabJournalBytes, vol), -int64(loc.Length))
}

// sweepBatch bounds the chunks of one transaction of a sweep, so that it
// seldom conflicts with writers.
const sweepBatch = 256

// SweepChunks deletes up to max unreferenced chunk records and their journal frames. more reports whether candidates remain.
func (s *Store) SweepChunks(ctx context.Context, max int) (swept int, more bool, err error) {
	// Each batch continues where the last one ended: a scan from the start would pass over all
	// the keys that were just deleted.
	from := []byte{tabSweep}
	for from != nil && swept < max && err == nil {
		var n int
		n, from, err = s.sweepPage(ctx, from, min(max-swept, sweepBatch))
		swept += n
	}
	return swept, from != nil, err
}

// sweepPage examines up to limit candidates starting at from. next is nil if there are no more.
func (s *Store) sweepPage(ctx context.Context, from []byte, limit int) (swept int, next []byte, err error) {
	err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		keys, rest, err := listKeys(peekReader{w}, from, []byte{tabSweep + 1}, limit)
		swept, next = 0, rest
		if err != nil {
			return err
		}
		for _, k := range keys {
			gone, err := sweepChunk(w, k)
			if err != nil {
				return err
			}
			if gone {
				swept++
			}
		}
		return nil
	})
	return swept, next, err
}

// sweepChunk dequeues a candidate and deletes its chunk record if it has no references. It cannot race with a new
// reference: the sweep tracks the counter and the writer tracks the record, so whichever commits second retries.
func sweepChunk(w kv.Tx, candidate []byte) (gone bool, err error) {
	if len(candidate) != chunkKeyLen {
		return false, corrupt(candidate, "bad key")
	}
	vol := keyVolume(candidate)
	id := fsapi.ChunkID(candidate[volKeyLen:])
	refsKey := chunkKey(nil, tabRefs, vol, &id)
	refs, err := w.Counter(refsKey)
	if err != nil {
		return false, err
	}
	w.Delete(candidate)
	if refs != 0 {
		return false, nil
	}
	key := chunkKey(nil, tabChunk, vol, &id)
	c, ok, err := getChunk(w, key)
	if err != nil || !ok {
		return false, err
	}
	w.Delete(key)
	w.Delete(refsKey)
	releaseFrame(w, vol, c.Loc)
	return true, nil
}
