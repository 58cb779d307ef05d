package local

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// An outage finds the files of a closeWindow in memory, where they must not stay (D33). Once they are overdue, their batches are
// diverted: they give up on the drives, and store the same pieces in the journal. They commit as usual, so those who wait for
// them see no error. Packing takes the data to its drives later, and syncs wait for that: see rescuedSet.

// errDiverted ends the context of a diverted batch.
var errDiverted = errors.New("the data goes to the journal")

var errJournalFull = fsapi.Errorf(fsapi.NoSpace, "the journal is full")

// rescueTxBytes is how many bytes one transaction adds to the journal, unless a single piece is larger.
const rescueTxBytes = 4 << 20

// canRescue reports whether the journal can stand in for drives. A log in a bucket shares their line.
func (v *volume) canRescue() bool {
	o := v.o.Outages
	return o != nil && o.JournalRoom != nil && !o.LogInBucket
}

// rescueLimit returns how many bytes a closeWindow may hold, as far as a rescue is concerned.
func (v *volume) rescueLimit() int64 {
	if !v.canRescue() {
		return math.MaxInt64
	}
	return v.o.Outages.JournalRoom(v.ctx) / 2 // small syncs and other windows need room, too
}

// rescueOverdueFiles starts the rescue of a window's overdue files, until done is closed. It never waits for a drive.
func (wb *writeback) rescueOverdueFiles(w *closeWindow, done <-chan struct{}) {
	for {
		select {
		case <-wb.o.Clock.After(closeSlack / 2):
		case <-done:
			return
		}
		overdue := w.overdue()
		if len(overdue) == 0 {
			continue
		}
		var files []closedFile
		room := wb.o.Outages.JournalRoom(wb.ctx)
		for _, c := range overdue {
			if c.beginRescue(room) {
				files = append(files, c)
			}
		}
		if len(files) > 0 {
			wb.tasks.Go(func() { wb.rescue(files) })
		}
	}
}

// beginRescue diverts the running and future batches of a file. It returns false if the file is stored, is being rescued, or
// does not fit into room bytes of journal.
func (c *closedFile) beginRescue(room int64) bool {
	if c.isStored() {
		return false
	}
	n := c.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.rescueChange != 0 || n.dirtyBytesLocked() > room {
		return false
	}
	for _, l := range n.flushes {
		f := l.batch
		if f.cancel == nil || !f.reserveJournal(f.collectedBytes.Load(), room) { // its drives are its only chance
			return false
		}
		f.divert()
	}
	n.rescueChange = c.change
	return true
}

// reserveJournal raises the batch's reservation to bytes, unless those of all batches would exceed room. Safe for concurrent use.
func (f *flushBatch) reserveJournal(bytes, room int64) bool {
	o := f.wb.o.Outages
	o.mu.Lock()
	defer o.mu.Unlock()
	more := max(bytes-f.reservedBytes, 0)
	if more > 0 && o.reservedBytes+more > room {
		return false
	}
	o.reservedBytes += more
	f.reservedBytes += more
	return true
}

// releaseJournal ends the reservation of a batch that has left its nodes.
func (f *flushBatch) releaseJournal() {
	if o := f.wb.o.Outages; o != nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.reservedBytes -= f.reservedBytes
		f.reservedBytes = 0
	}
}

// rescue makes one attempt to store files after beginRescue.
func (wb *writeback) rescue(files []closedFile) {
	wb.o.Outages.probe()
	for group := range slices.Chunk(files, maxFlushGroup) {
		wb.flushClosedFiles(group, false)
		for _, c := range group {
			c.n.mu.Lock()
			c.n.rescueChange = 0
			c.n.mu.Unlock()
		}
	}
}

// divert makes the batch give up on its drives, unless they have stored it. Safe for concurrent use.
func (f *flushBatch) divert() {
	if f.cancel != nil {
		f.cancel(errDiverted)
	}
}

func (f *flushBatch) isDiverted() bool {
	return f.ctx != nil && errors.Is(context.Cause(f.ctx), errDiverted)
}

// finishBlobs is BlobBatch.Finish, but fails if the batch is diverted first.
func (f *flushBatch) finishBlobs(mode blob.Mode) (*fsapi.StoredData, error) {
	blobs := f.blobs
	if f.isDiverted() { // blobs may lack pieces
		f.awaitUnlessDiverted(blobs.Abort)
		return nil, errDiverted
	}
	var stored *fsapi.StoredData
	var err error
	finish := func() { stored, err = blobs.Finish(f.wb.ctx, mode) }
	if mode == blob.Auto && f.bytes <= maxJournaledBytes { // a small fsync is not worth a goroutine
		finish()
	} else {
		f.awaitUnlessDiverted(finish)
	}
	// Even a success does not count: cancelled probes make the healthy copies of duplicates look lost (D21).
	if f.isDiverted() {
		return nil, errDiverted // the orphan sweep removes what it may yet write
	}
	return stored, err
}

