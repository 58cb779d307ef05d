package local

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// flushBatch is one unit of write-back, for one file or for many small ones with the same storage policy. It stores the data in one
// blob batch and only then commits one metadata transaction, so metadata never refers to missing data (D1). The goroutine that
// fills it holds node.flushMu of all its files. Once it is sealed, only the goroutine that runs it may touch it.
type flushBatch struct {
	wb               *writeback
	policy           *effectivePolicy
	blobs            BlobBatch
	inodes           []*inodeFlush
	bytes            int64         // in pieces
	started          time.Time     // when the first piece was added
	prev             *flushBatch   // an earlier batch of the same file that must commit first, or nil
	done             chan struct{} // closed on completion; err is valid then
	err              error
	callerHandlesErr bool // completeFlush does not record an error: the batch's creator handles it
}

// inodeFlush is one inode's part of a flushBatch.
type inodeFlush struct {
	batch       *flushBatch
	n           *node
	truncateAt  int64      // stored extents from here on are deleted first, unless it is noTruncate
	coveredSize int64      // a file size whose data is all in this or earlier flushes; 0: unknown; guarded by n.mu
	attrMask    attrMask   // which fields of attr are stored; guarded by n.mu
	attr        fsapi.Attr // as of when the batch was sealed
	door        string     // for the change event
	// coveredChange is a change counter whose dirty data is all in this or earlier flushes, or 0. Guarded by n.mu.
	coveredChange uint64
	minChange     uint64 // the stored counter must exceed it (N4 in counter.go)
	// lastAppend is a session's last append if this flush may contain some of it, or nil.
	lastAppend *replayableWrites
	pieces     []flushPiece      // sorted within each call of collectLocked
	staged     []vfs.StagedWrite // the staged writes that pieces come from; guarded by n.mu
	blocks     []*dirtyBlock     // the blocks that pieces come from; guarded by n.mu
	committed  *meta.Inode       // result of the transaction; nil: the inode is gone
}

// flushPiece is a contiguous file range that was passed to the blob batch.
type flushPiece struct {
	off       int64
	data      []byte
	pg        *page // holds data; the piece owns one reference
	stagedLen int64 // replaces data if the bytes are staged on another machine
}

func (p *flushPiece) end() int64 { return p.off + int64(len(p.data)) + p.stagedLen }

func (wb *writeback) newFlushBatch(pol *effectivePolicy) *flushBatch {
	return &flushBatch{
		wb: wb, policy: pol, started: wb.now(), done: make(chan struct{}),
		blobs: wb.o.Blob.NewBatch(wb.ctx, wb.vol, pol.class),
	}
}

// addInodeLocked adds n to the batch. REQUIRES n.flushMu, n.mu.
func (f *flushBatch) addInodeLocked(n *node) *inodeFlush {
	l := &inodeFlush{batch: f, n: n, truncateAt: noTruncate}
	f.inodes = append(f.inodes, l)
	n.flushes = append(n.flushes, l)
	return l
}

// collectResult says how far collectLocked got.
type collectResult uint8

const (
	collectedAll  collectResult = iota // nothing dirty is left
	collectedSome                      // call again
	needsNewBatch                      // the rest overwrites or truncates data of this batch
)

// collectLocked turns up to maxBytes of dirty data into pieces, appends them to f and returns them. REQUIRES n.flushMu, n.mu.
func (f *inodeFlush) collectLocked(ps *pagePool, maxBytes int64) (pieces []flushPiece, res collectResult) {
	d := f.n.data
	if d == nil {
		f.coveredSize, f.coveredChange = f.n.sizeBeforeStaged(), f.n.in.Change
		return nil, collectedAll
	}
	f.coveredSize = 0
	if d.truncateAt != noTruncate {
		if len(f.pieces) > 0 {
			return nil, needsNewBatch
		}
		if d.truncateAt < f.n.tail.end {
			f.n.tail = fileTail{}
		}
		f.truncateAt, d.truncateAt = min(f.truncateAt, d.truncateAt), noTruncate
	}
	blocks := d.takeDirtyBlocks()
	s := pieceBuilder{ps: ps, maxBytes: maxBytes}
	i := 0
	for ; i < len(blocks); i++ {
		b := blocks[i]
		if b.flush == f && b.flushedTo == 0 {
			res = needsNewBatch
			break
		}
		if !s.addBlock(b) {
			res = collectedSome
			break
		}
	}
	d.toFlush = append(d.toFlush, blocks[i:]...)
	s.finishPiece()
	for _, b := range blocks[:i] {
		d.unflushedBytes -= b.unflushedBytes()
		b.dirty, b.flush = false, f
	}
	f.blocks = append(f.blocks, blocks[:i]...)
	f.pieces = append(f.pieces, s.out...)
	if res == collectedAll {
		f.coveredSize, f.coveredChange = f.n.sizeBeforeStaged(), f.n.in.Change
	}
	return s.out, res
}

