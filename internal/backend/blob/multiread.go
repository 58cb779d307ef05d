package blob

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// maxHelpers bounds the goroutines that make requests for all multiReads together,
	// beside the one that runs each.
	maxHelpers = 64
	// slack is by how many bytes the gaps of a multiRead may exceed its frames.
	slack = 256 << 10
	// roundWidth is how many requests ReadChunks has under way.
	roundWidth = 4
)

// ChunkFunc gets the i-th chunk of a list: its plaintext, which it owns, or the error that
// ReadChunk would return. It may block. Its own error ends the reading.
type ChunkFunc func(i int, data []byte, err error) error

// ReadChunks calls fn for each of the chunks in turn, and returns fn's error or that of ctx.
// Neighbours in a segment come in one request. A Loc may be out of date.
func (s *Store) ReadChunks(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, fn ChunkFunc) error {
	return s.readRounds(ctx, vol, chunks, false, fn)
}

// SweepChunks is ReadChunks for a single pass through a segment, by ascending offset. To save
// requests it may read all of the segment, however few of its chunks are wanted.
func (s *Store) SweepChunks(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, fn ChunkFunc) error {
	return s.readRounds(ctx, vol, chunks, true, fn)
}

// readRounds holds one round of chunks in memory at a time. No request is under way while fn runs,
// which may write to the same drive.
func (s *Store) readRounds(ctx context.Context, vol fsapi.VolumeID, chunks []fsapi.Chunk, sweep bool, fn ChunkFunc) error {
	type result struct {
		data []byte
		err  error
	}
	for first := 0; first < len(chunks); {
		if err := ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "read chunk "+chunks[first].ID.String())
		}
		round := slices.Clone(nextRound(chunks[first:], s.o.requestBytes()))
		results := make([]result, len(round))
		m := multiRead{s: s, vol: vol, chunks: round, sweep: sweep, done: func(n int, plain *slab.Buf, err error) {
			if results[n].err = err; err == nil {
				results[n].data = plain.B
			}
		}}
		m.run(ctx, roundWidth)
		for n, r := range results {
			if err := fn(first+n, r.data, r.err); err != nil {
				return err
			}
		}
		first += len(round)
	}
	return nil
}

// nextRound is the first chunks, at least one, whose plaintext fits in so many bytes.
func nextRound(chunks []fsapi.Chunk, most int64) []fsapi.Chunk {
	var bytes int64
	for i := range chunks {
		if bytes += memoryOf(chunks[i].Len); bytes > most && i > 0 {
			return chunks[:i]
		}
	}
	return chunks
}

// memoryOf is about the bytes that a decoded chunk takes: no buffer is smaller than a page.
func memoryOf(chunkLen uint32) int64 { return max(int64(chunkLen), 4<<10) }

// multiRead reads chunks that lie anywhere, in few requests. Whatever a request does not
// deliver intact is read alone, which tries every copy.
type multiRead struct {
	s      *Store
	vol    fsapi.VolumeID
	chunks []fsapi.Chunk // the most urgent first; run corrects their Loc
	// sweep: the caller passes through a segment once, so its size bounds the gaps. Otherwise
	// they take no more than the frames do, and slack.
	sweep bool
	// done gets each chunk's plaintext to keep, or why there is none. It is called concurrently,
	// and must not block.
	done func(n int, plain *slab.Buf, err error)
}

// segmentRead is what a multiRead wants of one segment.
type segmentRead struct {
	id       fsapi.SegmentID
	at       *where
	cost     readCost  // of the nearest copy
	frames   []frameAt // ascending
	requests []request // of frames
	kept     bool      // further frames are in kept blocks
}

// step is one request, or one chunk that is read alone.
type step struct {
	urgency int // the lowest first
	do      func(ctx context.Context)
}

