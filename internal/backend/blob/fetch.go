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

// fetchChunk fills out with a chunk's plaintext, which is always verified (promise D8). It tries the extent's location
// hint, then the location in the chunk's record: the segment may have been compacted, and GC's deletion delay protects
// only reads that have already begun.
func (s *Store) fetchChunk(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, out []byte) error {
	loc := ext.Loc
	if now, moved := successorOf(ctx, s, vol, ext.Chunk, loc); moved && s.fetchAt(ctx, vol, ext, now, out) == nil {
		return nil
	}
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
		case c.Loc == loc && !loc.Segment.IsJournal() && s.awaitDrives(ctx, loc.Segment): // wait only now: the chunk may have been stored again
			first = nil
			continue
		case c.Loc == loc && errors.Is(first, fsapi.NotExist) && !errors.Is(first, ErrNoKey):
			return unreadableError(loc, fsapi.Errorf(fsapi.Corrupt, "chunk %v: its record says segment %v, which is not there: run fsck: %w", ext.Chunk, loc.Segment, first))
		case c.Loc == loc:
			return unreadableError(loc, first)
		}
		loc = c.Loc
		moves++
	}
	return first
}

// successorOf returns where a chunk is now, if its location hint names a condemned segment. That stays readable until it
// is deleted, but reads should use, and count for, the copies that the policy keeps.
func successorOf(ctx context.Context, s *Store, vol fsapi.VolumeID, id fsapi.ChunkID, hint fsapi.Location) (now fsapi.Location, moved bool) {
	if at, err := s.lookupStoredSegment(ctx, hint.Segment); err != nil || !at.condemned {
		return hint, false
	}
	c, err := s.o.Index.Chunk(ctx, vol, id)
	if err != nil {
		return hint, false
	}
	return c.Loc, c.Loc != hint
}

// unreadableError returns the error for a chunk that no copy could supply. A missing drive becomes fsapi.IO: doors
// would report fsapi.NoDevice as ENXIO or as a bad request.
func unreadableError(loc fsapi.Location, err error) error {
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

// fetchAt reads and decodes the frame at loc.
func (s *Store) fetchAt(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, loc fsapi.Location, out []byte) error {
	w := expectedFrame{vol, loc.Segment, ext.Chunk, ext.ChunkLen}
	if loc.Segment.IsJournal() {
		data, err := s.o.Index.JournalFrame(ctx, vol, loc)
		if err != nil {
			return err
		}
		if err = s.decodeFrame(data, w, out); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in journal frame %v/%d", ext.Chunk, loc.Segment, loc.Offset))
		}
		return nil
	}
	err := s.fetchCopies(ctx, loc, w, out, true)
	if err != nil && ctx.Err() == nil {
		s.locations.invalidate(loc.Segment) // the cached locations may be stale
		err = s.fetchCopies(ctx, loc, w, out, false)
	}
	return err
}

// awaitDrives waits for a detached drive of a segment, and reports whether one was attached.
func (s *Store) awaitDrives(ctx context.Context, id fsapi.SegmentID) bool {
	if s.o.AwaitDrive == nil {
		return false
	}
	at, err := s.lookupSegment(ctx, id)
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
	return len(gone) > 0 && s.o.AwaitDrive(ctx, gone)
}

// fetchCopies tries a segment's sources in order, and reports the bad parts. If hedged, it waits for no slow drive.
func (s *Store) fetchCopies(ctx context.Context, loc fsapi.Location, w expectedFrame, out []byte, hedged bool) error {
	at, err := s.lookupSegment(ctx, loc.Segment)
	if err != nil {
		return err
	}
	var first error
	var bad []BadPart
	all := s.sources(loc.Segment, at, int(w.chunk[0]))
	if hedged {
		s.hedger.hedgeReads(ctx, all)
	}
	for _, src := range all {
		err := s.fetchFrom(ctx, src, loc, w, out)
		if ctx.Err() != nil {
			return err
		}
		bad = append(bad, src.faults()...)
		if err == nil {
			s.reportBadParts(bad, true)
			return nil
		}
		if first == nil {
			first = err
		}
	}
	if first == nil {
		return fsapi.Errorf(fsapi.Corrupt, "chunk %v: segment %v has no copies on record: run fsck", w.chunk, loc.Segment)
	}
	s.reportBadParts(bad, false)
	return first
}

