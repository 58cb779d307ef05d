package blob

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// segWriter writes one segment to the first of its copies that can be placed. Replicas are streamed; for shards the
// segment is gathered in memory first. The segment may be recorded only after wait has confirmed a write quorum. Only
// the owner of the batch's output calls reserve and close.
type segWriter struct {
	b           *Batch
	id          fsapi.SegmentID
	head        segment.Header
	headCRC     uint32
	key         *frame.Key
	off         int64 // bytes so far
	limit       int64 // bytes at which it is full
	blk         *writeBlock
	entries     []segment.Entry
	items       []*pendingChunk // parallel to entries, for a retry
	target      copyTarget
	want        []fsapi.CopySpec // the copies it should have
	oldCopies   []fsapi.CopySpec // the copies that chunks which moved here had to have before
	img         *segmentImage    // nil unless the copy is sharded
	imageBlocks []*writeBlock    // the blocks of img, in order
	parts       []*partWriter
	wg          sync.WaitGroup // of the goroutines that write
	closed      bool

	mayOmitParts bool            // it may do without a stalled part that the write quorum does not need
	failover     *watch.Failover // for its parts; may be nil
}

// partWriter writes one replica or shard to its drive. Each replica has its own goroutine, so a slow drive may lag by
// maxBlocks before it delays the others.
type partWriter struct {
	d      drive.Drive
	w      drive.Writer // nil if Create failed
	blocks chan *writeBlock
	commit bool // set before blocks is closed
	err    error
}

// beginSegment chooses drives and starts a segment.
func (b *Batch) beginSegment(size int64) (*segWriter, error) {
	w := &segWriter{b: b, want: b.class.Copies, mayOmitParts: true}
	err := w.chooseTarget(size, nil)
	if err == nil {
		err = w.start()
	}
	return w, err
}

// start begins to write to the target.
func (w *segWriter) start() (err error) {
	b := w.b
	if w.key, err = b.store.keys.get(keyName{w.id, b.vol, b.keyVersion, b.cipher}); err != nil {
		return err
	}
	w.failover = w.chooseFailover()
	if w.target.spec.K > 0 {
		w.img = b.newShardImage()
	} else {
		w.startReplicas()
	}
	w.putHeader()
	return nil
}

// chooseTarget sets the segment's id, limit and drives, leaving out bad ones.
func (w *segWriter) chooseTarget(size int64, bad []fsapi.DriveID) (err error) {
	b, s := w.b, w.b.store
	if b.plan != nil {
		w.limit = b.plan.SegmentBytes
		w.id, w.target, err = b.plan.nextSegment(bad)
		return err
	}
	if s.o.AdmitWrite != nil && !b.repack {
		if err := s.o.AdmitWrite(b.ctx); err != nil {
			return err
		}
	}
	if w.id, err = s.ids.next(false); err != nil {
		return err
	}
	near := s.o.Node
	if b.repack || drive.IsBackground(b.ctx) { // else all data would end up on the leader
		near = ""
	}
	w.target, err = s.placeSegment(b.ctx, b.class.Copies, size, bad, near)
	w.limit = s.segmentLimit(b.class.Copies)
	if err == nil && near != "" && b.sendsTo == nil {
		b.sendsTo = w.target.drives
		s.inbound.add(b.sendsTo, near, 1)
	}
	return err
}

// startReplicas creates the replicas' blobs. Errors surface in Finish, which retries on other drives.
func (w *segWriter) startReplicas() {
	name := SegmentName(w.id)
	for _, d := range w.target.drives {
		r := w.b.store.newPartWriter(drive.LateErrors(w.failover.Apply(w.b.ctx)), d, name, 0, false)
		r.blocks = make(chan *writeBlock, maxBlocks)
		w.parts = append(w.parts, r)
		w.wg.Go(func() { r.writeBlocks(w.b.ctx) })
	}
}

// writeBlocks writes blocks until the channel is closed, then commits or aborts.
func (w *partWriter) writeBlocks(ctx context.Context) {
	for blk := range w.blocks {
		<-blk.ready
		if w.err == nil {
			w.err = drive.WriteNoCopy(w.w, blk.buf.B[:blk.used], blk.release)
		} else {
			blk.release()
		}
		blk.markHandedOver()
	}
	w.finish(ctx, w.commit)
}