// awaitUnlessDiverted runs the last call of f.blobs, which a diverted batch leaves running: even a cancelled call waits for a
// hung drive, to clean up. The batch is sealed, and the caller holds no node.mu.
func (f *flushBatch) awaitUnlessDiverted(call func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		call()
	}()
	select {
	case <-done:
		return
	case <-f.ctx.Done():
	}
	if !f.isDiverted() { // the volume is closing
		<-done
		return
	}
	for _, l := range f.inodes {
		l.n.mu.Lock()
		for _, p := range l.pieces {
			p.pg.abandoned = true
		}
		l.n.mu.Unlock()
	}
}

// commitDiverted stores and commits the pieces of a diverted batch. If the journal cannot take them, it goes back to the drives.
func (f *flushBatch) commitDiverted(mode blob.Mode) (kv.Seq, error) {
	f.wb.windows.of(f.policy).noteFailure()
	seq, err := f.commitToJournal()
	if errors.Is(err, fsapi.Conflict) { // a sweep was under way
		seq, err = f.commitToJournal()
	}
	if err == nil {
		f.wb.o.Log.Info("the drives have not stored closed files in time, so the journal has taken them", "files", len(f.inodes), "bytes", f.bytes)
		return seq, nil
	}
	if kind := fsapi.KindOf(err); kind != fsapi.NoSpace && kind != fsapi.Busy && kind != fsapi.Conflict {
		return 0, err // the metadata has failed, which the drives cannot cure
	}
	f.wb.o.Log.Warn("closed files stay in memory until their drives store them", "files", len(f.inodes), "err", err)
	stored, err := f.storeWithoutDedup(mode)
	if err != nil {
		return 0, err
	}
	return f.commitWithRetry(stored, mode)
}

func (f *flushBatch) commitToJournal() (kv.Seq, error) {
	if !f.reserveJournal(f.bytes, f.wb.o.Outages.JournalRoom(f.wb.ctx)) {
		return 0, errJournalFull
	}
	if pause := f.wb.o.Outages.PauseSweeps; pause != nil { // a growing journal prompts sweeps, which would undo each attempt
		resume := pause()
		defer resume()
	}
	stored, err := f.storeInJournal()
	if err != nil {
		return 0, err
	}
	return f.wb.commit(f.inodes, stored)
}

// inodePiece is a piece with its file.
type inodePiece struct {
	flushPiece
	ino fsapi.Ino
}

// storeInJournal records the chunks of all pieces in the journal, and returns only their extents: a batch may be too large for
// one transaction. Until the commit they are unreferenced, so that it conflicts with a sweep as it does for any duplicate (D1).
func (f *flushBatch) storeInJournal() (*fsapi.StoredData, error) {
	var pieces []inodePiece
	for _, l := range f.inodes {
		for _, p := range l.pieces {
			pieces = append(pieces, inodePiece{p, l.n.ino})
		}
	}
	all := &fsapi.StoredData{}
	for len(pieces) > 0 {
		count, bytes := 1, len(pieces[0].data)
		for count < len(pieces) && bytes+len(pieces[count].data) <= rescueTxBytes {
			bytes += len(pieces[count].data)
			count++
		}
		if f.wb.o.Outages.JournalRoom(f.wb.ctx) < int64(bytes) { // small syncs and other programs take room without reserving it
			return nil, errJournalFull
		}
		extents, err := f.journalPieces(pieces[:count])
		if err != nil {
			return nil, err
		}
		all.Extents = append(all.Extents, extents...)
		pieces = pieces[count:]
	}
	return all, nil
}

// journalPieces records the chunks of pieces in one transaction.
func (f *flushBatch) journalPieces(pieces []inodePiece) ([]fsapi.FileExtent, error) {
	wb, class := f.wb, f.policy.class
	class.JournalOnly = true
	b := wb.o.Blob.NewBatch(wb.ctx, wb.vol, class)
	defer b.Abort()
	for _, p := range pieces {
		if _, err := b.AddNew(wb.ctx, p.ino, p.off, p.data, false); err != nil {
			return nil, err
		}
	}
	stored, err := b.Finish(wb.ctx, blob.Auto)
	if err != nil {
		return nil, err
	}
	if err := wb.updateSharedEvenIfFrozen(func(tx *meta.Tx) error { return tx.RecordStored(stored) }); err != nil {
		return nil, err
	}
	if first := wb.rescued.add(f.policy, stored.Extents); first {
		wb.tasks.Go(wb.packRescuedSoon)
	}
	return stored.Extents, nil
}
