package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// minUncachedRead is the size in bytes from which a read may be decoded directly into the reader's buffer, bypassing
// the cache. Such readers usually stream or have their own cache.
const minUncachedRead = 64 << 10

type largeReadKey struct{}

// ForReadOf returns the context for the calls of ReadExtent that together fill n bytes. The short ends of a large read
// then bypass the cache, as the rest of it does.
func ForReadOf(ctx context.Context, n int) context.Context {
	if n < minUncachedRead {
		return ctx
	}
	return context.WithValue(ctx, largeReadKey{}, true)
}

// ReadOnce returns the context for the calls of ReadExtent of a reader that keeps the bytes in the kernel's page cache, and has
// enough reads in flight to keep a disk busy. They bypass that cache on local disks: see drive.ReadOnce.
func ReadOnce(ctx context.Context) context.Context { return drive.ReadOnce(ctx) }

// IsReadOnce reports whether ctx came from ReadOnce.
func IsReadOnce(ctx context.Context) bool { return drive.IsReadOnce(ctx) }

func isLargeRead(ctx context.Context) bool { return ctx.Value(largeReadKey{}) != nil }

// ReadExtent fills p from offset off of a data or inline extent; the range must lie within [0, ext.Len). It returns
// only verified bytes (verified reads, D8). It skips a bad replica and repairs it in the background. If the frame has
// left ext.Loc, it follows the chunk's record. Under drive.Uncached it neither uses nor fills a cache.
//
// It returns fsapi.NotExist if the chunk is gone, which means that the extent has been replaced, and fsapi.Closed after
// Close. fsapi.Corrupt names chunk, segment and drive; fsapi.IO and fsapi.TimedOut come from drives.
func (s *Store) ReadExtent(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, off int64, p []byte) error {
	if off < 0 || int64(len(p)) > ext.Len-off || int64(ext.ChunkOff)+ext.Len > int64(ext.ChunkLen) {
		return fsapi.Errorf(fsapi.Invalid, "read %d bytes at %d of an extent of %d (chunk %v of %d)", len(p), off, ext.Len, ext.Chunk, ext.ChunkLen)
	}
	if len(p) == 0 {
		return nil
	}
	if s.ctx.Err() != nil {
		return closedError("read chunk " + ext.Chunk.String())
	}
	r := chunkRead{s: s, vol: vol, chunk: chunkOf(ext), off: int(ext.ChunkOff) + int(off), p: p}
	var err error
	switch {
	case ext.Kind == fsapi.ExtentInline:
		err = r.decodeInline(ext.Inline)
	case ext.Kind == fsapi.ExtentData && drive.IsUncached(ctx):
		err = r.readUncached(ctx, ext)
	case ext.Kind == fsapi.ExtentData:
		err = r.readThroughCache(ctx)
	default:
		err = fsapi.Errorf(fsapi.Invalid, "an extent of kind %d has no bytes", ext.Kind)
	}
	if err == nil {
		s.stats.bytesServed.Add(uint64(len(p)))
		s.RecordAccess(ctx, vol, ext)
	}
	return err
}

// chunkRead reads one range of a chunk. Every read of file data is one: a client's, a prefetch's and a job's.
type chunkRead struct {
	s     *Store
	vol   fsapi.VolumeID
	chunk fsapi.Chunk // its Loc is a hint
	off   int         // in the chunk
	p     []byte      // receives the plaintext; not empty
	// cachePages says to cache the blocks that are decoded.
	cachePages bool
}

func chunkOf(e *fsapi.Extent) fsapi.Chunk {
	return fsapi.Chunk{ID: e.Chunk, Len: e.ChunkLen, Loc: e.Loc}
}

func (r *chunkRead) isWhole() bool { return len(r.p) == int(r.chunk.Len) }

func (r *chunkRead) readThroughCache(ctx context.Context) error {
	s, k := r.s, cache.Key{Volume: r.vol, Chunk: r.chunk.ID}
	if c := s.cache.Get(k); c != nil {
		s.stats.cacheHits.Add(1)
		return r.copyAndRelease(c)
	}
	inRun := s.runs.record(&r.chunk.ID, r.off, len(r.p))
	if r.copyFromPages() {
		s.stats.cacheHits.Add(1)
		return nil
	}
	s.stats.cacheMisses.Add(1)
	large := len(r.p) >= minUncachedRead || !r.isWhole() && isLargeRead(ctx)
	if s.needsLoad(k) && r.fetchesOwnRange(ctx, large, inRun) {
		if !large {
			return r.loadPages(ctx)
		}
		return r.fetch(ctx)
	}
	if r.isWhole() && !s.cache.Admits(k) && r.isCheap(ctx) && s.needsLoad(k) {
		return r.fetch(ctx)
	}
	c, err := s.loadChunk(ctx, k, r.chunk)
	if err != nil {
		return err
	}
	return r.copyAndRelease(c)
}

