package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxMoves is how often a chunk may move while it is being read.
const maxMoves = 8

// fetch fills out with a chunk's plaintext from where its extent's hint says,
// and from where its record says if that fails: the segment may have gone
// since (D4's delay covers only those who are reading already).
func (s *Store) fetch(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, out []byte) error {
	loc := ext.Loc
	var first error
	for moves := 0; moves < maxMoves; {
		err := s.fetchAt(ctx, vol, ext, loc, out)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if first == nil || errors.Is(first, fsapi.NotExist) {
			first = err
		}
		c, e := s.o.Index.Chunk(ctx, vol, ext.Chunk)
		switch {
		case e != nil && errors.Is(e, fsapi.NotExist) && !errors.Is(first, fsapi.NotExist):
			return first
		case e != nil:
			return fsapi.Wrap(fsapi.KindOf(e), e, "find chunk "+ext.Chunk.String())
		case c.Loc == loc && !loc.Segment.IsJournal() && s.await(ctx, loc.Segment): // only now: the chunk may have been stored again
			first = nil
			continue
		case c.Loc == loc && errors.Is(first, fsapi.NotExist) && !errors.Is(first, ErrNoKey):
			return unreadable(loc, fsapi.Errorf(fsapi.Corrupt, "chunk %v: its record says segment %v, which is not there: run fsck: %w", ext.Chunk, loc.Segment, first))
		case c.Loc == loc:
			return unreadable(loc, first)
		}
		loc = c.Loc
		moves++
	}
	return first
}

// unreadable is the error for a chunk that no copy could supply. A missing drive becomes
// fsapi.IO: doors would answer fsapi.NoDevice with ENXIO, or as a bad request.
func unreadable(loc fsapi.Location, err error) error {
	kind := fsapi.KindOf(err)
	switch {
	case loc.Segment.IsJournal() || errors.Is(err, ErrNoKey):
		return err
	case kind == fsapi.NoDevice:
		kind = fsapi.IO
	case kind != fsapi.IO && kind != fsapi.Corrupt:
		return err
	}
	return fsapi.Wrap(kind, err, "the data is lost unless a drive comes back: no copy can be read ('strake status' names missing drives, 'strake fsck --online' the affected files)")
}

// fetchAt reads a frame at one place.
func (s *Store) fetchAt(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, loc fsapi.Location, out []byte) error {
	w := want{vol, loc.Segment, ext.Chunk, ext.ChunkLen}
	if loc.Segment.IsJournal() {
		data, err := s.o.Index.JournalFrame(ctx, vol, loc)
		if err != nil {
			return err
		}
		if err = s.decode(data, w, out); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in journal frame %v/%d", ext.Chunk, loc.Segment, loc.Offset))
		}
		return nil
	}
	err := s.fetchCopies(ctx, loc, w, out)
	if err != nil && ctx.Err() == nil {
		s.places.drop(loc.Segment) // the copies may have moved since they were remembered
		err = s.fetchCopies(ctx, loc, w, out)
	}
	return err
}

// await reports whether a drive came that holds some of a segment and was away.
func (s *Store) await(ctx context.Context, id fsapi.SegmentID) bool {
	if s.o.Await == nil {
		return false
	}
	at, err := s.whereIs(ctx, id)
	if err != nil {
		return false
	}
	var gone []fsapi.DriveID
	for i := range at.copies {
		for _, on := range at.copies[i].Drives {
			if _, err := s.o.Drives.Drive(on); on != 0 && err != nil {
				gone = append(gone, on)
			}
		}
	}
	return len(gone) > 0 && s.o.Await(ctx, gone)
}

// fetchCopies tries the copies of a segment in turn, and reports what was bad.
func (s *Store) fetchCopies(ctx context.Context, loc fsapi.Location, w want, out []byte) error {
	at, err := s.whereIs(ctx, loc.Segment)
	if err != nil {
		return err
	}
	var first error
	var bad []BadReplica
	for _, src := range s.sources(loc.Segment, at, int(w.chunk[0])) {
		err := s.fetchFrom(ctx, src, loc, w, out)
		if ctx.Err() != nil {
			return err
		}
		bad = append(bad, src.faults()...)
		if err == nil {
			s.report(bad, true)
			return nil
		}
		if first == nil {
			first = err
		}
	}
	if first == nil {
		return fsapi.Errorf(fsapi.Corrupt, "chunk %v: segment %v has no copies on record: run fsck", w.chunk, loc.Segment)
	}
	s.report(bad, false)
	return first
}

