package local

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lostWrites records that a file lacks bytes which were written to it. It fails the next fsync by any handle and every rename
// over another file, and FindUnsaved lists it (D6). It ends when the bytes are written again, as by a client that returns,
// are truncated or deleted, or by AcceptLosses. Until then it pins its node, and lossrecord.go keeps it across restarts.
// Guarded by node.mu.
//
// Only writes that were on another node, or in the kernel's cache, are ever given up. Data in this process's memory stays
// there until it is stored.
type lostWrites struct {
	ranges   []byteRange
	err      error // of kind fsapi.Lost
	reported bool  // by an fsync
	byMount  bool  // else an upload wrote them, whose client was told of no success, or NBD, which has diskRecord

	since     time.Time // snapshots from then on may have the incomplete file
	inherited bool      // an earlier server has recorded all of it
}

// lossLocked returns n's lost writes, or nil. REQUIRES n.mu.
func (n *node) lossLocked() *lostWrites {
	if n.flushErr == nil {
		return nil
	}
	return n.flushErr.lost
}

// addLossLocked merges l with n's earlier loss. REQUIRES n.mu.
func (n *node) addLossLocked(l lostWrites) {
	if n.flushErr == nil {
		n.flushErr = &writebackError{}
	}
	if earlier := n.flushErr.lost; earlier != nil {
		l.ranges, l.byMount = append(l.ranges, earlier.ranges...), l.byMount || earlier.byMount
		if earlier.since.Before(l.since) {
			l.since = earlier.since
		}
	} else {
		n.pin()
	}
	n.flushErr.lost = &l
}