// run calls done for every chunk, with up to width requests under way.
func (m *multiRead) run(ctx context.Context, width int) {
	steps := m.plan(ctx)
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

// plan is the steps in the order in which to begin them. Blocks come first, since other steps wait for them.
func (m *multiRead) plan(ctx context.Context) []step {
	segments, steps := m.bySegment(ctx)
	group := func() {
		for _, g := range segments {
			steps = append(steps, m.takeKept(g)...)
			g.requests = coalesce(g.frames, m.limits(g, len(segments)))
		}
	}
	group()
	var blocks []step
	if !m.sweep {
		blocks = m.s.kept.plan(segments)
	}
	if len(blocks) > 0 {
		group()
	}
	for _, g := range segments {
		for _, r := range g.requests {
			steps = append(steps, step{r.urgency(), func(ctx context.Context) { m.readTogether(ctx, g, r) }})
		}
	}
	byUrgency := func(a, b step) int { return cmp.Compare(a.urgency, b.urgency) }
	slices.SortFunc(blocks, byUrgency)
	slices.SortFunc(steps, byUrgency)
	return append(blocks, steps...)
}

// urgency is that of the frame that is needed first.
func (r request) urgency() int {
	return slices.MinFunc(r, func(a, b frameAt) int { return cmp.Compare(a.n, b.n) }).n
}

// limits are those for one of so many segments.
func (m *multiRead) limits(g *segmentRead, segments int) limits {
	l := limits{gap: g.cost.gap, spare: math.MaxInt64, size: m.s.o.requestBytes()}
	if !m.sweep {
		l.spare = slack / int64(segments)
		for _, f := range g.frames {
			l.spare += f.end - f.off
		}
	}
	return l
}

// bySegment sorts the chunks by where they lie now. Those that are in no segment are read alone.
func (m *multiRead) bySegment(ctx context.Context) (segments []*segmentRead, alone []step) {
	known := map[fsapi.SegmentID]*segmentRead{} // nil: it cannot be read from
	find := func(id fsapi.SegmentID) *segmentRead {
		g, ok := known[id]
		if !ok {
			g = m.segment(ctx, id)
			known[id] = g
		}
		return g
	}
	for n := range m.chunks {
		c := &m.chunks[n]
		g := find(c.Loc.Segment)
		if g == nil { // packed or compacted since the hint was written
			if now, err := m.s.o.Index.Chunk(ctx, m.vol, c.ID); err == nil {
				c.Loc = now.Loc
				g = find(c.Loc.Segment)
			}
		}
		if g == nil || c.Loc.Length == 0 || checkLen(m.vol, c) != nil {
			alone = append(alone, m.alone(n))
			continue
		}
		if len(g.frames) == 0 {
			segments = append(segments, g)
		}
		off := int64(c.Loc.Offset)
		g.frames = append(g.frames, frameAt{n: n, off: off, end: off + int64(c.Loc.Length), plain: int64(c.Len)})
	}
	for _, g := range segments {
		slices.SortFunc(g.frames, func(a, b frameAt) int { return cmp.Compare(a.off, b.off) })
	}
	return segments, alone
}

// segment is nil for the journal, and for a segment without copies on record.
func (m *multiRead) segment(ctx context.Context, id fsapi.SegmentID) *segmentRead {
	at, err := m.s.whereStored(ctx, id)
	if err != nil {
		return nil
	}
	all := m.s.sources(id, at, 0)
	if len(all) == 0 {
		return nil
	}
	return &segmentRead{id: id, at: at, cost: all[0].cost()}
}

// takeKept takes the frames out of g that need no request, since their block is kept.
func (m *multiRead) takeKept(g *segmentRead) (alone []step) {
	if !g.cost.bucket {
		return nil
	}
	g.frames = slices.DeleteFunc(g.frames, func(f frameAt) bool {
		kept := m.s.kept.has(g.id, f.off, f.end)
		if kept {
			alone = append(alone, m.alone(f.n))
		}
		return kept
	})
	g.kept = g.kept || len(alone) > 0
	return alone
}

func (m *multiRead) alone(n int) step {
	return step{n, func(ctx context.Context) { m.readAlone(ctx, n) }}
}

// readAlone reads a chunk from any copy, and reports whether it could.
func (m *multiRead) readAlone(ctx context.Context, n int) bool {
	c := &m.chunks[n]
	if err := checkLen(m.vol, c); err != nil {
		m.done(n, nil, err)
		return false
	}
	plain := m.s.pool.Get(int(c.Len))
	if err := m.s.fetch(ctx, m.vol, wholeChunk(c), plain.B); err != nil {
		m.s.pool.Put(plain)
		m.done(n, nil, err)
		return false
	}
	m.done(n, plain, nil)
	return true
}

// readTogether makes a request of the nearest copy.
func (m *multiRead) readTogether(ctx context.Context, g *segmentRead, r request) {
	if len(r) == 1 {
		m.readAlone(ctx, r[0].n)
		return
	}
	src := m.s.sources(g.id, g.at, int(m.chunks[r[0].n].ID[0]))[0]
	var failed request
	rest, err := r.read(ctx, src, m.s.pool, func(f frameAt, sealed []byte) {
		if err := m.decode(g, f.n, sealed); err != nil {
			src.fail(err)
			failed = append(failed, f)
		}
	})
	if err != nil {
		src.fail(err)
	}
	whole := true
	for _, f := range append(failed, rest...) {
		whole = m.readAlone(ctx, f.n) && whole
	}
	if whole && ctx.Err() == nil { // else what is bad was told when no copy would do
		m.s.report(src.faults(), true)
	}
}

// decode delivers a chunk, if its frame is right.
func (m *multiRead) decode(g *segmentRead, n int, sealed []byte) error {
	c := &m.chunks[n]
	plain := m.s.pool.Get(int(c.Len))
	if err := m.s.decode(sealed, want{m.vol, g.id, c.ID, c.Len}, plain.B); err != nil {
		m.s.pool.Put(plain)
		return err
	}
	if g.cost.bucket {
		m.s.kept.earn(len(sealed))
	}
	m.done(n, plain, nil)
	return nil
}