// finish commits or aborts the blob.
func (w *partWriter) finish(ctx context.Context, commit bool) {
	switch {
	case w.w == nil:
	case w.err == nil && commit:
		w.err = w.w.Commit(ctx)
	default:
		w.w.Abort()
	}
}

// Write implements io.Writer. It records an error instead of returning it, so that the other shards continue.
func (w *partWriter) Write(p []byte) (int, error) {
	if w.err == nil {
		_, w.err = w.w.Write(p)
	}
	return len(p), nil
}

func (w *segWriter) putHeader() {
	kind, lo, avg, hi := w.b.cutter.Kind()
	w.head = segment.Header{
		ID: w.id, Volume: w.b.vol, Key: w.b.keyVersion, Cipher: w.b.cipher, Hash: w.b.hash.kind, Created: w.b.store.o.Clock.Now(),
		Chunker: kind, Min: uint32(lo), Avg: uint32(avg), Max: uint32(hi),
	}
	p := w.reserveBytes(segment.HeaderSize)
	w.head.Put(p)
	w.headCRC = binary.LittleEndian.Uint32(p[segment.HeaderSize-4:])
	w.blk.markFilled()
}

// reserveBytes reserves the segment's next n bytes. The caller must then call w.blk.markFilled.
func (w *segWriter) reserveBytes(n int) []byte {
	if w.blk == nil || !w.blk.fits(n) {
		next := w.nextBlock(n)
		w.flushBlock()
		w.blk = next
	}
	w.off += int64(n)
	return w.blk.reserve(n)
}

// nextBlock returns the block that follows w.blk, with space for at least n bytes.
func (w *segWriter) nextBlock(n int) *writeBlock {
	b := w.b
	if w.img != nil {
		next := newBlock(b.store.pool, nil, 0, max(n, blockSize), 0)
		w.imageBlocks = append(w.imageBlocks, next)
		b.store.shardBuffered.Add(int64(len(next.buf.B)))
		return next
	}
	b.out.sealPlaced()
	size, weight := blockSize, 1
	if w.off < smallBlocksUntil {
		size /= 2
	}
	if w.off < fewBlocksUntil {
		weight = 2
	}
	next := newBlock(b.store.pool, b.out.tokens, weight, max(n+diskPageSize, size), len(w.parts))
	if w.blk != nil {
		w.blk.carryTo(next)
	}
	return next
}

// flushBlock hands the block to the replicas.
func (w *segWriter) flushBlock() {
	if w.blk == nil {
		return
	}
	w.blk.markFilled()
	if w.img == nil {
		for _, r := range w.parts {
			r.blocks <- w.blk
		}
	}
	w.blk = nil
}

// reserve assigns a chunk its location and directory entry.
func (w *segWriter) reserve(it *pendingChunk, n int) *frameSlot {
	off := w.off
	p := w.reserveBytes(n)
	it.loc = fsapi.Location{Segment: w.id, Offset: uint32(off), Length: uint32(n)}
	s := &frameSlot{w: w, blk: w.blk, buf: p, index: uint32(len(w.entries))}
	w.entries = append(w.entries, segment.Entry{
		Chunk: it.id, Offset: uint32(off), Length: uint32(n), Len: uint32(len(it.data)), Ino: it.ino, FileOff: it.off,
	})
	w.items = append(w.items, it)
	if len(it.oldCopies) > 0 {
		w.want = fsapi.JoinCopies(w.want, it.oldCopies)
		w.oldCopies = fsapi.JoinCopies(w.oldCopies, it.oldCopies)
	}
	return s
}

// close writes directory and footer and lets the replicas commit. wait must
// follow.
func (w *segWriter) close() error {
	key, c, err := directoryKey(w.b.store.o.Keys, w.id)
	if err != nil {
		w.abort()
		return err
	}
	plain := make([]byte, len(w.entries)*segment.EntrySize)
	segment.PutDirectory(plain, w.entries)
	sealed := len(plain) + key.Overhead()
	f := segment.Footer{
		ID: w.id, DirOffset: uint32(w.off), DirLength: uint32(sealed), Frames: uint32(len(w.entries)),
		Size: uint32(w.off) + uint32(sealed) + segment.FooterSize, HeaderCRC: w.headCRC, Cipher: c,
	}
	var head [segment.HeaderSize]byte
	w.head.Put(head[:])
	p := w.reserveBytes(sealed + segment.FooterSize)
	f.Put(p[sealed:])
	key.SealBytes(p[:sealed], 0, segment.DirectoryAAD(head[:], p[sealed:]), plain)
	w.blk.markFilled()
	w.endWrites(true)
	return nil
}

