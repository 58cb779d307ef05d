package blob

import (
	"cmp"
	"context"
	"math"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// maxHelpers bounds the extra goroutines of all multiReads together.
	maxHelpers = 64
	// gapSlack is by how many bytes the gaps of a multiRead may exceed its frames.
	gapSlack = 256 << 10
	// readChunksParallelism is how many requests ReadChunks has in flight.
	readChunksParallelism = 4
	// directRequest bounds a request that bypasses the page cache, in bytes. Nothing reads ahead of it, and its first frame
	// waits for its last, so several short requests are faster than a long one.
	directRequest = 1<<20 - 2*drive.ReadOnceAlign // it is widened to whole pages
	// A scan of at least minScatteredSegments reads scanRangeFactor times as much as it needs now, up to maxScanRange bytes.
	minScatteredSegments, scanRangeFactor, maxScanRange = 16, 16, 2 << 20
)

// ChunkFunc receives the plaintext of the i-th chunk, which it then owns, or the error that ReadChunk would return. It
// may block. Returning an error stops the read.
type ChunkFunc func(i int, data []byte, err error) error

// ReadChunks calls fn for each chunk in order, and returns the error of fn or ctx. Neighbours in a segment share a
// request. A Loc may be stale.
func (s *Store) ReadChunks(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, fn ChunkFunc) error {
	return s.readInWindows(ctx, vol, chunks, false, fn)
}

// ScanChunks is ReadChunks for a single pass through a segment, by ascending offset. To save
// requests it may read all of the segment, however few of its chunks are wanted.
func (s *Store) ScanChunks(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, fn ChunkFunc) error {
	return s.readInWindows(ctx, vol, chunks, true, fn)
}

// readInWindows holds one window of chunks in memory at a time. No request is in flight while fn runs, so fn may write
// to the same drive.
func (s *Store) readInWindows(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, sequential bool, fn ChunkFunc) error {
	type result struct {
		data []byte
		err  error
	}
	for first := 0; first < len(chunks); {
		if err := ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "read chunk "+chunks[first].ID.String())
		}
		window := slices.Clone(nextWindow(chunks[first:], s.o.requestBytes()))
		results := make([]result, len(window))
		m := multiRead{s: s, vol: vol, chunks: window, sequential: sequential, done: func(n int, plain *slab.Buf, err error) {
			if results[n].err = err; err == nil {
				results[n].data = plain.B
			}
		}}
		m.run(ctx, readChunksParallelism)
		for n, r := range results {
			if err := fn(first+n, r.data, r.err); err != nil {
				return err
			}
		}
		first += len(window)
	}
	return nil
}

// nextWindow returns the leading chunks, at least one, whose plaintext fits in maxBytes.
func nextWindow(chunks []fsapi.Chunk, maxBytes int64) []fsapi.Chunk {
	var bytes int64
	for i := range chunks {
		if bytes += memoryOf(chunks[i].Len); bytes > maxBytes && i > 0 {
			return chunks[:i]
		}
	}
	return chunks
}

// memoryOf estimates the bytes that a decoded chunk takes: no buffer is smaller than a page.
func memoryOf(chunkLen uint32) int64 { return max(int64(chunkLen), 4<<10) }

// multiRead reads arbitrary chunks with few requests, and calls done exactly once for each. A chunk that a coalesced
// request fails to deliver intact is read singly, which tries every copy.
type multiRead struct {
	s      *Store
	vol    fsapi.VolumeID
	chunks []fsapi.Chunk // the most urgent first; run corrects their Loc
	// sequential is set for a single pass through a segment, whose size then bounds the gaps. Otherwise the gaps total at
	// most the frames plus gapSlack.
	sequential bool
	// scan and once are set by ReadAhead: see localContext.
	scan, once bool
	// done receives ownership of each chunk's plaintext, or its error. It is called concurrently and must not block.
	done func(n int, plain *slab.Buf, err error)

	segments map[fsapi.SegmentID]*segmentRead // nil for an unreadable segment; constant once the steps are planned
}

// segmentRead is the part of a multiRead that concerns one segment.
type segmentRead struct {
	id         fsapi.SegmentID
	location   *segmentLocation
	cost       readCost       // of the preferred source
	local      bool           // that source is a replica in a directory of this machine
	frames     []frameRange   // ascending
	requests   []rangeRequest // of frames
	usesBlocks bool           // further frames come from the bucketBlockCache
}