// pieceBuilder joins adjacent block spans into pieces, because the chunker needs each file range as one slice. It
// copies only spans that are not already contiguous in memory.
type pieceBuilder struct {
	ps       *pagePool
	maxBytes int64
	out      []flushPiece
	outBytes int64
	run      []blockSpan // adjacent in the file; they become the next piece
	runBytes int64
	// run[tailStart:] is contiguous in memory, and tailBytes long.
	tailStart int
	tailBytes int64
}

type blockSpan struct {
	b      *dirtyBlock
	lo, hi int32
}

func (s *blockSpan) off() int64 { return s.b.idx<<blockShift + int64(s.lo) }

func (s *blockSpan) len() int32 { return s.hi - s.lo }

// followsInMemory reports whether s begins in memory where q ends.
func (s *blockSpan) followsInMemory(q *blockSpan) bool {
	return s.b.pg == q.b.pg && s.b.pageOffset(s.lo) == q.b.pageOffset(q.hi)
}

// addBlock adds all unflushed bytes of b, or none. It returns false if they exceed the limit, or would force a long
// contiguous run to be copied.
func (pb *pieceBuilder) addBlock(b *dirtyBlock) bool {
	if n := b.unflushedBytes(); pb.outBytes+pb.runBytes > 0 && pb.outBytes+pb.runBytes+n > pb.maxBytes {
		return false
	}
	begun := false
	for _, sp := range b.spans {
		p := blockSpan{b, max(sp.lo, b.flushedTo), sp.hi}
		if p.lo >= p.hi {
			continue
		}
		adjoins := len(pb.run) > 0 && pb.run[0].off()+pb.runBytes == p.off()
		contiguous := adjoins && p.followsInMemory(&pb.run[len(pb.run)-1])
		if adjoins && !contiguous && !begun && pb.tailBytes >= pb.maxBytes/2 {
			return false
		}
		if !adjoins {
			pb.finishPiece()
		}
		if !contiguous {
			pb.tailStart, pb.tailBytes = len(pb.run), 0
		}
		pb.run = append(pb.run, p)
		pb.runBytes += int64(p.len())
		pb.tailBytes += int64(p.len())
		begun = true
	}
	return true
}

func (pb *pieceBuilder) finishPiece() {
	if len(pb.run) == 0 {
		return
	}
	pg, at := pb.makeContiguous()
	pb.out = append(pb.out, flushPiece{off: pb.run[0].off(), pg: pg, data: pg.mem[at : int64(at)+pb.runBytes : int64(at)+pb.runBytes]})
	pb.outBytes += pb.runBytes
	pb.run, pb.runBytes, pb.tailStart, pb.tailBytes = pb.run[:0], 0, 0, 0
}

// makeContiguous returns a new reference to a page that holds the whole run, and the run's offset in it.
func (pb *pieceBuilder) makeContiguous() (pg *page, at int32) {
	last := &pb.run[pb.tailStart]
	pg, at = last.b.pg, last.b.pageOffset(last.lo)
	before := int32(pb.runBytes - pb.tailBytes)
	switch {
	case before == 0:
		pg.refs++
	case at == pg.head && before <= at: // into the head of the slab
		pg.refs++
		pg.head -= before
		at -= before
		pb.copyToSlab(pb.run[:pb.tailStart], pg, at)
	default:
		pg, at = pb.ps.getForFlush(int(pb.runBytes)), 0
		pb.copyToSlab(pb.run, pg, at)
		return pg, at
	}
	for _, p := range pb.run[pb.tailStart:] {
		p.b.pinnedTo = p.hi
	}
	return pg, at
}

// copyToSlab copies spans into a slab. A block that is copied entirely switches to the slab, so that its bytes are not
// in memory twice.
func (pb *pieceBuilder) copyToSlab(parts []blockSpan, slab *page, at int32) {
	for _, p := range parts {
		n := p.len()
		copy(slab.mem[at:at+n], p.b.bytes(p.lo, p.hi))
		pb.ps.copied.Add(int64(n))
		if len(p.b.spans) == 1 && p.lo == p.b.spans[0].lo {
			pb.ps.put(p.b.pg)
			slab.refs++
			p.b.pg, p.b.off, p.b.base, p.b.capacity, p.b.pinnedTo = slab, at, p.lo, n, p.hi
		}
		at += n
	}
}

