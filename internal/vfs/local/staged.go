package local

import (
	"context"
	"errors"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// A large write at another cluster node is staged: its bytes stay in that machine's buffer (package vfs/relay), and the leader
// records only the range. Write-back has that machine store the bytes (offload.go), or fetches them (fetch.go).
//
//   - W3: the staged writes of a file are listed and stored in the order in which they were made. They are newer than
//     any dirty bytes that they overlap.

// stagedWrite is the leader's record of one staged write.
type stagedWrite struct {
	vfs.StagedWrite
	seq        uint64        // increases across the volume
	skip       int64         // offset in Bytes of Off, after an early flush has stored the start
	sizeBefore int64         // file size before the write, lowered by later truncations
	flush      *inodeFlush   // the flush that is storing it, or nil
	flushEnd   int64         // the file offset up to which flush stores it
	triedEarly bool          // an early flush has begun at Off: see earlyflush.go
	total      *atomic.Int64 // offloadTable.bytes, which counts N

	version fsapi.ContentVersion // of the file after the write
	byMount bool                 // see lostWrites
}

// maxStagedWrites limits the staged writes of a file, because every read and write scans them.
const maxStagedWrites = 1024

// errStaged reports that staged writes must be stored or fetched first.
var errStaged = errors.New("bytes of the file are on another machine")

// stagedIn returns the newest staged bytes in [off, end), sorted. REQUIRES n.mu.
func (n *node) stagedIn(off, end int64) []vfs.StagedRange {
	return visiblePieces(n.ino, n.staged, off, end)
}

// visiblePieces returns the parts of writes in [off, end) that no later write covers, sorted.
func visiblePieces(ino fsapi.Ino, writes []stagedWrite, off, end int64) (list []vfs.StagedRange) {
	for k := len(writes) - 1; k >= 0; k-- {
		p := &writes[k]
		at, last := max(p.Off, off), min(p.End(), end)
		if at >= last {
			continue
		}
		for i := sort.Search(len(list), func(i int) bool { return list[i].End() > at }); at < last; i++ {
			to := last
			if i < len(list) {
				to = min(to, list[i].Off)
			}
			if at < to {
				list = slices.Insert(list, i, vfs.StagedRange{Ino: ino, Off: at, N: to - at, DataOff: p.skip + at - p.Off, Bytes: p.Bytes})
			}
			at = list[i].End()
		}
	}
	return list
}

// subtractPieces returns the parts of gaps that pieces do not cover. Both must be sorted.
func subtractPieces(gaps []byteRange, pieces []vfs.StagedRange) []byteRange {
	if len(pieces) == 0 {
		return gaps
	}
	var left []byteRange
	for _, g := range gaps {
		for i := range pieces {
			if p := &pieces[i]; p.Off < g.end && p.End() > g.off {
				left = appendRange(left, byteRange{g.off, p.Off})
				g.off = p.End()
			}
		}
		left = appendRange(left, g)
	}
	return left
}

// mustDrainStaged reports whether staged writes must be stored before [off, end) becomes dirty: those that it
// overlaps, and those below it that extend the file. If the range were stored first, a crash would leave zeros in their
// place. REQUIRES n.mu.
func (n *node) mustDrainStaged(off, end int64) bool {
	if len(n.staged) == 0 {
		return false
	}
	from := min(off, n.committedSize, n.truncatedAt())
	return slices.ContainsFunc(n.staged, func(w stagedWrite) bool { return w.Off < end && w.End() > from })
}

// isStaged reports whether a staged write of n still refers to b. REQUIRES n.mu.
func (n *node) isStaged(b vfs.StagedData) bool {
	return slices.ContainsFunc(n.staged, func(w stagedWrite) bool { return w.Bytes == b })
}

// hasUnflushedStaged reports whether some staged write is not part of a flush. REQUIRES n.mu.
func (n *node) hasUnflushedStaged() bool {
	return len(n.staged) > 0 && n.staged[len(n.staged)-1].flush == nil
}

// sizeBeforeStaged returns the file size without the staged writes that are not part of a flush. REQUIRES n.mu.
func (n *node) sizeBeforeStaged() int64 {
	if i := slices.IndexFunc(n.staged, func(w stagedWrite) bool { return w.flush == nil }); i >= 0 {
		return n.staged[i].sizeBefore
	}
	return n.in.Size
}

// StageWrite records a write whose bytes stay on another machine, at p.Off or, for an append, at the end of the file.
// It returns that offset. If ok is false, nothing was written and the caller must send the bytes.
func (fs *FS) StageWrite(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, appends bool, p vfs.StagedWrite) (off int64, ok bool, err error) {
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return 0, false, err
	}
	defer n.unpin()
	var version versionGuard
	err = fs.retryWrite(ctx, c, n, &version, func(ctx context.Context) (err error) {
		off, ok, err = fs.tryStageWrite(ctx, c, n, &version, appends, p)
		if errors.Is(err, errUnsavedVersion) && c.Door.Role != fsapi.RoleMount {
			return nil // only the handle of a request knows whether it has preserved the version
		}
		return err
	})
	return off, ok, err
}

