package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file implements fallocate(2). It flushes the file and then edits its stored extents, so no data moves. A range
// with many extents takes several transactions, and a crash may leave it partly done.
const (
	allocAlign   = 4096 // alignment of collapsed and inserted ranges, as on ext4
	extentsPerTx = 2048 // keeps transactions small
)

// Allocate implements vfs.File.
func (f *file) Allocate(ctx context.Context, mode vfs.AllocMode, off, length int64) error {
	return f.allocate(ctx, fsapi.Call{}, mode, off, length)
}

// allocate records call as executed in its last transaction.
func (f *file) allocate(ctx context.Context, call fsapi.Call, mode vfs.AllocMode, off, length int64) error {
	if err := f.checkUsable(vfs.OpenWrite); err != nil {
		return err
	}
	if off < 0 || length <= 0 {
		return fsapi.Errorf(fsapi.Invalid, "fallocate of %d bytes at %d", length, off)
	}
	if off > fsapi.MaxFileSize-length {
		return fsapi.Errorf(fsapi.FileTooBig, "fallocate of %d bytes at %d goes past %d", length, off, int64(fsapi.MaxFileSize))
	}
	if mode == vfs.AllocCheckQuota {
		f.fs.admission.space.announce(ctx, &f.fs.admission, f, off, length)
		return f.fs.admission.chargeQuotas(ctx, f.n, off, length, true)
	}
	op, err := allocOperationFor(mode)
	if err != nil {
		return err
	}
	fs, n := f.fs, f.n
	if op.needsSpace {
		if err := fs.admission.admitGrowth(ctx, n, off, length); err != nil {
			return err
		}
	}
	r := &extentEdit{fs: fs, n: n, off: off, end: off + length, keepSize: mode&vfs.AllocKeepSize != 0, cred: f.cred, call: call}
	return fs.retryWrite(ctx, &f.cred, n, &f.version, func(ctx context.Context) error { return f.tryAllocate(ctx, op, r) })
}

func (f *file) tryAllocate(ctx context.Context, op allocOperation, r *extentEdit) error {
	fs, n := f.fs, f.n
	n.io.Lock()
	defer n.io.Unlock()
	if err := f.version.check(ctx, fs, &f.cred, n); err != nil {
		return err
	}
	if err := fs.checkContentChange(ctx, &f.cred, n, op.change); err != nil {
		return err
	}
	if err := fs.syncOtherSessionLocked(ctx, n, f.cred.Call.Session); err != nil {
		return err
	}
	if op.check != nil {
		if err := op.check(r); err != nil {
			return err
		}
	}
	if err := fs.writeback.dropPrivilegesBeforeWrite(&f.cred, n); err != nil {
		return err
	}
	if err := flushInterruptibly(ctx, &fs.writeback, n); err != nil {
		return err
	}
	if err := op.apply(r); err != nil {
		return finalError{err} // some of its steps may have committed
	}
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: r.off, Len: -1, Door: f.cred.Door.Name})
	return nil
}

// allocOperation implements one mode of fallocate(2).
type allocOperation struct {
	apply      func(*extentEdit) error
	check      func(*extentEdit) error // nil: nothing to check
	needsSpace bool
	change     diskChange
}

func allocOperationFor(mode vfs.AllocMode) (allocOperation, error) {
	switch mode {
	case 0, vfs.AllocKeepSize, vfs.AllocUnshare, vfs.AllocUnshare | vfs.AllocKeepSize:
		return allocOperation{(*extentEdit).allocate, nil, true, diskWrite}, nil
	case vfs.AllocPunch | vfs.AllocKeepSize:
		return allocOperation{(*extentEdit).punchHole, nil, false, diskWrite}, nil
	case vfs.AllocZero, vfs.AllocZero | vfs.AllocKeepSize:
		return allocOperation{(*extentEdit).zeroRange, nil, true, diskWrite}, nil
	case vfs.AllocCollapse:
		return allocOperation{(*extentEdit).collapseRange, (*extentEdit).checkCollapse, false, diskReplace}, nil
	case vfs.AllocInsert:
		return allocOperation{(*extentEdit).insertRange, (*extentEdit).checkInsert, true, diskReplace}, nil
	}
	if mode&(vfs.AllocCollapse|vfs.AllocInsert|vfs.AllocUnshare) != 0 && mode < 2*vfs.AllocUnshare {
		return allocOperation{}, fsapi.Errorf(fsapi.Invalid, "fallocate mode %#x mixes what cannot be done together", uint32(mode))
	}
	return allocOperation{}, fsapi.Errorf(fsapi.NotSupported, "fallocate mode %#x", uint32(mode))
}

// extentEdit changes the stored extents of a file in [off, end), in one or more transactions. The caller holds node.io
// exclusively and has flushed the file, so no dirty data overlays the extents.
type extentEdit struct {
	fs          *FS
	n           *node
	off, end    int64
	keepSize    bool
	cred        fsapi.Cred
	call        fsapi.Call // the session call, which the last transaction records for replay detection
	moreFollows bool       // another transaction follows commitInSteps
}

// markFinal records the session call in tx, the last transaction of the edit.
func (ee *extentEdit) markFinal(tx *meta.Tx) {
	cred := ee.cred
	cred.Call = ee.call
	tx.SetCaller(&cred)
}