// redirtyTail cuts the last piece to the n bytes that the blob batch accepted, and marks the rest dirty again.
func (f *inodeFlush) redirtyTail(ps *pagePool, n int) {
	nd := f.n
	nd.mu.Lock()
	defer nd.mu.Unlock()
	f.coveredSize, f.coveredChange = 0, 0
	last := &f.pieces[len(f.pieces)-1]
	from := last.off + int64(n)
	kept := len(f.blocks)
	for kept > 0 {
		b := f.blocks[kept-1]
		start := b.idx << blockShift
		if start+blockSize <= from || start >= last.end() {
			break
		}
		untouched := start+int64(b.firstByte()) >= from // none of it was taken
		b.pinnedTo = min(b.pinnedTo, int32(max(from-start, 0)))
		if !b.dropped {
			taken := int32(max(from-start, 0))
			if b.dirty { // written since it was collected
				taken = min(taken, b.flushedTo)
				nd.data.unflushedBytes -= b.unflushedBytes()
			}
			b.flushedTo = taken
			nd.data.markDirty(b)
			nd.data.unflushedBytes += b.unflushedBytes()
		}
		if !untouched {
			break
		}
		b.flush = nil
		kept--
	}
	clear(f.blocks[kept:])
	f.blocks = f.blocks[:kept]
	last.data = last.data[:n]
	if n == 0 {
		ps.put(last.pg)
		f.pieces = f.pieces[:len(f.pieces)-1]
	}
}

func (b *dirtyBlock) firstByte() int32 {
	if len(b.spans) == 0 {
		return blockSize
	}
	return b.spans[0].lo
}

// sealLocked fixes the attributes that this flush stores. REQUIRES n.mu.
func (f *inodeFlush) sealLocked() {
	n := f.n
	f.attrMask, f.attr, f.door, f.lastAppend = n.dirtyAttrs, n.in.Attr, n.lastWriteDoor, n.lastAppendInLocked(f.pieces)
	n.dirtyAttrs = 0
	if n.mayBeLogged {
		f.minChange = f.coveredChange
	}
	if f.truncateAt != noTruncate {
		f.attrMask |= attrSize // the truncation lowers the stored size
	}
	if n.gone && f.modifiesFile() { // its dirty size was discarded, but fsck sees an orphan until it is reclaimed
		f.attrMask, f.attr.Size = f.attrMask|attrSize, f.sizeAfter()
		return
	}
	if !n.hasDirtyDataLocked() {
		return
	}
	f.attrMask &^= attrChange              // the change counter is stored with the last of the data (N2 in counter.go)
	n.dirtyAttrs |= attrChange | attrMtime // and so does the content version
	if f.attrMask&attrSize == 0 {
		return
	}
	size := f.sizeAfter()
	// Some data is not in this flush. Store no size that covers it, or a crash would leave zeros in its place. If the
	// file was truncated after the batch was filled, the new size must wait for the flush that deletes the extents.
	// Otherwise, after a crash, extending the file would expose them.
	if size < f.attr.Size || n.data != nil && n.data.truncateAt != noTruncate && size != f.attr.Size {
		f.attr.Size = size
		n.dirtyAttrs |= attrSize
	}
}

// sizeAfter returns the size that covers the data of f and all earlier flushes, and no more. REQUIRES n.mu.
func (f *inodeFlush) sizeAfter() int64 {
	size := max(f.sizeBefore(), f.coveredSize) // a truncate may have made the file larger than its data, and fsync must store that size
	for _, p := range f.pieces {
		size = max(size, p.end())
	}
	return size
}

// sizeBefore returns the stored size after all earlier flushes and f's own truncation.
func (f *inodeFlush) sizeBefore() int64 {
	size := f.n.committedSize
	for _, p := range f.n.flushes {
		size = min(size, p.truncateAt)
		if p == f {
			break
		}
		if p.attrMask&attrSize != 0 {
			size = p.attr.Size
		}
	}
	return size
}

// isEmpty reports whether the batch would store nothing.
func (f *flushBatch) isEmpty() bool {
	for _, l := range f.inodes {
		if len(l.pieces) > 0 || l.attrMask != 0 || l.truncateAt != noTruncate {
			return false
		}
	}
	return true
}