// fetchesOwnRange decides between fetching only what the read needs, and loading the whole chunk into the cache.
func (r *chunkRead) fetchesOwnRange(ctx context.Context, large, inRun bool) bool {
	switch {
	case r.isWhole():
		return large
	case r.chunk.Len <= frame.MaxBlock, inRun && !large:
		return false
	}
	src := r.s.preferredSource(ctx, r.vol, &r.chunk)
	plainBlocks := frame.HasPlainBlocks(r.chunk.Len, r.chunk.Loc.Length)
	switch {
	case src == nil || src.cost().bucket: // the request costs more than its bytes
		return false
	case large: // the next read will want the rest, which is cheap only from the kernel's page cache
		return plainBlocks && r.s.isLocalReplica(src)
	}
	compressed := r.chunk.Loc.Length < r.chunk.Len
	return plainBlocks || compressed && r.chunk.Loc.Length > frame.MaxBlock
}

// preferredSource returns the source that a read would try first, or nil. It corrects the chunk's Loc, unless that
// names a segment which still exists: fetch falls back to the old frame if the new one is unreadable.
func (s *Store) preferredSource(ctx context.Context, vol fsapi.VolumeID, c *fsapi.Chunk) segmentSource {
	e := wholeChunk(c)
	seg, err := s.Locate(ctx, vol, e)
	if err != nil {
		return nil
	}
	if e.Loc != c.Loc && s.locations.get(c.Loc.Segment) == nil { // Locate has just cached it, if it exists
		c.Loc = e.Loc
	}
	if all := sourcesOf(s, &segmentLocation{size: seg.Size, copies: seg.Copies}, chunkOf(e)); len(all) > 0 {
		return all[0]
	}
	return nil
}

// isLocalReplica reports whether a source is a replica in a directory of this machine.
func (s *Store) isLocalReplica(src segmentSource) bool {
	r, ok := src.(*replicaSource)
	return ok && r.d != nil && r.d.Info().Kind == "dir" && !s.onOtherNode(r.d)
}

func (s *Store) onOtherNode(d drive.Drive) bool {
	node := d.Info().Node
	return node != "" && node != s.o.Node
}

func (r *chunkRead) copyAndRelease(c *cache.Chunk) error {
	defer c.Release()
	if len(c.Bytes()) != int(r.chunk.Len) {
		return fsapi.Errorf(fsapi.Corrupt, "chunk %v has %d bytes, its extent says %d", r.chunk.ID, len(c.Bytes()), r.chunk.Len)
	}
	r.s.cache.Served(c, copy(r.p, c.Bytes()[r.off:]))
	return nil
}

// ReadChunk returns a chunk's plaintext from the device, past every cache. The caller owns the result.
// Errors are those of ReadExtent.
func (s *Store) ReadChunk(ctx context.Context, vol fsapi.VolumeID, c fsapi.Chunk) ([]byte, error) {
	if err := checkLen(vol, &c); err != nil {
		return nil, err
	}
	r := chunkRead{s: s, vol: vol, chunk: c, p: make([]byte, c.Len)}
	if err := r.fetch(drive.Uncached(ctx)); err != nil {
		return nil, err
	}
	return r.p, nil
}

// checkLen returns fsapi.Corrupt if a chunk's recorded length is impossible.
func checkLen(vol fsapi.VolumeID, c *fsapi.Chunk) error {
	if c.Len == 0 || c.Len > MaxChunk {
		return fsapi.Errorf(fsapi.Corrupt, "chunk %v of volume %d: its record says %d bytes", c.ID, vol, c.Len)
	}
	return nil
}

// wholeChunk returns an extent that covers a chunk.
func wholeChunk(c *fsapi.Chunk) *fsapi.Extent {
	return &fsapi.Extent{Kind: fsapi.ExtentData, Chunk: c.ID, ChunkLen: c.Len, Len: int64(c.Len), Loc: c.Loc}
}

// OpenFrame returns the plaintext of a journal or inline frame without modifying sealed. seg is the expected segment,
// or zero for an inline frame. The caller owns the result. It returns fsapi.Corrupt if verification fails.
func (s *Store) OpenFrame(vol fsapi.VolumeID, id fsapi.ChunkID, seg fsapi.SegmentID, sealed []byte) ([]byte, error) {
	h, err := frame.Parse(sealed)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "frame of chunk "+id.String())
	}
	if seg.IsZero() {
		seg = h.Segment
	}
	r := chunkRead{s: s, vol: vol, chunk: fsapi.Chunk{ID: id, Len: h.Len}, p: make([]byte, h.Len)}
	if err := r.decodeCopy(sealed, seg); err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "frame of chunk "+id.String()+" in segment "+seg.String())
	}
	return r.p, nil
}
