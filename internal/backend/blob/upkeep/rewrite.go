package upkeep

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// rewriter buffers chunks of one volume and class, writes them to new segments and relocates their records. A record
// changes only after the new segment is durable and as redundant as the old one.
type rewriter struct {
	copies       *copyManager
	vol          fsapi.VolumeID
	class        blob.Class
	batch        *blob.Batch
	bytes        int64 // plaintext in batch
	maxBytes     int64 // flush threshold
	oldLocations map[fsapi.ChunkID]fsapi.Location
	moved        int

	// ackRemote keeps segments of journal frames from waiting for a merge.
	ackRemote bool
	// inheritWant adds the sources' Want, as of the commit, to the new segments.
	inheritWant bool
	// missed is set if a chunk was not relocated because it was moved or deleted concurrently.
	missed bool
}

func (m *copyManager) newRewriter(vol fsapi.VolumeID, class blob.Class) *rewriter {
	return &rewriter{copies: m, vol: vol, class: class, maxBytes: m.o.BatchBytes}
}

// oneSegment lowers a flush threshold of about one segment, so that headers and the last chunk do not spill into a second,
// tiny segment.
func oneSegment(o *Options, batch int64) int64 {
	if full := o.Store.Options().SegmentBytes; batch <= full {
		return min(batch, full*15/16)
	}
	return batch
}

// add buffers a chunk that is currently stored at from. It takes ownership of data.
func (r *rewriter) add(ctx context.Context, id fsapi.ChunkID, from fsapi.Location, ino fsapi.Ino, off int64, data []byte) error {
	if r.batch == nil {
		r.batch = r.copies.o.Store.NewRepack(ctx, r.vol, r.class)
		r.oldLocations = make(map[fsapi.ChunkID]fsapi.Location)
	}
	if _, ok := r.oldLocations[id]; ok {
		return nil
	}
	r.oldLocations[id] = from
	if err := r.batch.AddChunk(ctx, id, ino, off, data); err != nil {
		r.copies.rewrites.noteWrite(ctx, r, err)
		r.abort()
		return err
	}
	r.bytes += int64(len(data))
	r.copies.counters.bytesMoved.Add(uint64(len(data)))
	if r.bytes >= r.maxBytes {
		return r.flush(ctx)
	}
	return nil
}

// flush writes the buffered chunks and relocates them. If their redundancy cannot be matched now, or a drive has left
// meanwhile, it leaves them in place and returns a postponedError.
func (r *rewriter) flush(ctx context.Context) (err error) {
	if r.batch == nil {
		return nil
	}
	defer func() { r.copies.rewrites.noteWrite(ctx, r, err) }()
	b := r.batch
	r.batch, r.bytes = nil, 0
	mayWait := r.isFrequentPack()
	if mayWait {
		b.AllowStaging()
	}
	st, err := b.Finish(ctx, blob.Segment)
	if err != nil {
		return err
	}
	for i := range st.Segments {
		if s := &st.Segments[i]; !mayWait && r.copies.o.UploadAge > 0 && awaitsUpload(r.copies.o.Drives, s) {
			r.copies.gathering.release(r.copies.o.Clock.Now(), s.ID) // its data has waited before
		}
	}
	moves := make([]fsapi.ChunkMove, 0, len(st.Chunks))
	sources := map[fsapi.SegmentID][]fsapi.SegmentID{}
	for _, c := range st.Chunks {
		from := r.oldLocations[c.ID]
		moves = append(moves, fsapi.ChunkMove{Chunk: c.ID, From: from, To: c.Loc})
		if to := c.Loc.Segment; !slices.Contains(sources[to], from.Segment) {
			sources[to] = append(sources[to], from.Segment)
		}
	}
	n := 0
	called, err := r.commitWhenRedundant(ctx, st.Segments, sources, func() (err error) {
		n, err = r.copies.o.Meta.Relocate(ctx, r.vol, st.Segments, moves)
		return err
	})
	if !called {
		r.copies.discardSegments(ctx, st.Segments)
		return err
	}
	if errors.Is(err, meta.ErrDriveLeft) {
		r.copies.discardSegments(ctx, st.Segments)
		return postponedError{err}
	}
	r.moved, r.missed = r.moved+n, r.missed || n < len(moves)
	if err == nil {
		for to, from := range sources {
			r.copies.o.Tiering.Heat.Inherit(to, from)
		}
	}
	return err
}

// isFrequentPack reports whether the buffered chunks come from a journal that fills so fast that its segments may wait for
// a merge, as those of writers do.
func (r *rewriter) isFrequentPack() bool {
	for _, from := range r.oldLocations {
		if r.ackRemote || !from.Segment.IsJournal() {
			return false
		}
	}
	return r.copies.gathering.notePack(gatherKey{r.vol, policy.Copies(r.class.Copies).String()}, r.copies.o.Clock.Now())
}

// abort discards the buffered chunks.
func (r *rewriter) abort() {
	if r.batch != nil {
		r.batch.Abort()
		r.batch, r.bytes = nil, 0
	}
}

// classOf returns a volume's storage class, or the default if the volume was deleted.
func (ss *sharedState) classOf(ctx context.Context, vol fsapi.VolumeID) (blob.Class, error) {
	p, err := ss.o.Meta.VolumePolicy(ctx, vol)
	return blob.ClassOf(p), err
}

// SkippedItem is a segment or blob that was kept because it could not be proven dead or could not be read.
type SkippedItem struct {
	Segment fsapi.SegmentID // zero if the blob is not part of a segment
	Drive   fsapi.DriveID   // zero if no single drive is concerned
	Name    string          // of the blob, if a single one is concerned
	Err     error

	whileLive bool // it no longer matters once the segment's files are restored or deleted
}

// String names the item and the reason for keeping it.
func (i SkippedItem) String() string {
	what := i.Name
	if !i.Segment.IsZero() {
		what = "segment " + i.Segment.String()
	}
	if i.Drive != 0 {
		what += fmt.Sprintf(" on drive %v", i.Drive)
	}
	return what + ": " + i.Err.Error()
}

func (ss *sharedState) reportSkipped(list *[]SkippedItem, d SkippedItem) {
	ss.counters.skipped.Add(1)
	x := skippedEntry{text: d.String(), lastSeen: ss.o.Clock.Now()}
	x.whileLive = d.whileLive
	if ss.skipped.add(skippedKey{d.Segment, d.Drive, d.Name}, x) {
		ss.o.Log.Warn("kept because it may still be needed", "what", x.text)
	}
	*list = append(*list, d)
}
