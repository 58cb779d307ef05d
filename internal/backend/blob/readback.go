package blob

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// readBackBytes is how far a ReadBack reads ahead.
const readBackBytes = 4 << 20

// ExtentsFunc returns a file's extents in [off, end), in order. It may return only the first ones.
type ExtentsFunc func(ctx context.Context, off, end int64) []fsapi.Extent

// ReadBack reads one open file from the devices, past every cache (D35). It has a read-ahead of its own, of 4 MiB or one chunk,
// since each small read would otherwise cost a seek or a request. Safe for concurrent use.
type ReadBack struct {
	extents ExtentsFunc

	mu     sync.Mutex               // held during I/O
	chunks map[fsapi.ChunkID][]byte // nil for a chunk of the read-ahead that is still to be fetched; guarded by mu
}

// NewReadBack returns a ReadBack for the file that has these extents.
func NewReadBack(extents ExtentsFunc) *ReadBack { return &ReadBack{extents: extents} }

type readBackKey struct{}

// Context returns the context for the file's calls of ReadExtent. A nil ReadBack returns ctx.
func (b *ReadBack) Context(ctx context.Context) context.Context {
	if b == nil {
		return ctx
	}
	return context.WithValue(drive.Uncached(ctx), readBackKey{}, b)
}

// IsUncached reports whether ReadExtent bypasses the caches under ctx, which makes Prefetch useless.
func IsUncached(ctx context.Context) bool { return drive.IsUncached(ctx) }

// readUncached serves a read of ext that drive.Uncached has marked.
func (r *chunkRead) readUncached(ctx context.Context, ext *fsapi.Extent) (err error) {
	b, ok := ctx.Value(readBackKey{}).(*ReadBack)
	if !ok {
		return r.fetch(ctx)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, ok := b.chunks[ext.Chunk]; !ok {
		b.readAhead(ctx, r.s, r.vol, ext)
	}
	if len(b.chunks[ext.Chunk]) != int(ext.ChunkLen) {
		if b.chunks[ext.Chunk], err = r.s.ReadChunk(ctx, r.vol, r.chunk); err != nil {
			return err
		}
	}
	copy(r.p, b.chunks[ext.Chunk][r.off:])
	return nil
}

// readAhead replaces b.chunks with the chunks from the extent first on. REQUIRES b.mu.
func (b *ReadBack) readAhead(ctx context.Context, s *Store, vol fsapi.VolumeID, first *fsapi.Extent) {
	b.chunks = map[fsapi.ChunkID][]byte{}
	bySegment := map[fsapi.SegmentID][]fsapi.Chunk{}
	left := min(readBackBytes, s.o.requestBytes())
	for _, e := range b.extents(ctx, first.Off, first.Off+left) {
		if _, listed := b.chunks[e.Chunk]; listed || e.Kind != fsapi.ExtentData {
			continue
		}
		if left -= int64(e.ChunkLen); left < 0 {
			break
		}
		b.chunks[e.Chunk] = nil
		if seg, err := s.Locate(ctx, vol, &e); err == nil {
			bySegment[seg.ID] = append(bySegment[seg.ID], chunkOf(&e))
		}
	}
	for _, chunks := range bySegment {
		if len(chunks) > 1 {
			b.readTogether(ctx, s, vol, chunks)
		}
	}
}

// readTogether reads chunks of one segment in few requests. It leaves those that fail to ReadChunk, which tries every copy and
// reports the bad ones. REQUIRES b.mu.
func (b *ReadBack) readTogether(ctx context.Context, s *Store, vol fsapi.VolumeID, chunks []fsapi.Chunk) {
	src := s.preferredSource(ctx, vol, new(chunks[0]))
	if src == nil {
		return
	}
	slices.SortFunc(chunks, func(a, b fsapi.Chunk) int { return cmp.Compare(a.Loc.Offset, b.Loc.Offset) })
	frames := make([]frameRange, len(chunks))
	for n, c := range chunks {
		frames[n] = frameRange{n: n, off: int64(c.Loc.Offset), end: int64(c.Loc.Offset) + int64(c.Loc.Length)}
	}
	limits := coalesceLimits{gap: src.cost().gap, totalGap: readBackBytes / 4, size: s.o.requestBytes()}
	for _, request := range coalesce(frames, limits) {
		_, err := request.read(ctx, src, s.pool, func(f frameRange, sealed []byte) {
			r := chunkRead{s: s, vol: vol, chunk: chunks[f.n], p: make([]byte, chunks[f.n].Len)}
			if r.decodeFrame(sealed, r.chunk.Loc.Segment) == nil {
				b.chunks[r.chunk.ID] = r.p
			}
		})
		if err != nil {
			return
		}
	}
	s.reportBadParts(src.faults(), true) // shards that parity has stood in for
}