// run stores the data as mode requires, commits the metadata after that of the previous batch (W2 in dirty.go), and
// completes the flush of each inode. It returns f.err.
func (f *flushBatch) run(mode blob.Mode) error {
	stored, err := f.blobs.Finish(f.wb.ctx, mode)
	if f.prev != nil {
		<-f.prev.done
		if f.prev.err != nil && err == nil {
			err = f.prev.err
		}
		f.prev = nil
	}
	var seq kv.Seq
	if err == nil {
		if start := f.wb.o.StartUploads; start != nil && f.policy.class.AckRemote {
			start(stored.Segments) // they may replace synced bytes, which a recovery lacks until the upload
		}
		seq, err = f.commitWithRetry(stored, mode)
	}
	if err == nil && (len(stored.Segments) > 0 || mode == blob.Segment || f.bytes > maxJournaledBytes) {
		f.wb.windows.of(f.policy).noteStored(f, stored.Segments)
	}
	f.complete(seq, err)
	return err
}

// complete records the outcome of the batch in each of its inodes, and wakes its waiters.
func (f *flushBatch) complete(seq kv.Seq, err error) {
	f.err, f.blobs = err, nil // node.lastBatch must not keep the pages alive
	f.wb.stats.countFlush(f)
	if err != nil && fsapi.KindOf(err) != fsapi.Stale { // the deletion of its file is no failure
		f.wb.windows.of(f.policy).noteFailure()
	}
	for _, l := range f.inodes {
		f.wb.completeFlush(l, seq, err)
		if err == nil { // before the waiters wake, so that their sync of the log covers it
			_ = f.wb.saveLossRecord(l.n) // until flushVolume tries again, the record only lists too much
		}
	}
	close(f.done)
}

// commitWithRetry commits the metadata. If garbage collection has meanwhile removed a deduplicated chunk, or a drive
// has left (meta.ErrDriveLeft), it stores all data again.
func (f *flushBatch) commitWithRetry(stored *fsapi.StoredData, mode blob.Mode) (seq kv.Seq, err error) {
	for try := 0; ; try++ {
		seq, err = f.wb.commit(f.inodes, stored)
		if err == nil || fsapi.KindOf(err) != fsapi.Conflict || try == 3 {
			return seq, err
		}
		if stored, err = f.storeWithoutDedup(mode); err != nil {
			return 0, err
		}
	}
}

func (f *flushBatch) storeWithoutDedup(mode blob.Mode) (*fsapi.StoredData, error) {
	ctx := f.wb.ctx
	b := f.wb.o.Blob.NewBatch(ctx, f.wb.vol, f.policy.class)
	defer b.Abort()
	for _, l := range f.inodes {
		for _, p := range l.pieces {
			if _, err := b.AddNew(ctx, l.n.ino, p.off, p.data, false); err != nil {
				return nil, err
			}
		}
	}
	return b.Finish(ctx, mode)
}

// truncateExtentsPerTx is how many extents one transaction removes.
const truncateExtentsPerTx = 4096

// commit records the extents and attributes of all inodes in one transaction. It skips deleted inodes.
func (wb *writeback) commit(inodes []*inodeFlush, stored *fsapi.StoredData) (kv.Seq, error) {
	for _, l := range inodes {
		if err := wb.saveLossRecord(l.n); err != nil { // first, or a crash could leave an incomplete file without its record
			return 0, err
		}
		if err := wb.truncateInSteps(l); err != nil {
			return 0, err
		}
	}
	byIno := map[fsapi.Ino][]fsapi.Extent{}
	for _, e := range stored.Extents {
		byIno[e.Ino] = append(byIno[e.Ino], e.Extent)
	}
	wb.gate.RLock()
	defer wb.gate.RUnlock()
	return wb.updateEvenIfFrozen(func(tx *meta.Tx) error {
		tx.SkipQuotas()
		if err := tx.RecordStored(stored); err != nil {
			return err
		}
		for _, l := range inodes {
			l.committed = nil
			err := wb.commitInode(tx, l, byIno[l.n.ino])
			if err != nil && fsapi.KindOf(err) != fsapi.Stale {
				return err
			}
		}
		return nil
	})
}