// readStep is one coalesced request, one block load, or one chunk that is read singly.
type readStep struct {
	priority int // the lowest first
	do       func(ctx context.Context)
}

// run calls done for every chunk, with up to width requests in flight.
func (m *multiRead) run(ctx context.Context, width int) {
	steps := m.planSteps(ctx)
	var next atomic.Int64
	work := func() {
		for i := next.Add(1) - 1; i < int64(len(steps)); i = next.Add(1) - 1 {
			steps[i].do(ctx)
		}
	}
	var helpers sync.WaitGroup
	for range min(len(steps), width) - 1 {
		select {
		case m.s.helpers <- struct{}{}:
			helpers.Go(func() {
				defer func() { <-m.s.helpers }()
				work()
			})
		default:
		}
	}
	work()
	helpers.Wait()
}

// planSteps returns the steps in starting order. Block loads come first, since other steps wait for them.
func (m *multiRead) planSteps(ctx context.Context) []readStep {
	segments, steps := m.groupBySegment(ctx)
	group := func() {
		for _, g := range segments {
			steps = append(steps, m.splitOffCached(g)...)
			g.requests = coalesce(g.frames, m.limitsFor(g, len(segments)))
		}
	}
	group()
	var blocks []readStep
	if !m.sequential {
		blocks = m.s.bucketBlocks.planLoads(segments)
	}
	if len(blocks) > 0 {
		group()
	}
	for _, g := range segments {
		for _, r := range g.requests {
			steps = append(steps, readStep{r.priority(), func(ctx context.Context) { m.readCoalesced(ctx, g, r) }})
		}
	}
	byPriority := func(a, b readStep) int { return cmp.Compare(a.priority, b.priority) }
	slices.SortFunc(blocks, byPriority)
	slices.SortFunc(steps, byPriority)
	return append(blocks, steps...)
}

// priority returns the index of the request's most urgent frame.
func (r rangeRequest) priority() int {
	return slices.MinFunc(r, func(a, b frameRange) int { return cmp.Compare(a.n, b.n) }).n
}

// limitsFor returns the limits for g, which shares gapSlack with the other segments.
func (m *multiRead) limitsFor(g *segmentRead, segments int) coalesceLimits {
	l := coalesceLimits{gap: g.cost.gap, totalGap: math.MaxInt64, size: m.s.o.requestBytes()}
	if m.once && g.local {
		l.size = min(l.size, directRequest)
	}
	if !m.sequential {
		l.totalGap = gapSlack / int64(segments)
		for _, f := range g.frames {
			l.totalGap += f.end - f.off
		}
	}
	return l
}

// groupBySegment groups the chunks by their current segment. Chunks that are in none are read singly.
func (m *multiRead) groupBySegment(ctx context.Context) (segments []*segmentRead, singles []readStep) {
	m.segments = map[fsapi.SegmentID]*segmentRead{}
	find := func(id fsapi.SegmentID) *segmentRead {
		g, ok := m.segments[id]
		if !ok {
			g = m.newSegmentRead(ctx, id)
			m.segments[id] = g
		}
		return g
	}
	for n := range m.chunks {
		c := &m.chunks[n]
		g := find(c.Loc.Segment)
		if g == nil || g.location.condemned { // packed or compacted since the hint was written
			if now, err := m.s.o.Index.Chunk(ctx, m.vol, c.ID); err == nil {
				c.Loc = now.Loc
				g = find(c.Loc.Segment)
			}
		}
		if g == nil || c.Loc.Length == 0 || checkLen(m.vol, c) != nil {
			singles = append(singles, m.singleStep(n))
			continue
		}
		if len(g.frames) == 0 {
			segments = append(segments, g)
		}
		off := int64(c.Loc.Offset)
		g.frames = append(g.frames, frameRange{n: n, off: off, end: off + int64(c.Loc.Length), plain: int64(c.Len)})
	}
	for _, g := range segments {
		slices.SortFunc(g.frames, func(a, b frameRange) int { return cmp.Compare(a.off, b.off) })
	}
	return segments, singles
}

