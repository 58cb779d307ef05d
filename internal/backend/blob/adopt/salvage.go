package adopt

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Salvage rewrites the frames that files lack from a segment whose directory is lost in every copy. It finds them by their
// own headers. With newFiles, the unknown chunks are concatenated into one file in lost+found. summary is "" if nothing was
// rewritten. Damaged frames are no error: after nil, the segment has nothing more to give.
func (a *Adopter) Salvage(ctx context.Context, parts Parts, newFiles bool) (summary string, err error) {
	s := &salvager{a: a, id: parts.ID(), newFiles: newFiles, from: map[fsapi.ChunkID]fsapi.Location{}}
	defer s.abort()
	var failed error
	take := func(r *blob.SegmentReader) error {
		failed = errors.Join(failed, s.take(ctx, r))
		return nil
	}
	noteOutage := func(err error) {
		if mayRecover(err) {
			failed = errors.Join(failed, err)
		}
	}
	for _, p := range parts.Replicas() {
		noteOutage(a.o.Store.Salvage(ctx, p.On, s.id, take))
	}
	copies, unidentified := parts.copies(ctx, a.o.Store)
	noteOutage(unidentified)
	parts.widen(copies)
	for i := range copies {
		if c := &copies[i]; c.Sharded() && c.Readable() {
			noteOutage(a.o.Store.SalvageShards(ctx, s.id, c.size, &c.Placement, take))
		}
	}
	if s.batch == nil {
		return "", failed
	}
	name := "salvaged-" + s.id.String()
	if err := s.finish(ctx, name); err != nil {
		return "", err
	}
	summary = fmt.Sprintf("%d chunks of it were found by their own headers and rewritten", len(s.from))
	if len(s.fresh) > 0 {
		summary += fmt.Sprintf(", %d that nothing refers to in lost+found/%s", len(s.fresh), name)
	}
	return summary, failed
}

// salvager gathers the chunks of one segment.
type salvager struct {
	a        *Adopter
	id       fsapi.SegmentID
	newFiles bool
	vol      fsapi.VolumeID
	batch    *blob.Batch                      // nil: nothing was found yet
	from     map[fsapi.ChunkID]fsapi.Location // recorded location of each chunk found; zero: none
	fresh    []blob.DirEntry                  // the chunks without a record
	end      int64                            // size of the file that they form
}

// take adds the readable chunks of a copy that were not found before.
func (s *salvager) take(ctx context.Context, r *blob.SegmentReader) error {
	s.vol = r.Header().Volume
	for _, e := range r.Directory() {
		if _, ok := s.from[e.Chunk]; ok {
			continue
		}
		from, wanted, err := s.a.locate(ctx, e, s.id)
		if err != nil {
			return err
		}
		if !wanted || from.IsZero() && !s.newFiles {
			continue
		}
		data, err := r.ReadFrame(ctx, e)
		if errors.Is(err, fsapi.Corrupt) { // another copy may have it
			continue
		}
		if err != nil {
			return err
		}
		if err := s.add(ctx, e, from, data); err != nil {
			return err
		}
	}
	return nil
}

func (s *salvager) add(ctx context.Context, e blob.DirEntry, from fsapi.Location, data []byte) error {
	if s.batch == nil {
		if err := s.a.checkVolume(ctx, s.vol); err != nil {
			return err
		}
		p, err := s.a.o.Meta.VolumePolicy(ctx, s.vol)
		if err != nil {
			return err
		}
		s.batch = s.a.o.Store.NewRepack(ctx, s.vol, blob.ClassOf(p))
	}
	e.FileOff = s.end
	if err := s.batch.AddChunk(ctx, e.Chunk, 0, e.FileOff, data); err != nil {
		return err
	}
	s.from[e.Chunk] = from
	if from.IsZero() {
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
		if from := s.from[c.ID]; !from.IsZero() {
			moves = append(moves, fsapi.ChunkMove{Chunk: c.ID, From: from, To: c.Loc})
		}
	}
	if err := s.a.relocate(ctx, s.vol, st.Segments, moves); err != nil {
		return err
	}
	if len(s.fresh) == 0 {
		return nil
	}
	extents := make([]fsapi.Extent, len(s.fresh))
	for i, e := range s.fresh {
		extents[i] = extentOf(e, to[e.Chunk])
	}
	return s.a.addLostFile(ctx, s.vol, name, extents)
}

func (s *salvager) abort() {
	if s.batch != nil {
		s.batch.Abort()
	}
}