// truncateInSteps deletes all but the last few truncated extents in separate transactions, so that no transaction grows
// with the file.
func (wb *writeback) truncateInSteps(l *inodeFlush) error {
	if l.truncateAt == noTruncate || l.n.storedSize()-l.truncateAt <= truncateExtentsPerTx*minPageSize {
		return nil
	}
	for at := int64(fsapi.MaxFileSize); at > l.truncateAt; {
		ceiling := at
		err := wb.updateSharedEvenIfFrozen(func(tx *meta.Tx) error {
			in, err := tx.Inode(l.n.ino)
			if err != nil {
				return err
			}
			if in.Used == 0 && in.Size <= l.truncateAt {
				at = l.truncateAt
				return nil
			}
			if at, err = meta.ContinueTruncation(tx, in, l.truncateAt, ceiling, truncateExtentsPerTx); err != nil || at <= l.truncateAt {
				at = l.truncateAt
				return errRollback // the last step goes with the rest, in commitInode
			}
			in.Size = min(in.Size, at)
			in.Change = nextPartialCounter(max(in.Change, l.n.counterFloor())) - 1 // SetInode adds 1
			wb.logChange(tx, l.changeEvent(nil))
			return tx.SetInode(in)
		})
		switch {
		case errors.Is(err, errRollback), err != nil && fsapi.KindOf(err) == fsapi.Stale:
			return nil
		case err != nil:
			return err
		}
	}
	return nil
}

func (wb *writeback) commitInode(tx *meta.Tx, l *inodeFlush, exts []fsapi.Extent) error {
	in, err := l.n.loadStored(tx)
	if err != nil {
		return err
	}
	change := in.Change
	if l.truncateAt != noTruncate {
		if _, err := tx.TruncateExtents(in, l.truncateAt, math.MaxInt); err != nil {
			return err
		}
		in.Size = min(in.Size, l.truncateAt)
	}
	ranges := l.ranges()
	slices.SortFunc(exts, func(a, b fsapi.Extent) int { return cmp.Compare(a.Off, b.Off) })
	replaced := make([]meta.ExtentRange, len(ranges))
	for k, r := range ranges {
		i := 0
		for i < len(exts) && exts[i].Off < r.end {
			i++
		}
		replaced[k], exts = meta.ExtentRange{Off: r.off, End: r.end, Extents: exts[:i]}, exts[i:]
	}
	if err := meta.SetExtentRanges(tx, in, replaced); err != nil {
		return err
	}
	overlayAttrs(&in.Attr, &l.attr, l.attrMask)
	switch {
	case l.attrMask&attrChange != 0:
		change = max(change+1, l.attr.Change)
	case l.modifiesFile():
		change = nextPartialCounter(max(change, l.n.counterFloor(), l.minChange))
		if l.attrMask&attrMtime != 0 {
			in.SetContentVersion(vfs.PartialContentVersion(in.ContentVersion(), change))
		}
	}
	in.Change = change - 1 // SetInode adds 1
	if err := tx.SetInode(in); err != nil {
		return err
	}
	if l.lastAppend != nil {
		if err := tx.SetAppliedWrites(l.lastAppend.session, in.Ino, l.lastAppend.applied); err != nil {
			return err
		}
	}
	if len(ranges) > 0 || l.truncateAt != noTruncate || l.modifiesFile() && l.attrMask&attrChange == 0 { // followers must learn of every partial flush
		wb.logChange(tx, l.changeEvent(ranges))
	}
	l.committed = in
	return nil
}

// modifiesFile reports whether the flush stores more than an access time.
func (f *inodeFlush) modifiesFile() bool {
	return f.attrMask&^attrAtime != 0 || len(f.pieces) > 0 || f.truncateAt != noTruncate
}

// ranges returns the ranges of the pieces, sorted and merged.
func (f *inodeFlush) ranges() []byteRange {
	rs := make([]byteRange, 0, len(f.pieces))
	for _, p := range f.pieces {
		rs = append(rs, byteRange{p.off, p.end()})
	}
	slices.SortFunc(rs, func(a, b byteRange) int { return cmp.Compare(a.off, b.off) })
	out := rs[:0]
	for _, r := range rs {
		out = appendRange(out, r)
	}
	return out
}

func (f *inodeFlush) changeEvent(ranges []byteRange) fsapi.Change {
	c := fsapi.Change{Kind: fsapi.ChangeContent, Ino: f.n.ino, Type: fsapi.TypeRegular, Door: f.door, Len: -1}
	if len(ranges) == 0 {
		if c.Off = f.truncateAt; c.Off == noTruncate {
			c.Off = f.attr.Size
		}
		return c
	}
	c.Off = min(ranges[0].off, f.truncateAt)
	if f.truncateAt == noTruncate {
		c.Len = ranges[len(ranges)-1].end - c.Off
	}
	return c
}