// fetchFrom reads a frame from one source. The error names chunk, segment and
// drive.
func (s *Store) fetchFrom(ctx context.Context, src source, loc fsapi.Location, w want, out []byte) error {
	if loc.Length >= directMin && s.isNear(src) {
		if lent, err := s.fetchLent(ctx, src, loc, w, out); lent {
			return err
		}
	}
	sealed := s.pool.Get(int(loc.Length))
	defer s.pool.Put(sealed)
	if src.cost().bucket {
		s.kept.earn(len(sealed.B))
		// A kept frame that is bad is read again: the drive may have been repaired since.
		if s.kept.read(ctx, loc.Segment, int64(loc.Offset), sealed.B) && s.decode(sealed.B, w, out) == nil {
			return nil
		}
	}
	err := src.readAt(ctx, int64(loc.Offset), sealed.B)
	if err == nil {
		if err = s.decode(sealed.B, w, out); err == nil {
			return nil
		}
		src.fail(err)
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in %v", w.chunk, src))
}

// readFull fills p; a blob that ends too early is fsapi.Corrupt.
func readFull(ctx context.Context, d drive.Drive, name string, off int64, p []byte) error {
	n, err := d.ReadAt(ctx, name, off, p)
	if n == len(p) {
		return nil
	}
	if err == nil || errors.Is(err, io.EOF) {
		return fsapi.Errorf(fsapi.Corrupt, "%s ends after %d of %d bytes at %d: cut short", name, n, len(p), off)
	}
	return err
}

// maxPlaces bounds the segments whose copies are remembered.
const maxPlaces = 8192

// where is what is remembered of a segment. Only decrypts is changed.
type where struct {
	size   int64
	want   []fsapi.CopySpec
	copies []fsapi.CopyPlace // the nearest first
	told   bool              // by Learn: the index does not have it

	decrypts atomic.Bool // see Store.decrypts
}

// places remembers where segments are. Safe for concurrent use.
type places struct {
	mu sync.Mutex
	m  map[fsapi.SegmentID]*where // guarded by mu
}

// drop forgets a segment, unless only the next Learn can say more.
func (p *places) drop(id fsapi.SegmentID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if at := p.m[id]; at != nil && !at.told {
		delete(p.m, id)
	}
}

// Forget makes the next read ask the index where a segment's copies are: call
// it when they have changed.
func (s *Store) Forget(id fsapi.SegmentID) { s.places.drop(id) }

// whereIs says where the copies of a segment are.
func (s *Store) whereIs(ctx context.Context, id fsapi.SegmentID) (*where, error) {
	p := &s.places
	p.mu.Lock()
	at := p.m[id]
	p.mu.Unlock()
	if at != nil {
		return at, nil
	}
	seg, err := s.o.Index.Segment(ctx, id)
	if err != nil {
		return nil, err
	}
	at = whereOf(&seg)
	p.put(id, at)
	return at, nil
}

// put remembers a segment.
func (p *places) put(id fsapi.SegmentID, at *where) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.m) >= maxPlaces && p.m[id] == nil {
		for old := range p.m {
			delete(p.m, old)
			break
		}
	}
	p.m[id] = at
}

func whereOf(seg *fsapi.Segment) *where {
	at := &where{size: seg.Size, want: seg.Want, copies: fsapi.CloneCopies(seg.Copies)}
	slices.SortStableFunc(at.copies, func(a, b fsapi.CopyPlace) int {
		if c := cmp.Compare(fsapi.TierRank(a.Tier), fsapi.TierRank(b.Tier)); c != 0 {
			return c
		}
		return cmp.Compare(a.K, b.K)
	})
	return at
}