func (fs *FS) tryStageWrite(ctx context.Context, c *fsapi.Cred, n *node, g *versionGuard, appends bool, p vfs.StagedWrite) (off int64, ok bool, err error) {
	if p.Off < 0 || p.Off > fsapi.MaxFileSize-p.N {
		return 0, false, nil // the ordinary write reports the error
	}
	if err := fs.admission.admitWrite(ctx, n, writeOffset(p.Off, appends), p.N); err != nil {
		return 0, false, err
	}
	n.io.RLock()
	defer n.io.RUnlock()
	if err := g.check(ctx, fs, c, n); err != nil {
		return 0, false, err
	}
	if err := fs.checkContentChange(ctx, c, n, diskWrite); err != nil {
		return 0, false, err
	}
	if err := fs.writeback.dropPrivilegesBeforeWrite(c, n); err != nil {
		return 0, false, err
	}
	n.mu.Lock()
	appendOff := int64(-1)
	if appends {
		p.Off, appendOff = n.in.Size, n.in.Size
	}
	if ok, err := n.canStageLocked(c.Call.Session, &p); !ok {
		n.mu.Unlock()
		return 0, false, err
	}
	all := &fs.writeback.offloads
	all.bytes.Add(p.N)
	w := stagedWrite{StagedWrite: p, seq: all.lastSeq.Add(1), sizeBefore: n.in.Size, total: &all.bytes, byMount: c.Door.Role == fsapi.RoleMount && !disk.IsDoor(c)}
	n.staged = append(n.staged, w)
	before := n.in.ContentVersion()
	fs.writeback.recordWriteLocked(n, p.End(), c.Door.Name, c.Call.Write.Timestamp(fs.now()))
	n.staged[len(n.staged)-1].version = n.in.ContentVersion()
	if !appends {
		fs.writeback.supersedeLossLocked(n, p.Off, p.End())
	}
	n.revalidateStableReadersLocked(before, p.Off, nil)
	n.recordAppliedLocked(c, appendOff)
	if !appends && (c.Door.Role == fsapi.RoleRequest || c.Door.Role == fsapi.RoleVersionOwner) {
		fs.writeback.startEarlyFlushLocked(n)
	}
	n.mu.Unlock()
	fs.stats.writtenBytes.Add(p.N)
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: p.Off, Len: p.N, Door: c.Door.Name})
	return p.Off, true, nil
}

// canStageLocked reports whether session s may stage a write now, or returns errOtherSession or errStaged. A write over
// dirty bytes is not staged, because it could be stored before them. REQUIRES n.mu.
func (n *node) canStageLocked(s fsapi.SessionID, p *vfs.StagedWrite) (bool, error) {
	switch {
	case n.ownedByOtherLocked(s):
		return false, errOtherSession
	case n.gone || n.typ != fsapi.TypeRegular || p.Off > fsapi.MaxFileSize-p.N:
		return false, nil
	case n.mayBeLogged && len(n.staged) == 0 && n.hasUncommittedDataLocked(): // the intent log needs all bytes of a version
		return false, nil
	case len(n.staged) >= maxStagedWrites:
		return false, errStaged
	}
	return n.data == nil || len(n.data.ranges(p.Off, p.End())) == 0, nil
}

// recordWriteLocked updates the size, times and change counter after a write, and queues n for write-back. REQUIRES n.mu.
func (wb *writeback) recordWriteLocked(n *node, end int64, door string, now time.Time) {
	f := attrMtime | attrCtime
	if end > n.in.Size {
		n.in.Size = end
		f |= attrSize
	}
	n.in.MarkModified(now)
	n.in.Ctime, n.lastWrite, n.lastWriteDoor = nextCtime(wb.volume, n.in.Ctime, now), now, door
	n.dirtyAttrs |= f
	n.bumpChangeCounterLocked()
	wb.queue.pushLocked(n, now)
}

// truncateStagedLocked discards staged bytes from size on. REQUIRES n.mu.
func (n *node) truncateStagedLocked(size int64) {
	kept := n.staged[:0]
	for _, w := range n.staged {
		w.total.Add(-min(max(w.End()-size, 0), w.N))
		if w.Off >= size {
			if w.flush == nil { // otherwise completeStagedLocked releases it
				w.Bytes.Done()
			}
			continue
		}
		w.N, w.sizeBefore = min(w.N, size-w.Off), min(w.sizeBefore, size)
		kept = append(kept, w)
	}
	clear(n.staged[len(kept):])
	n.staged = kept
}

// completeStagedLocked releases the staged writes of a flush if they were stored, and otherwise leaves them for the
// next flush. REQUIRES n.mu.
func (n *node) completeStagedLocked(l *inodeFlush, stored bool) {
	kept := n.staged[:0]
	for _, w := range n.staged {
		if w.flush == l {
			w.flush = nil
			if done := min(w.flushEnd-w.Off, w.N); stored && done >= 0 {
				w.total.Add(-done)
				if done == w.N {
					continue
				}
				w.Off, w.N, w.skip, w.sizeBefore = w.Off+done, w.N-done, w.skip+done, w.sizeBefore+done
			}
		}
		kept = append(kept, w)
	}
	clear(n.staged[len(kept):])
	n.staged = kept
	for _, p := range l.staged {
		if !n.isStaged(p.Bytes) {
			p.Bytes.Done()
		}
	}
	l.staged = nil
}
