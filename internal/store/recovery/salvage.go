package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// salvage rewrites the readable frames of a segment whose directory is lost in every copy, finding them by
// their own headers. Without the directory their files are unknown, so new chunks are concatenated into one
// file in lost+found. The segment remains damaged, so the outcome is returned as an error; nil: there were no
// copies to read.
func (a *adoption) salvage(ctx context.Context, id fsapi.SegmentID, parts *foundParts, copies []foundCopy) error {
	s := &salvager{a: a, from: map[fsapi.ChunkID]fsapi.Location{}}
	defer s.abort()
	var errs []error
	take := func(r *blob.SegmentReader) error { return s.take(ctx, r) }
	for _, d := range parts.replicas {
		errs = append(errs, a.store.Blob.Salvage(ctx, d, id, take))
	}
	for i := range copies {
		if c := &copies[i]; c.Sharded() && c.Readable() {
			errs = append(errs, a.store.Blob.SalvageShards(ctx, id, c.size, &c.Placement, take))
		}
	}
	if s.batch == nil {
		return errors.Join(errs...)
	}
	name := "salvaged-" + id.String()
	if err := s.finish(ctx, name); err != nil {
		return errors.Join(append(errs, err)...)
	}
	where := ""
	if len(s.fresh) > 0 {
		where = fmt.Sprintf(", %d that nothing refers to in lost+found/%s", len(s.fresh), name)
	}
	return errors.Join(append(errs, fsapi.Errorf(fsapi.Corrupt, "%d chunks of it were found by their own headers and rewritten%s", len(s.from), where))...)
}

// salvager gathers the chunks of one segment.
type salvager struct {
	a     *adoption
	vol   fsapi.VolumeID
	batch *blob.Batch                      // nil: nothing was found yet
	from  map[fsapi.ChunkID]fsapi.Location // recorded location of each chunk found; zero: none
	fresh []blob.DirEntry                  // the chunks without a record
	end   int64                            // size of the file that they form
}

// take adds the readable chunks of a copy that were not found before. It returns the first error of a frame.
func (s *salvager) take(ctx context.Context, r *blob.SegmentReader) (first error) {
	s.vol = r.Header().Volume
	for _, e := range r.Directory() {
		if _, ok := s.from[e.Chunk]; ok {
			continue
		}
		from, lost, err := s.a.lost(ctx, s.vol, e.Chunk)
		if err != nil {
			return err
		}
		if !lost {
			continue
		}
		data, err := r.ReadFrame(ctx, e)
		if err == nil {
			err = s.add(ctx, e, from, data)
		}
		first = cmp.Or(first, err)
	}
	return first
}

func (s *salvager) add(ctx context.Context, e blob.DirEntry, from fsapi.Location, data []byte) error {
	if s.batch == nil {
		p, err := s.a.store.Meta.VolumePolicy(ctx, s.vol)
		if err != nil {
			return err
		}
		s.batch = s.a.store.Blob.NewBatch(ctx, s.vol, blob.ClassOf(p))
	}
	e.FileOff = s.end
	if err := s.batch.AddChunk(ctx, e.Chunk, 0, e.FileOff, data); err != nil {
		return err
	}
	s.from[e.Chunk] = from
	if from == (fsapi.Location{}) {
		s.fresh = append(s.fresh, e)
		s.end += int64(e.Len)
	}
	return nil
}

// finish makes the gathered chunks durable, and records their new locations.
func (s *salvager) finish(ctx context.Context, name string) error {
	b := s.batch
	s.batch = nil
	st, err := b.Finish(ctx, blob.Segment)
	if err != nil {
		return err
	}
	to := map[fsapi.ChunkID]fsapi.Location{}
	var moves []fsapi.ChunkMove
	for _, c := range st.Chunks {
		to[c.ID] = c.Loc
		if from := s.from[c.ID]; from != (fsapi.Location{}) {
			moves = append(moves, fsapi.ChunkMove{Chunk: c.ID, From: from, To: c.Loc})
		}
	}
	if _, err := s.a.store.Meta.Relocate(ctx, s.vol, st.Segments, moves); err != nil {
		return err
	}
	for i := range st.Segments {
		s.a.made[st.Segments[i].ID] = true
	}
	if len(s.fresh) == 0 {
		return nil
	}
	return s.a.addToLostAndFound(ctx, s.vol, name, s.fresh, func(e blob.DirEntry) fsapi.Location { return to[e.Chunk] })
}

func (s *salvager) abort() {
	if s.batch != nil {
		s.batch.Abort()
	}
}
