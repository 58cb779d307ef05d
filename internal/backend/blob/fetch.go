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

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxMoves is how often a chunk may move while it is being read.
const maxMoves = 8

// fetchPooled returns a whole chunk in a buffer of the pool, bypassing the cache.
func (s *Store) fetchPooled(ctx context.Context, vol fsapi.VolumeID, c fsapi.Chunk) (*slab.Buf, error) {
	if err := checkLen(vol, &c); err != nil {
		return nil, err
	}
	plain := s.pool.Get(int(c.Len))
	r := chunkRead{s: s, vol: vol, chunk: c, p: plain.B}
	if err := r.fetch(ctx); err != nil {
		s.pool.Put(plain)
		return nil, err
	}
	return plain, nil
}

// fetch serves the read from a drive or the journal, with verified bytes only (promise D8). It tries the location
// hint, then the location in the chunk's record: the segment may have been compacted, and GC's deletion delay protects
// only reads that have already begun.
func (r *chunkRead) fetch(ctx context.Context) error {
	s, vol, loc := r.s, r.vol, r.chunk.Loc
	if now, moved := successorOf(ctx, s, vol, r.chunk.ID, loc); moved && r.fetchAt(ctx, now) == nil {
		return nil
	}
	var first error
	for moves := 0; moves < maxMoves; {
		err := r.fetchAt(ctx, loc)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if first == nil || errors.Is(first, fsapi.NotExist) || errors.Is(err, fsapi.CodeOutage) {
			first = err
		}
		c, e := s.o.Index.Chunk(ctx, vol, r.chunk.ID)
		switch {
		case e != nil && errors.Is(e, fsapi.NotExist) && !errors.Is(first, fsapi.NotExist):
			return first
		case e != nil:
			return fsapi.Wrap(fsapi.KindOf(e), e, "find chunk "+r.chunk.ID.String())
		case c.Loc == loc && !loc.Segment.IsJournal() && s.awaitDrives(ctx, loc.Segment): // wait only now: the chunk may have been stored again
			first = nil
			continue
		case c.Loc == loc && fsapi.FailureOf(first) == fsapi.FailureAbsent:
			return unreadableError(loc, fsapi.Errorf(fsapi.Corrupt, "chunk %v: its record says segment %v, which is not there: run fsck: %w", r.chunk.ID, loc.Segment, first))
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

// unreadableError adds advice to the error of a chunk whose copies are all damaged.
func unreadableError(loc fsapi.Location, err error) error {
	if loc.Segment.IsJournal() || !fsapi.IsDamage(err) {
		return err
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, "the data is lost unless a drive comes back: no copy can be read ('strake status' names missing drives, 'strake fsck --online' the affected files)")
}

// readError returns the error of a read that all sources have failed. The most hopeful failure decides (D28). The kind of
// an inaccessible drive becomes fsapi.IO: doors would report it as ENXIO, or as the user's lack of permission.
func readError(errs []error, mayReturn bool) error {
	err := errs[0]
	for _, e := range errs {
		if errors.Is(e, ErrNoKey) { // no other copy would help
			return e
		}
		if fsapi.IsDamage(err) && !fsapi.IsDamage(e) || fsapi.FailureOf(e) == fsapi.FailureUnavailable {
			err = e
		}
	}
	switch f := fsapi.FailureOf(err); {
	case f == fsapi.FailureUnavailable && !mayReturn:
		return fsapi.Codef(fsapi.IO, fsapi.CodeRefused, "the data is on a drive that has failed or is out of use ('strake status' names it, 'strake fsck --online' the affected files): %w", err)
	case f == fsapi.FailureUnavailable:
		return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "the data is on a drive that is unavailable now ('strake status' names it): %w", err)
	case f == fsapi.FailureRefused && fsapi.KindOf(err) != fsapi.Archived:
		return fsapi.Codef(fsapi.IO, fsapi.CodeRefused, "the data is on a drive that refuses to read it: %w", err)
	}
	return err
}

// fetchAt reads and decodes the frame at loc.
func (r *chunkRead) fetchAt(ctx context.Context, loc fsapi.Location) error {
	if loc.Segment.IsJournal() {
		data, err := r.s.o.Index.JournalFrame(ctx, r.vol, loc)
		if err != nil {
			return err
		}
		if err = r.decodeFrame(data, loc.Segment); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in journal frame %v/%d", r.chunk.ID, loc.Segment, loc.Offset))
		}
		return nil
	}
	err := r.fetchCopies(ctx, loc, true)
	if err != nil && ctx.Err() == nil {
		r.s.locations.invalidate(loc.Segment) // the cached locations may be stale
		err = r.fetchCopies(ctx, loc, false)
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
func (r *chunkRead) fetchCopies(ctx context.Context, loc fsapi.Location, hedged bool) error {
	s := r.s
	at, err := s.lookupSegment(ctx, loc.Segment)
	if err != nil {
		return err
	}
	var errs []error
	var bad []BadPart
	all := sourcesOf(s, at, fsapi.Chunk{ID: r.chunk.ID, Len: r.chunk.Len, Loc: loc})
	if hedged {
		s.hedger.hedgeReads(ctx, all)
	}
	for _, src := range all {
		err := r.fetchFrom(ctx, src, loc)
		if ctx.Err() != nil {
			return err
		}
		bad = append(bad, src.faults()...)
		if err == nil {
			s.reportBadParts(bad, true)
			return nil
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return fsapi.Errorf(fsapi.Corrupt, "chunk %v: segment %v has no copies on record: run fsck", r.chunk.ID, loc.Segment)
	}
	s.reportBadParts(bad, false)
	return readError(errs, slices.ContainsFunc(bad, func(b BadPart) bool {
		dead := fsapi.CodeOf(b.Err) == fsapi.CodeMediaError
		return fsapi.FailureOf(b.Err) == fsapi.FailureUnavailable && !dead && (s.o.MayReturn == nil || s.o.MayReturn(b.Drive))
	}))
}

// fetchFrom serves the read from one source. The error names chunk, segment and drive.
func (r *chunkRead) fetchFrom(ctx context.Context, src segmentSource, loc fsapi.Location) (err error) {
	bucket := src.cost().bucket
	switch shards, sharded := src.(*shardSource); {
	case bucket && !drive.IsUncached(ctx) && r.fromBucketBlock(ctx, loc):
	case bucket || r.isWhole():
		err = withBytes(ctx, src, r.s.pool, int64(loc.Offset), int(loc.Length), func(sealed []byte) error {
			return r.decodeFrame(sealed, loc.Segment)
		})
	case sharded && r.fetchBlocks(ctx, uncheckedShards{shards}, loc) == nil:
	default:
		err = r.fetchBlocks(ctx, src, loc)
	}
	if err == nil {
		return nil
	}
	if ctx.Err() == nil {
		src.markBad(err)
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("chunk %v in %v", r.chunk.ID, src))
}

// fromBucketBlock tries to serve the read from the bucketBlockCache. A bad frame there is no error: the drive may have
// been repaired since.
func (r *chunkRead) fromBucketBlock(ctx context.Context, loc fsapi.Location) bool {
	blocks, sealed := &r.s.bucketBlocks, r.s.pool.Get(int(loc.Length))
	defer r.s.pool.Put(sealed)
	blocks.repay(len(sealed.B))
	blocks.readAround(ctx, loc.Segment, int64(loc.Offset), int64(loc.Offset)+int64(loc.Length))
	if !blocks.read(ctx, loc.Segment, int64(loc.Offset), sealed.B) || r.decodeFrame(sealed.B, loc.Segment) != nil {
		return false
	}
	blocks.repay((savedRequestFactor - 1) * len(sealed.B))
	return true
}

// withBytes calls fn with n unverified bytes of src from off, which it may modify but not retain. A large range stays in
// the drive's own buffer, unless that is a bucket, which retries only plain reads. So does one for drive.ReadOnce,
// which needs that buffer's alignment.
func withBytes(ctx context.Context, src segmentSource, pool *slab.Pool, off int64, n int, fn func([]byte) error) error {
	if n < minUncachedRead && !drive.IsReadOnce(ctx) || src.cost().bucket {
		buf := pool.Get(n)
		defer pool.Put(buf)
		if err := src.readAt(ctx, off, buf.B); err != nil {
			return err
		}
		return fn(buf.B)
	}
	in, err := openStream(ctx, src, pool, off, int64(n))
	if err != nil {
		return err
	}
	defer in.Close()
	p, err := nextFull(in, n)
	if err != nil {
		return err
	}
	return fn(p)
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
	if _, probe := d.ReadAt(drive.Uncached(ctx), "strake-probe", 0, make([]byte, 1)); fsapi.IsMediaError(probe) || fsapi.IsInaccessible(probe) {
		return fsapi.Codef(fsapi.NoDevice, fsapi.CodeMediaError, "%v, and the drive fails other reads too", err)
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
	at := s.locations.get(id)
	if at != nil {
		return at, nil
	}
	seg, err := s.o.Index.Segment(ctx, id)
	if err != nil {
		return nil, err
	}
	at = locationOf(&seg)
	s.locations.put(id, at)
	return at, nil
}

// get returns a cached entry, or nil.
func (c *locationCache) get(id fsapi.SegmentID) *segmentLocation {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m[id]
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