// abort drops the segment.
func (w *segWriter) abort() { w.endWrites(false) }

func (w *segWriter) endWrites(commit bool) {
	if w.closed {
		return
	}
	w.closed = true
	w.flushBlock()
	if w.img != nil {
		w.wg.Go(func() { w.encodeShards(commit) })
		return
	}
	for _, r := range w.parts {
		r.commit = commit
		close(r.blocks)
	}
}

// newShardImage returns an empty image for a sharded segment. Above Options.ShardBufferBytes it first waits for this
// batch's earlier segments, never for other batches, which may be waiting for the same caller.
func (b *Batch) newShardImage() *segmentImage {
	if b.store.shardBuffered.Load() > b.store.o.ShardBufferBytes {
		b.out.sealPlaced()
		for _, w := range b.out.segs {
			w.wg.Wait()
		}
	}
	return &segmentImage{st: &b.store.partIO}
}

// encodeShards writes the gathered segment as shards.
func (w *segWriter) encodeShards(commit bool) {
	buffered := int64(0)
	for _, blk := range w.imageBlocks {
		<-blk.ready
		w.img.append(blk.buf, blk.used)
		buffered += int64(len(blk.buf.B))
	}
	w.img.onFree = func() { w.b.store.shardBuffered.Add(-buffered) }
	defer w.img.free()
	w.imageBlocks = nil
	if !commit || w.b.ctx.Err() != nil {
		return
	}
	w.parts = w.b.store.writeShards(w.failover.Apply(w.b.ctx), w.id, w.img, w.target.spec, w.target.drives, nil, false)
}

// wait blocks until all parts are finished, and returns an error unless a write quorum is durable.
func (w *segWriter) wait() error {
	w.wg.Wait()
	var errs []error
	var written []drive.Drive
	for _, r := range w.parts {
		switch {
		case r == nil: // a shard for which there was no drive
		case r.err != nil:
			errs = append(errs, r.err)
		default:
			written = append(written, r.d)
		}
	}
	if !w.b.store.meetsWriteQuorum(w.target.spec, written) {
		if len(errs) == 0 {
			errs = append(errs, closedError("store data"))
		}
		return fsapi.Wrap(fsapi.KindOf(errs[0]), errors.Join(errs...), "write segment "+w.id.String())
	}
	for _, err := range errs {
		w.b.store.o.Log.Warn("a drive failed while a segment was written; its copy will be written later", "segment", w.id, "err", err)
	}
	w.b.store.stats.segments.Add(1)
	w.b.store.stats.segmentBytes.Add(uint64(driveBytes(w.target.spec, w.off)) * uint64(len(written)))
	return nil
}

// record returns the segment's metadata record.
func (w *segWriter) record() fsapi.Segment {
	last := w.entries[len(w.entries)-1]
	return fsapi.Segment{
		ID: w.id, Volume: w.b.vol, Size: w.off, Payload: int64(last.Offset+last.Length) - segment.HeaderSize,
		Frames: uint32(len(w.entries)), Created: w.head.Created,
		Want: slices.Clone(w.want), Copies: []fsapi.Placement{writtenCopy(w.target.spec, w.parts)},
	}
}

// writtenCopy returns the copy that the successful parts form.
func writtenCopy(spec policy.Copy, writers []*partWriter) fsapi.Placement {
	p := fsapi.Placement{Tier: spec.Tier, K: spec.K, M: spec.M}
	if spec.K > 0 {
		p.Drives = make([]fsapi.DriveID, spec.K+spec.M)
	}
	for i, r := range writers {
		switch {
		case r == nil || r.err != nil:
		case spec.K > 0:
			p.Drives[i] = r.d.Info().ID
		default:
			p.Drives = append(p.Drives, r.d.Info().ID)
		}
	}
	return p
}