// newSegmentRead returns nil for the journal and for a segment without recorded copies.
func (m *multiRead) newSegmentRead(ctx context.Context, id fsapi.SegmentID) *segmentRead {
	at, err := m.s.lookupStoredSegment(ctx, id)
	if err != nil {
		return nil
	}
	all := m.s.sources(id, at, 0)
	if len(all) == 0 {
		return nil
	}
	return &segmentRead{id: id, location: at, cost: all[0].cost(), local: m.s.isLocalReplica(all[0])}
}

// isLocal reports whether one of m.chunks is read from a replica in a directory of this machine.
func (m *multiRead) isLocal(c *fsapi.Chunk) bool {
	g := m.segments[c.Loc.Segment]
	return g != nil && g.local
}

// splitOffCached removes from g the frames whose block is cached, and returns steps for them.
func (m *multiRead) splitOffCached(g *segmentRead) (singles []readStep) {
	if !g.cost.bucket {
		return nil
	}
	g.frames = slices.DeleteFunc(g.frames, func(f frameRange) bool {
		cached := m.s.bucketBlocks.has(g.id, f.off, f.end)
		if cached {
			singles = append(singles, m.singleStep(f.n))
		}
		return cached
	})
	g.usesBlocks = g.usesBlocks || len(singles) > 0
	return singles
}

func (m *multiRead) singleStep(n int) readStep {
	return readStep{n, func(ctx context.Context) { m.readSingle(ctx, n) }}
}

// readSingle reads one chunk from any copy, and reports whether it succeeded.
func (m *multiRead) readSingle(ctx context.Context, n int) bool {
	plain, err := m.s.fetchPooled(ctx, m.vol, m.chunks[n])
	m.done(n, plain, err)
	return err == nil
}

// readCoalesced sends one request to the preferred source, and retries failed frames singly.
func (m *multiRead) readCoalesced(ctx context.Context, g *segmentRead, r rangeRequest) {
	seed := int(m.chunks[r[0].n].ID[0])
	if m.scan && g.local {
		ctx, seed = m.localContext(ctx, r), stripeOf(m.chunks[r[0].n].Loc)
	}
	if len(r) == 1 || g.cost.bucket && !m.sequential && m.s.bucketBlocks.readAround(ctx, g.id, r[0].off, r[len(r)-1].end) {
		for _, f := range r {
			m.readSingle(ctx, f.n)
		}
		return
	}
	src := m.s.hedger.hedgeReads(ctx, m.s.sources(g.id, g.location, seed))[0]
	var failed rangeRequest
	rest, err := r.read(ctx, src, m.s.pool, func(f frameRange, sealed []byte) {
		if err := m.decodeAndDeliver(g, f.n, sealed); err != nil {
			src.markBad(err)
			failed = append(failed, f)
		}
	})
	if err != nil {
		src.markBad(err)
	}
	recovered := true
	for _, f := range append(failed, rest...) {
		recovered = m.readSingle(ctx, f.n) && recovered
	}
	if recovered && ctx.Err() == nil { // otherwise the failed single read has reported the bad parts
		m.s.reportBadParts(src.faults(), true)
	}
}

// localContext returns the context for a request of a sequential reader to a local directory.
//
// If the reader's chunks are scattered over many segments, a short request for small ones is a run of overwrites. The frames
// after it are those that the same flush made further on in the file. So the kernel loads a large range, and later requests
// need no seek. Ranges are aligned, or each request would extend the last range by a little.
func (m *multiRead) localContext(ctx context.Context, r rangeRequest) context.Context {
	switch size := r.size(); {
	case len(m.segments) >= minScatteredSegments && r[0].plain < minUncachedRead && size < maxScanRange/4:
		unit := min(int64(scanRangeFactor)<<bits.Len64(uint64(size)-1), maxScanRange)
		return drive.WillNeed(ctx, (r[0].off+size+unit-1)/unit*unit-r[0].off)
	case m.once:
		return drive.ReadOnce(ctx)
	}
	return ctx
}

func (m *multiRead) decodeAndDeliver(g *segmentRead, n int, sealed []byte) error {
	c := &m.chunks[n]
	plain := m.s.pool.Get(int(c.Len))
	r := chunkRead{s: m.s, vol: m.vol, chunk: *c, p: plain.B}
	if err := r.decodeFrame(sealed, g.id); err != nil {
		m.s.pool.Put(plain)
		return err
	}
	if g.cost.bucket {
		m.s.bucketBlocks.repay(len(sealed))
	}
	m.done(n, plain, nil)
	return nil
}