// commitStep runs fn in one transaction, updates the timestamps and refreshes the cached inode.
func (ee *extentEdit) commitStep(fn func(tx *meta.Tx, in *meta.Inode) error) error {
	ee.fs.gate.RLock()
	defer ee.fs.gate.RUnlock()
	ee.n.ns.Lock() // for dirtySet.awaitPublished
	defer ee.n.ns.Unlock()
	var stored *meta.Inode
	seq, err := ee.fs.update(func(tx *meta.Tx) error {
		tx.SetCaller(&ee.cred)
		in, err := ee.n.loadForUpdate(tx)
		if err != nil {
			return err
		}
		in.MarkModified(tx.Now())
		in.Ctime = tx.Now()
		if err := fn(tx, in); err != nil {
			return err
		}
		stored = in
		ee.fs.logChange(tx, fsapi.Change{Kind: fsapi.ChangeContent, Ino: in.Ino, Type: in.Type, Off: ee.off, Len: -1, Door: ee.cred.Door.Name})
		return tx.SetInode(in)
	})
	if err != nil {
		return err
	}
	ee.n.mu.Lock()
	defer ee.n.mu.Unlock()
	ee.n.installLocked(stored, seq)
	ee.n.extents.clear()
	return nil
}

// commitInSteps commits fn once for every extentsPerTx extents of the range.
func (ee *extentEdit) commitInSteps(fn func(tx *meta.Tx, in *meta.Inode, off, end int64, exts []fsapi.Extent) error) error {
	for at := ee.off; at < ee.end; {
		var next int64
		err := ee.commitStep(func(tx *meta.Tx, in *meta.Inode) error {
			exts, err := tx.Extents(in.Ino, at, ee.end, extentsPerTx)
			if err != nil {
				return err
			}
			next = ee.end
			if len(exts) == extentsPerTx {
				next = min(exts[extentsPerTx-1].End(), ee.end)
			}
			if next == ee.end && !ee.moreFollows {
				ee.markFinal(tx)
			}
			return fn(tx, in, at, next, exts)
		})
		if err != nil {
			return err
		}
		at = next
	}
	return nil
}

// extendSize raises the file size to end, unless the mode keeps the size.
func (ee *extentEdit) extendSize(in *meta.Inode, end int64) {
	if !ee.keepSize {
		in.Size = max(in.Size, end)
	}
}

func unwrittenExtent(off, end int64) fsapi.Extent {
	return fsapi.Extent{Off: off, Len: end - off, Kind: fsapi.ExtentUnwritten}
}

// allocate reserves the holes of the range.
func (ee *extentEdit) allocate() error {
	return ee.commitInSteps(func(tx *meta.Tx, in *meta.Inode, off, end int64, exts []fsapi.Extent) error {
		at := off
		fill := func(to int64) error {
			if at >= to {
				return nil
			}
			return tx.SetExtents(in, at, to, []fsapi.Extent{unwrittenExtent(at, to)})
		}
		for _, e := range exts {
			if err := fill(min(e.Off, end)); err != nil {
				return err
			}
			at = max(at, e.End())
		}
		if err := fill(end); err != nil {
			return err
		}
		ee.extendSize(in, end)
		return nil
	})
}

func (ee *extentEdit) punchHole() error {
	return ee.commitInSteps(func(tx *meta.Tx, in *meta.Inode, off, end int64, _ []fsapi.Extent) error {
		return tx.SetExtents(in, off, end, nil)
	})
}

// zeroRange makes the range read as zeros and keeps it reserved.
func (ee *extentEdit) zeroRange() error {
	return ee.commitInSteps(func(tx *meta.Tx, in *meta.Inode, off, end int64, _ []fsapi.Extent) error {
		if err := tx.SetExtents(in, off, end, []fsapi.Extent{unwrittenExtent(off, end)}); err != nil {
			return err
		}
		ee.extendSize(in, end)
		return nil
	})
}

func (ee *extentEdit) checkAlignment() error {
	if ee.off%allocAlign != 0 || ee.end%allocAlign != 0 {
		return fsapi.Errorf(fsapi.Invalid, "a range to collapse or insert must be a multiple of %d bytes", allocAlign)
	}
	return nil
}

func (ee *extentEdit) checkCollapse() error {
	if err := ee.checkAlignment(); err != nil {
		return err
	}
	if size := ee.n.attr().Size; ee.end >= size {
		return fsapi.Errorf(fsapi.Invalid, "the range to collapse reaches the end of the file, at %d: truncate it", size)
	}
	return nil
}

// collapseRange removes the range and shifts later data down.
func (ee *extentEdit) collapseRange() error {
	ee.moreFollows = true
	if err := ee.punchHole(); err != nil {
		return err
	}
	return ee.commitStep(func(tx *meta.Tx, in *meta.Inode) error {
		ee.markFinal(tx)
		in.Size -= ee.end - ee.off
		return tx.ShiftExtents(in, ee.end, ee.off-ee.end)
	})
}

func (ee *extentEdit) checkInsert() error {
	if err := ee.checkAlignment(); err != nil {
		return err
	}
	size := ee.n.attr().Size
	if ee.off >= size {
		return fsapi.Errorf(fsapi.Invalid, "the range to insert begins at or past the end of the file, at %d", size)
	}
	if size > fsapi.MaxFileSize-(ee.end-ee.off) {
		return errTooBig(ee.n.ino)
	}
	return nil
}

// insertRange shifts data up and leaves a hole in the range.
func (ee *extentEdit) insertRange() error {
	return ee.commitStep(func(tx *meta.Tx, in *meta.Inode) error {
		ee.markFinal(tx)
		in.Size += ee.end - ee.off
		return tx.ShiftExtents(in, ee.off, ee.end-ee.off)
	})
}