// ReportLoss durably records that another node has given up acknowledged writes to a file. Only Off and N of the ranges
// count. It does nothing if the file is deleted, or has the version that the last of those writes gave it. since is
// when the first was acknowledged.
func (fs *FS) ReportLoss(ctx context.Context, ino fsapi.Ino, last fsapi.ContentVersion, since time.Time, ranges []vfs.StagedRange) error {
	n, err := fs.names.pinNode(ctx, ino)
	if isMissingInode(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer n.unpin()
	l := lostWrites{err: errWritesLost, byMount: true, since: since}
	for i := range ranges {
		l.ranges = appendRange(l.ranges, byteRange{ranges[i].Off, ranges[i].End()})
	}
	n.mu.Lock()
	wasWritten := n.in.Skew != 0 // a first write in the instant of the creation leaves the version as it is
	hasAll := wasWritten && n.in.ContentVersion() == last
	if hasAll || n.gone || n.typ != fsapi.TypeRegular || len(l.ranges) == 0 {
		n.mu.Unlock()
		return nil
	}
	n.addLossLocked(l)
	fs.writeback.outdateLossRecordLocked(n)
	n.mu.Unlock()
	fs.writeback.warnAbout(ino, "a file lacks writes of a 9P client whose node lost its session: write it again")
	if err := fs.writeback.saveLossRecord(n); err != nil {
		return err
	}
	return fs.o.Meta.Sync(ctx)
}

// RecordLoss records that a mount's kernel has dropped cached bytes of an open file, because writing them failed with
// cause. It waits for no storage: the record is saved in the background, and at the latest by the next flush.
func (fs *FS) RecordLoss(ino fsapi.Ino, off, length int64, cause error) {
	wb := &fs.writeback
	n, err := fs.names.pinNode(wb.ctx, ino) // the open handle keeps it cached
	if err != nil {
		wb.warnAbout(ino, pagesRefused, "err", cause)
		return
	}
	defer n.unpin()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.gone {
		return
	}
	if n.lossLocked() == nil {
		wb.warnAbout(ino, pagesRefused, "err", cause)
	}
	n.addLossLocked(lostWrites{err: errWritesLost, byMount: true, since: wb.now()})
	l := n.lossLocked()
	others := subtractPieces(l.ranges, []vfs.StagedRange{{Off: off, N: length}}) // the same page may fail again and again
	l.ranges = appendRange(others, byteRange{off, off + length})
	_, awaitsSave := wb.lossRecords.outdated.Load(n)
	wb.outdateLossRecordLocked(n)
	if !awaitsSave && !wb.closed.Load() {
		wb.tasks.Go(func() { _ = wb.saveLossRecord(n) }) // flushVolume tries again
	}
}

const pagesRefused = "a file lacks changes that were refused when the kernel wrote them back: write it again"

var errWritesLost = fsapi.Errorf(fsapi.Lost, "writes to the file were refused, or lost when a node failed: write it again")

// dropLostWritesLocked discards the staged writes of a session that has ended, and whose node no longer has them. The file
// reverts to its earlier content or size there. REQUIRES n.mu.
func (wb *writeback) dropLostWritesLocked(n *node, err error) {
	first, lost := n.staged[0], n.stagedIn(0, fsapi.MaxFileSize)
	if lost[len(lost)-1].End() == n.in.Size {
		size := max(lost[0].Off, min(n.committedSize, n.truncatedAt()))
		if n.data != nil {
			for _, r := range n.data.ranges(0, n.in.Size) {
				size = max(size, r.end)
			}
		}
		n.in.Size = min(n.in.Size, size)
		n.dirtyAttrs |= attrSize
	}
	n.truncateStagedLocked(0)

	// Like a partial flush, this is content that no caller has seen (N2 in counter.go). Its version lets the writer's
	// vfs.Lineage recognize the file, and replay the writes in place.
	n.in.Change = nextPartialCounter(n.in.Change)
	n.in.SetContentVersion(vfs.PartialContentVersion(first.version, n.in.Change))
	n.dirtyAttrs |= attrChange | attrMtime

	wb.recordErrorLocked(n, err)
	var ranges []byteRange
	for i := range lost {
		ranges = appendRange(ranges, byteRange{lost[i].Off, lost[i].End()})
	}
	n.addLossLocked(lostWrites{ranges: ranges, err: err, byMount: first.byMount, since: wb.now()})
	wb.outdateLossRecordLocked(n)
	wb.warnAbout(n.ino, "a file lacks writes that were staged on a node that is gone; their client sends them again if it returns", "from", lost[0].Off, "err", err)
}

// supersedeLossLocked records that [off, end) has been written or truncated, so that lost bytes there no longer matter.
// REQUIRES n.mu.
func (wb *writeback) supersedeLossLocked(n *node, off, end int64) {
	l := n.lossLocked()
	if l == nil {
		return
	}
	l.ranges = subtractPieces(l.ranges, []vfs.StagedRange{{Off: off, N: end - off}})
	wb.outdateLossRecordLocked(n)
	if len(l.ranges) > 0 {
		return
	}
	if fsapi.KindOf(n.flushErr.err) == fsapi.Lost { // the fsync that ends a replay must succeed
		n.flushErr.err = nil
	}
	n.flushErr.lost = nil
	n.unpin()
	if !wb.closed.Load() { // no flush follows a deletion or a restore
		wb.tasks.Go(func() { _ = wb.saveLossRecord(n) }) // flushVolume tries again
	}
}

// endLossByRestore follows the restore of n from a snapshot. A snapshot from after the loss repairs nothing.
func (fs *FS) endLossByRestore(ctx context.Context, n *node, id fsapi.SnapshotID) error {
	n.mu.RLock()
	l := n.lossLocked()
	n.mu.RUnlock()
	if l == nil {
		return nil
	}
	snapshot, err := fs.o.Meta.SnapshotByID(ctx, fs.vol, id)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lossLocked() == l && snapshot.Created.Before(l.since) {
		fs.writeback.supersedeLossLocked(n, 0, fsapi.MaxFileSize)
	}
	return nil
}

// AcceptLosses ends the losses that CheckIntact reports, and logs each file. The files stay as they are, so it also works
// for old versions and under retention. The next FlushAll stores the change.
func (fs *FS) AcceptLosses() {
	if fs.o.ReadOnly { // only the server that writes can change the records
		return
	}
	for _, n := range fs.names.nodes.pinReferenced() {
		n.mu.Lock()
		if l := n.lossLocked(); l != nil && l.byMount {
			fs.writeback.supersedeLossLocked(n, 0, fsapi.MaxFileSize)
			fs.writeback.warnAbout(n.ino, "an administrator has accepted that a file lacks writes")
		}
		n.mu.Unlock()
		n.unpin()
	}
}

// takeLoss returns the error of lost writes that no fsync has reported yet.
func (f *file) takeLoss() error {
	n := f.n
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.lossLocked()
	if l == nil || l.reported || f.seenLoss == l {
		return nil
	}
	f.seenLoss = l
	// The 9P door also syncs at a close, whose error Linux drops. So the next handle must report the loss again.
	if door := f.cred.Door.Name; door != "9p" && !strings.HasSuffix(door, ":9p") {
		l.reported = true
		f.fs.writeback.outdateLossRecordLocked(n)
	}
	return l.err
}

// checkIntact returns fsapi.Lost if n lacks writes, and so must not replace another file. n may be nil.
func (n *node) checkIntact() error {
	if n == nil {
		return nil
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	if l := n.lossLocked(); l != nil {
		return fmt.Errorf("%q is incomplete, and replaces no other file until it is written again: %w", n.in.Name, l.err)
	}
	return nil
}

// warnAbout logs a warning with the path of a file. It finds the path in the background, so the caller may hold any lock.
func (wb *writeback) warnAbout(ino fsapi.Ino, msg string, args ...any) {
	warn := func() {
		path, _ := wb.pathOf(ino) // empty if the file has no name
		wb.o.Log.With("path", path, "ino", ino).Warn(msg, args...)
	}
	if wb.closed.Load() { // no task may start, and pathOf fails without taking a lock
		warn()
		return
	}
	wb.tasks.Go(warn)
}
