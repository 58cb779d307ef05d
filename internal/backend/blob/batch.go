package blob

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/chunker"
	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Batch stores data of one volume. Nothing in it may be recorded in the metadata before Finish succeeds (data before
// metadata, D1). Not for concurrent use. Internally, chunks are hashed, compressed and sealed in parallel, but get
// their locations in the order in which they were added.
type Batch struct {
	store         *Store
	ctx           context.Context // ends with Abort, Finish, or Close of the store
	cancel        context.CancelFunc
	stopCloseHook func() bool

	began      time.Time
	vol        fsapi.VolumeID
	class      Class
	repack     bool     // existing data is being rewritten in the background
	plan       *Offload // the unused part of the leader's plan; nil if the batch chooses ids and drives itself
	dedup      *Dedup
	hash       *hasher
	cutter     *chunker.Cutter
	comp       *frame.Compressor
	divide     bool // see Options.BlockFrames
	keyVersion fsapi.KeyVersion
	cipher     fsapi.Cipher
	keyPinned  bool // counted in Store.versions; guarded by its mu

	stageRepack bool          // see AllowStaging
	sendsTo     []drive.Drive // of the first segment, counted in Store.inbound until Abort; owned with out

	items         []*pendingChunk
	deferred      []*pendingChunk // the newest chunks, not yet started: Finish processes them without a goroutine
	deferredBytes int
	lastCut       int64
	lastPlaced    chan struct{} // closed when the newest started group has its locations
	inflight      chan struct{} // one token per group in flight
	wg            sync.WaitGroup
	done          bool
	size          atomic.Int64 // bytes of frames placed
	unplacedBytes atomic.Int64 // upper bound for the frames that have no location yet
	out           batchOutput  // owned by one chunkGroup at a time

	mu        sync.Mutex
	firstByID map[fsapi.ChunkID]*pendingChunk // the first occurrence of each chunk, which stores it; guarded by mu
	err       error                           // the first; guarded by mu
}

// pendingChunk is one chunk of a batch on its way to becoming a frame.
type pendingChunk struct {
	ino            fsapi.Ino
	off            int64
	data           []byte
	id             fsapi.ChunkID
	verifyID       bool // the caller supplied id, and data must match it
	hashed         bool // id was computed before it was added
	skipLookup     bool // the dedup lookup is done or not wanted
	storeDuplicate bool // gets a frame even if a reusable duplicate exists
	noExtent       bool
	keepZeros      bool

	loc          fsapi.Location
	oldLoc       fsapi.Location   // the location of an existing duplicate that is not reusable
	oldCopies    []fsapi.CopySpec // the copies that oldLoc's segment should have
	oldIntact    []fsapi.CopySpec // those that it has: see Duplicate.Intact
	reusedWant   []fsapi.CopySpec // with storeDuplicate, the copies that a reusable duplicate should have
	inline       []byte
	duplicateOf  *pendingChunk // another chunk of this batch with the same id
	deduplicated bool          // loc comes from the index

	hurried bool // decided once, so that a segment that is written again has the same size
	body    frame.Body
	scratch *slab.Buf
}

// chunkGroup is consecutive chunks that one goroutine processes. It owns the batch's output from when prevPlaced is
// closed until it closes placed.
type chunkGroup struct {
	items              []*pendingChunk
	prevPlaced, placed chan struct{} // prevPlaced is nil for the first group
}

// NewBatch starts a batch for one volume and class. Finish or Abort it.
func (s *Store) NewBatch(ctx context.Context, vol fsapi.VolumeID, c Class) *Batch {
	return s.newBatch(ctx, vol, c, false)
}

// NewRepack is like NewBatch for data that is rewritten in the background. Automatic compression then uses the stronger codec.
func (s *Store) NewRepack(ctx context.Context, vol fsapi.VolumeID, c Class) *Batch {
	return s.newBatch(ctx, vol, c, true)
}

func (s *Store) newBatch(ctx context.Context, vol fsapi.VolumeID, c Class, repack bool) *Batch {
	b := &Batch{store: s, began: s.o.Clock.Now(), vol: vol, class: c, repack: repack, dedup: s.NewDedup(vol, c), firstByID: make(map[fsapi.ChunkID]*pendingChunk), inflight: make(chan struct{}, 2*s.o.Workers+2)}
	var cancel context.CancelFunc
	b.ctx, cancel = context.WithCancel(ctx)
	b.cancel = func() { cancel(); b.unpinKeyVersion() }
	b.stopCloseHook = context.AfterFunc(s.ctx, func() {
		b.fail(closedError("store data"))
		b.cancel()
	})
	b.out.b = b
	b.out.tokens = make(chan struct{}, maxBlocks)
	if err := b.setup(repack); err != nil {
		b.fail(err)
	}
	return b
}

func (b *Batch) setup(repack bool) (err error) {
	s := b.store
	if s.ctx.Err() != nil {
		return closedError("store data")
	}
	if len(b.class.Copies) == 0 || slices.ContainsFunc(b.class.Copies, func(c policy.Copy) bool { return c.Width() == 0 }) {
		return fsapi.Errorf(fsapi.Invalid, "store data: the policy asks for no copies")
	}
	if err := b.pinKeyVersion(); err != nil {
		return err
	}
	if b.cutter, err = s.cutterFor(b.vol, b.class.Chunking); err != nil {
		return err
	}
	return b.setupEncoding(repack)
}

// setupEncoding sets what hashing and compression need.
func (b *Batch) setupEncoding(repack bool) (err error) {
	s := b.store
	if b.hash, err = s.hasherFor(b.vol); err != nil {
		return err
	}
	b.divide = s.o.BlockFrames == nil || s.o.BlockFrames()
	b.comp, err = s.codecs.Compressor(b.class.Compression, repack)
	return err
}

// Add stores the bytes of ino's range that starts at off. Cuts start at
// data[0]; the end of data ends a chunk unless hold is true, in which case less
// than one largest chunk of trailing bytes may be left out: n is how many
// bytes were taken. data belongs to the batch until Finish or Abort has
// returned and must not change. Add blocks for back-pressure. A chunk of
// zeros becomes a hole: it gives no extent.
func (b *Batch) Add(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (n int, err error) {
	return b.cutAndAdd(ctx, pendingChunk{ino: ino, off: off}, data, hold)
}

// AddNew is like Add, but stores duplicates too. Use it to retry after meta returned fsapi.Conflict because GC removed
// a duplicate.
func (b *Batch) AddNew(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (n int, err error) {
	return b.cutAndAdd(ctx, pendingChunk{ino: ino, off: off, storeDuplicate: true}, data, hold)
}

// AddDense stores all of data, including zeros and duplicates, to rewrite bytes that a file already has. It does no
// lookups: the caller must check the chunks that are already recorded.
func (b *Batch) AddDense(ctx context.Context, ino fsapi.Ino, off int64, data []byte) error {
	_, err := b.cutAndAdd(ctx, pendingChunk{ino: ino, off: off, skipLookup: true, keepZeros: true}, data, false)
	return err
}

// AddChunk writes a new frame for an existing chunk. It creates no extent, and a repack does not look it up. ino and off identify
// the first owner, for the segment directory. If data does not hash to id, the batch fails with fsapi.Corrupt.
func (b *Batch) AddChunk(ctx context.Context, id fsapi.ChunkID, ino fsapi.Ino, off int64, data []byte) error {
	if err := b.checkOpen(ctx); err != nil {
		return err
	}
	if len(data) == 0 || len(data) > policy.MaxChunk {
		b.fail(fsapi.Errorf(fsapi.Corrupt, "chunk %v has %d bytes", id, len(data)))
		return b.firstError()
	}
	return b.enqueueChunk(ctx, &pendingChunk{ino: ino, off: off, id: id, verifyID: true, skipLookup: b.repack, storeDuplicate: true, noExtent: true, data: data})
}

// AddInlineChunk is like AddChunk for the only chunk of a small file. If the frame fits Options.InlineMaxBytes, it becomes
// an inline extent in the result.
func (b *Batch) AddInlineChunk(ctx context.Context, id fsapi.ChunkID, ino fsapi.Ino, data []byte) error {
	if err := b.checkOpen(ctx); err != nil {
		return err
	}
	if len(data) > 0 && len(data) <= 64*b.store.o.InlineMaxBytes {
		it := &pendingChunk{ino: ino, data: data}
		ok, err := b.tryInline(it)
		if err == nil && it.id != id {
			err = fsapi.Errorf(fsapi.Corrupt, "expected chunk %v, found %v", id, it.id)
		}
		if err != nil {
			b.fail(err)
			return b.firstError()
		}
		if ok {
			b.items = append(b.items, it)
			return nil
		}
	}
	return b.AddChunk(ctx, id, ino, 0, data)
}

// cutAndAdd cuts data into chunks, each of which starts as a copy of template.
func (b *Batch) cutAndAdd(ctx context.Context, template pendingChunk, data []byte, hold bool) (n int, err error) {
	if err := b.checkOpen(ctx); err != nil {
		return 0, err
	}
	for n < len(data) {
		rest := data[n:]
		cut := b.cutter.Cut(rest)
		if hold && cut == len(rest) && cut < b.cutter.Max() {
			break
		}
		it := template
		it.off, it.data = template.off+int64(n), rest[:cut:cut]
		b.lastCut = it.off
		b.store.stats.bytesAdded.Add(uint64(cut))
		if !it.keepZeros && isZero(it.data) {
			b.store.stats.bytesZero.Add(uint64(cut))
		} else if err := b.enqueueChunk(ctx, &it); err != nil {
			return n, err
		}
		n += cut
	}
	return n, nil
}

// isZero compares data with itself shifted by one byte, which runs at memory speed.
func isZero(data []byte) bool {
	return len(data) > 0 && data[0] == 0 && bytes.Equal(data[1:], data[:len(data)-1])
}

// AddInline stores a whole small file as an inline frame. It falls back to Add if the frame exceeds Options.InlineMaxBytes.
func (b *Batch) AddInline(ctx context.Context, ino fsapi.Ino, data []byte) error {
	if err := b.checkOpen(ctx); err != nil || len(data) == 0 {
		return err
	}
	if len(data) <= policy.MaxChunk && len(data) <= 64*b.store.o.InlineMaxBytes && !isZero(data) {
		it := &pendingChunk{ino: ino, data: data}
		ok, err := b.tryInline(it)
		if err != nil {
			b.fail(err)
			return b.firstError()
		}
		if ok {
			b.items = append(b.items, it)
			return nil
		}
	}
	_, err := b.Add(ctx, ino, 0, data, false)
	return err
}

// checkOpen returns an error if the batch accepts no more data.
func (b *Batch) checkOpen(ctx context.Context) error {
	if b.done {
		return fsapi.Errorf(fsapi.Invalid, "store data: the batch is finished")
	}
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "store data")
	}
	if b.store.ctx.Err() != nil { // the AfterFunc hook may not have run yet
		return closedError("store data")
	}
	return b.firstError()
}

// maxDeferredBytes is the size of a chunk group: large enough to amortize the cost of a goroutine.
const maxDeferredBytes = 64 << 10

// enqueueChunk defers a chunk, after starting the earlier ones if they fill a group. A small batch thus needs no goroutine.
func (b *Batch) enqueueChunk(ctx context.Context, it *pendingChunk) error {
	b.items = append(b.items, it)
	b.unplacedBytes.Add(b.maxFrameSize(it))
	if len(b.deferred) > 0 && b.deferredBytes+len(it.data) > maxDeferredBytes {
		if err := b.startGroup(ctx); err != nil {
			return err
		}
	}
	b.deferred = append(b.deferred, it)
	b.deferredBytes += len(it.data)
	return b.firstError()
}

// startGroup hands the deferred chunks to a goroutine. It blocks while too many groups are in flight.
func (b *Batch) startGroup(ctx context.Context) error {
	select {
	case b.inflight <- struct{}{}:
	case <-ctx.Done():
		b.fail(fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "store data"))
		return b.firstError()
	}
	run := b.takeDeferred()
	b.wg.Go(func() {
		b.processGroup(run)
		<-b.inflight
	})
	return nil
}

// takeDeferred turns the deferred chunks into a group that follows the previous one.
func (b *Batch) takeDeferred() chunkGroup {
	r := chunkGroup{items: b.deferred, prevPlaced: b.lastPlaced, placed: make(chan struct{})}
	b.deferred, b.deferredBytes, b.lastPlaced = nil, 0, r.placed
	return r
}

// LastCut returns the file offset at which the newest chunk or hole of Add begins.
func (b *Batch) LastCut() int64 { return b.lastCut }

// Size returns the bytes of the frames placed so far.
func (b *Batch) Size() int64 { return b.size.Load() }

// RemainingBytes returns how many more frame bytes certainly fit into one segment with everything added so far, or 0. Chunks
// in flight count as incompressible and unique.
func (b *Batch) RemainingBytes() int64 {
	return max(0, b.store.o.SegmentBytes-segment.HeaderSize-b.size.Load()-b.unplacedBytes.Load()-tailSize(len(b.items)))
}

// fail records the batch's first error.
func (b *Batch) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err == nil {
		b.err = err
	}
}

func (b *Batch) firstError() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}
