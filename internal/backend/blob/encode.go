package blob

import (
	"bytes"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// processGroup hashes, deduplicates and compresses a group's chunks, assigns their locations once the previous group has its own,
// and seals them. Only the middle step is serialized, so frames are stored in the order in which they were added.
func (b *Batch) processGroup(r chunkGroup) {
	for _, it := range r.items {
		if b.firstError() == nil {
			if err := b.encodeChunk(it); err != nil {
				b.fail(err)
			}
		}
	}
	if r.prevPlaced != nil {
		<-r.prevPlaced
	}
	for _, it := range r.items {
		if b.firstError() != nil {
			break
		}
		if s := b.out.placeChunk(it); s != nil {
			b.out.unsealed = append(b.out.unsealed, sealJob{s, it})
		}
	}
	open := b.out.unsealed
	b.out.unsealed = nil
	close(r.placed)
	b.sealAll(open)
	for _, it := range r.items {
		b.releaseScratch(it)
	}
}

// sealJob is a chunk that has a slot and is not sealed yet.
type sealJob struct {
	s  *frameSlot
	it *pendingChunk
}

func (b *Batch) sealAll(list []sealJob) {
	for _, l := range list {
		b.store.cpu.run(func() { l.s.seal(l.it) })
	}
}

func (b *Batch) releaseScratch(it *pendingChunk) {
	b.store.pool.Put(it.scratch)
	it.scratch = nil
}

// encodeChunk hashes a chunk, and compresses it unless it is a duplicate.
func (b *Batch) encodeChunk(it *pendingChunk) error {
	compressed := b.takeEncoded(it)
	if !it.hashed {
		var id fsapi.ChunkID
		b.store.cpu.run(func() { id = b.hash.sum(it.data) })
		if it.verifyID && id != it.id {
			return fsapi.Errorf(fsapi.Corrupt, "chunk %v: its bytes have the id %v", it.id, id)
		}
		it.id = id
	}
	if b.dedupWithinBatch(it) || it.deduplicated {
		return nil
	}
	if b.size.Load() > int64(b.store.o.JournalMaxBytes) {
		if err := b.dedupAgainstIndex(it); err != nil || it.deduplicated {
			return err
		}
	}
	if !compressed {
		it.hurried = b.store.cpu.mustHurry(b.class.Copies[0].Tier, len(it.data))
		b.store.cpu.run(func() { b.compress(it, b.divide) })
	}
	return nil
}

// dedupWithinBatch reports whether another chunk of the batch has the same id. If not, this one will store it.
func (b *Batch) dedupWithinBatch(it *pendingChunk) bool {
	b.mu.Lock()
	if f := b.firstByID[it.id]; f != nil {
		it.duplicateOf = f
	} else {
		b.firstByID[it.id] = it
	}
	b.mu.Unlock()
	if it.duplicateOf != nil {
		b.countDup(it)
	}
	return it.duplicateOf != nil
}

// dedupAgainstIndex checks, once, whether a chunk is already stored, or whether its record must move to the new frame.
// It may wait for drives, so the caller must not hold a CPU token.
func (b *Batch) dedupAgainstIndex(it *pendingChunk) error {
	if it.skipLookup {
		return nil
	}
	it.skipLookup = true
	dup, found, err := b.dedup.Find(b.ctx, it.id)
	switch {
	case err != nil || !found:
		return err
	case int(dup.Len) != len(it.data):
		return fsapi.Errorf(fsapi.Corrupt, "chunk %v of volume %d: its record says %d bytes, its id was made of %d: run fsck", it.id, b.vol, dup.Len, len(it.data))
	case !dup.Reusable:
		it.oldLoc, it.oldCopies, it.oldIntact = dup.Loc, dup.Want, dup.Intact
	case it.storeDuplicate:
		it.reusedWant = dup.Want
	default:
		it.loc, it.deduplicated = dup.Loc, true
		b.countDup(it)
	}
	return nil
}

func (b *Batch) countDup(it *pendingChunk) {
	b.store.stats.bytesDup.Add(uint64(len(it.data)))
}

// compress sets a chunk's body, which is its data if compression saves too little.
func (b *Batch) compress(it *pendingChunk, divide bool) {
	probe := b.store.pool.Get(frame.ProbeBytes)
	comp := b.comp.For(probe.B, it.data)
	b.store.pool.Put(probe)
	if it.hurried {
		comp.Hurry()
	}
	var scratch []byte
	if n := comp.Bound(len(it.data)); n > 0 {
		it.scratch = b.store.pool.Get(n)
		scratch = it.scratch.B
	}
	it.body = comp.Compress(scratch, it.data, divide)
	if it.body.Codec == frame.CodecNone {
		b.releaseScratch(it)
	}
}

// detachBody copies a chunk's body out of its scratch buffer and frees that.
func (b *Batch) detachBody(it *pendingChunk) {
	if it.scratch != nil {
		it.body.Data = bytes.Clone(it.body.Data)
		b.releaseScratch(it)
	}
}

func (b *Batch) frameHeader(it *pendingChunk, seg fsapi.SegmentID, index uint32) frame.Header {
	return frame.Header{
		Volume: b.vol, Key: b.keyVersion, Index: index,
		Len: uint32(len(it.data)), Segment: seg, Chunk: it.id,
	}
}

// frameSize returns the length of a compressed chunk's frame in bytes.
func (b *Batch) frameSize(it *pendingChunk) int {
	return it.body.FrameSize(b.cipher)
}

// maxFrameSize returns the frame's length in bytes if the chunk does not compress.
func (b *Batch) maxFrameSize(it *pendingChunk) int64 {
	return int64(frame.SizeBound(len(it.data), b.cipher))
}

func (b *Batch) countSealed(n int) {
	b.store.stats.bytesSealed.Add(uint64(n))
}

// sealJournal seals a chunk as a frame that is stored in the metadata.
func (b *Batch) sealJournal(it *pendingChunk) ([]byte, error) {
	loc, err := b.store.journal.nextLocation(b.frameSize(it))
	if err != nil {
		return nil, err
	}
	k, err := b.store.keys.get(keyName{loc.Segment, b.vol, b.keyVersion, b.cipher})
	if err != nil {
		return nil, err
	}
	data := make([]byte, loc.Length)
	h := b.frameHeader(it, loc.Segment, loc.Offset)
	k.Seal(data, &h, loc.Offset, &it.body)
	it.loc = loc
	b.countSealed(len(data))
	return data, nil
}

// tryInline seals a chunk as an inline frame if that fits Options.InlineMaxBytes.
func (b *Batch) tryInline(it *pendingChunk) (bool, error) {
	it.id = b.hash.sum(it.data)
	b.compress(it, false) // it is always read whole
	defer b.releaseScratch(it)
	if b.frameSize(it) > b.store.o.InlineMaxBytes {
		it.body = frame.Body{}
		return false, nil
	}
	var err error
	if it.inline, err = b.sealJournal(it); err != nil {
		return false, err
	}
	it.body = frame.Body{}
	b.size.Add(int64(len(it.inline)))
	b.store.stats.bytesAdded.Add(uint64(len(it.data)))
	return true, nil
}