// fetchFrom reads a frame from one source. The error names chunk, segment and
// drive.
func (s *Store) fetchFrom(ctx context.Context, src segmentSource, loc fsapi.Location, w expectedFrame, out []byte) error {
	if loc.Length >= minUncachedRead && s.isLocalReplica(src) {
		if handled, err := s.fetchZeroCopy(ctx, src, loc, w, out); handled {
			return err
		}
	}
	sealed := s.pool.Get(int(loc.Length))
	defer s.pool.Put(sealed)
	if src.cost().bucket {
		s.bucketBlocks.repay(len(sealed.B))
		s.bucketBlocks.readAround(ctx, loc.Segment, int64(loc.Offset), int64(loc.Offset)+int64(loc.Length))
		// A bad cached frame is read again: the drive may have been repaired since.
		if s.bucketBlocks.read(ctx, loc.Segment, int64(loc.Offset), sealed.B) && s.decodeFrame(sealed.B, w, out) == nil {
			s.bucketBlocks.repay((savedRequestFactor - 1) * len(sealed.B))
			return nil
		}
	}
	err := src.readAt(ctx, int64(loc.Offset), sealed.B)
	if err == nil {
		if err = s.decodeFrame(sealed.B, w, out); err == nil {
			return nil
		}
		src.markBad(err)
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
	return diagnose(ctx, d, err)
}

// diagnose tells a bad sector from a dead disk, for which it turns a media error into fsapi.NoDevice (D28). It reads a
// blob that does not exist. A response also keeps repeated reads of one bad sector from opening the drive's circuit breaker.
func diagnose(ctx context.Context, d drive.Drive, err error) error {
	if !fsapi.IsMediaError(err) {
		return err
	}
	if _, probe := d.ReadAt(drive.Uncached(ctx), "strake-probe", 0, make([]byte, 1)); fsapi.IsMediaError(probe) || errors.Is(probe, fsapi.NoDevice) {
		return fsapi.Errorf(fsapi.NoDevice, "%v, and the drive fails other reads too", err)
	}
	return err
}

const maxCachedLocations = 8192

// segmentLocation is the cached part of a segment's record. It is immutable, except for decrypts.
type segmentLocation struct {
	size       int64
	copies     []fsapi.Placement // hottest tier first
	condemned  bool
	fromLeader bool // set by CacheLocation: the local index does not have it

	decrypts atomic.Bool // see Store.canDecrypt
}

// locationCache caches where segments are stored, with random eviction. Safe for concurrent use.
type locationCache struct {
	mu sync.Mutex
	m  map[fsapi.SegmentID]*segmentLocation // guarded by mu
}

// invalidate removes an entry, unless it came from CacheLocation and so cannot be reloaded.
func (c *locationCache) invalidate(id fsapi.SegmentID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at := c.m[id]; at != nil && !at.fromLeader {
		delete(c.m, id)
	}
}

// InvalidateLocation invalidates the cached locations of a segment's copies. Call it after changing them.
func (s *Store) InvalidateLocation(id fsapi.SegmentID) { s.locations.invalidate(id) }

// lookupSegment returns a segment's location from the cache or the index.
func (s *Store) lookupSegment(ctx context.Context, id fsapi.SegmentID) (*segmentLocation, error) {
	p := &s.locations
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
	at = locationOf(&seg)
	p.put(id, at)
	return at, nil
}

func (c *locationCache) put(id fsapi.SegmentID, at *segmentLocation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.m) >= maxCachedLocations && c.m[id] == nil {
		for old := range c.m {
			delete(c.m, old)
			break
		}
	}
	c.m[id] = at
}

func locationOf(seg *fsapi.Segment) *segmentLocation {
	at := &segmentLocation{size: seg.Size, condemned: !seg.Condemned.IsZero(), copies: fsapi.CloneCopies(seg.Copies)}
	slices.SortStableFunc(at.copies, func(a, b fsapi.Placement) int {
		if c := cmp.Compare(fsapi.TierRank(a.Tier), fsapi.TierRank(b.Tier)); c != 0 {
			return c
		}
		return cmp.Compare(a.K, b.K)
	})
	return at
}
