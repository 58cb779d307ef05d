package local

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// CopyRange implements vfs.File. It is a reflink: the destination shares the source's chunks.
func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, length int64) (total int64, err error) {
	d, ok := dst.(*file)
	if !ok || d.fs != f.fs {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "the files to copy between are of two volumes")
	}
	if err := f.checkUsable(vfs.OpenRead); err != nil {
		return 0, err
	}
	if err := d.checkUsable(vfs.OpenWrite); err != nil {
		return 0, err
	}
	s := &cloneSource{n: f.n, ino: f.n.ino, size: f.n.attr().Size}
	s.superseded = f.flags&vfs.OpenSuperseded != 0 && f.cred.Uid == 0 && !f.cred.Unprivileged
	for {
		var done int64
		done, err = d.cloneFrom(ctx, s, off+total, dstOff+total, length-total)
		if inline, ok := errors.AsType[*inlineError](err); ok {
			done, err = f.copyBytes(ctx, off+total, d, dstOff+total, inline.length)
		}
		total += done
		if err != nil || done == 0 || total == length {
			break
		}
	}
	if total > 0 {
		f.fs.writeback.touchAtime(f.n)
		return total, nil
	}
	return 0, err
}

// cloneSource is the source of a range copy. The destination refers to the same immutable chunks, so no data moves.
type cloneSource struct {
	n        *node // nil for a file in a snapshot
	snapshot fsapi.SnapshotID
	ino      fsapi.Ino
	size     int64

	superseded bool // the source will be removed, so its quotas are not charged twice (vfs.OpenSuperseded)
}

// cloneFrom checks a range copy, clones the range into f and returns the bytes cloned. It stops before a partial inline
// extent, and returns an *inlineError if the range begins with one.
func (f *file) cloneFrom(ctx context.Context, s *cloneSource, off, dstOff, length int64) (int64, error) {
	if err := f.checkUsable(vfs.OpenWrite); err != nil {
		return 0, err
	}
	if err := checkCopy(f, off, dstOff, length); err != nil {
		return 0, err
	}
	if length = min(length, s.size-off); length <= 0 {
		return 0, nil
	}
	if s.n == f.n && off < dstOff+length && dstOff < off+length {
		return 0, fsapi.Errorf(fsapi.Invalid, "the ranges to copy between overlap")
	}
	if !s.superseded { // otherwise each transaction checks the quotas that do not also cover the source
		if err := f.fs.admission.admitGrowth(ctx, f.n, dstOff, length); err != nil {
			return 0, err
		}
	}
	var done int64
	err := f.fs.retryWrite(ctx, &f.cred, f.n, &f.version, func(ctx context.Context) (err error) {
		done, err = f.cloneExtents(ctx, s, off, dstOff, length)
		return err
	})
	if done > 0 {
		f.fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: f.n.ino, Type: fsapi.TypeRegular, Off: dstOff, Len: done, Door: f.cred.Door.Name})
		return done, nil
	}
	return 0, err
}

func checkCopy(d *file, off, dstOff, length int64) error {
	switch {
	case off < 0 || dstOff < 0 || length < 0:
		return fsapi.Errorf(fsapi.Invalid, "copy of %d bytes from %d to %d", length, off, dstOff)
	case d.flags&vfs.OpenAppend != 0:
		return fsapi.Errorf(fsapi.BadHandle, "inode %d is open for appending", d.n.ino)
	case dstOff > fsapi.MaxFileSize-min(length, fsapi.MaxFileSize):
		return errTooBig(d.n.ino)
	}
	return nil
}

// inlineError reports that a range begins with part of an inline extent. The caller copies these few bytes, because
// each cloned part would embed the whole extent.
type inlineError struct{ length int64 }

func (e *inlineError) Error() string { return fmt.Sprintf("%d bytes are stored inline", e.length) }

// cloneExtents flushes both files, then copies extent records in transactions of bounded size.
func (f *file) cloneExtents(ctx context.Context, s *cloneSource, off, dstOff, length int64) (int64, error) {
	fs := f.fs
	if s.n != nil && s.n != f.n {
		if err := fs.syncOtherSession(ctx, s.n, f.cred.Call.Session); err != nil {
			return 0, err
		}
	}
	unlock := lockCopy(s.n, f.n)
	defer unlock()
	if s.n != nil { // a range that was truncated while this call waited would become zeros
		length = min(length, s.n.attr().Size-off)
	}
	if err := f.checkUsable(vfs.OpenWrite); err != nil || length <= 0 {
		return 0, err
	}
	if err := f.version.check(fs.ctx, fs, &f.cred, f.n); err != nil {
		return 0, err
	}
	if err := fs.checkContentChange(fs.ctx, &f.cred, f.n, diskWrite); err != nil {
		return 0, err
	}
	if err := fs.syncOtherSessionLocked(ctx, f.n, f.cred.Call.Session); err != nil {
		return 0, err
	}
	if err := fs.writeback.dropPrivilegesBeforeWrite(&f.cred, f.n); err != nil {
		return 0, err
	}
	for _, n := range []*node{s.n, f.n} {
		if n == nil {
			continue
		}
		if err := flushInterruptibly(ctx, &fs.writeback, n); err != nil {
			return 0, err
		}
	}
	r := &extentEdit{fs: fs, n: f.n, off: dstOff, end: dstOff + length, cred: f.cred}
	var done int64
	for done < length {
		part := length - done
		err := r.commitStep(func(tx *meta.Tx, in *meta.Inode) error {
			from, err := tx.AtSnapshot(s.snapshot)
			if err != nil {
				return err
			}
			if s.superseded {
				src, err := tx.Inode(s.ino)
				if err != nil {
					return err
				}
				tx.SkipQuotasOf(src)
			}
			exts, err := from.Extents(s.ino, off+done, off+length, extentsPerTx)
			if err != nil {
				return err
			}
			part = length - done
			if len(exts) == extentsPerTx {
				part = min(exts[extentsPerTx-1].End()-off, length) - done
			}
			if s.n != nil {
				if part, err = cloneableLength(exts, off+done, off+done+part); err != nil {
					return err
				}
			}
			moved := clipAndShift(exts, off+done, off+done+part, dstOff-off)
			if err := tx.SetExtents(in, dstOff+done, dstOff+done+part, moved); err != nil {
				return err
			}
			in.Size = max(in.Size, dstOff+done+part)
			return nil
		})
		if err != nil {
			return done, err
		}
		f.n.mu.Lock()
		fs.writeback.supersedeLossLocked(f.n, dstOff+done, dstOff+done+part)
		f.n.mu.Unlock()
		done += part
	}
	return done, nil
}

// lockCopy takes src.io shared and dst.io exclusively, in inode order.
func lockCopy(src, dst *node) (unlock func()) {
	if src == dst || src == nil {
		dst.io.Lock()
		return dst.io.Unlock
	}
	if src.ino < dst.ino {
		src.io.RLock()
		dst.io.Lock()
	} else {
		dst.io.Lock()
		src.io.RLock()
	}
	return func() { dst.io.Unlock(); src.io.RUnlock() }
}

// cloneableLength returns how many bytes of [off, end) precede the first partly covered inline extent, or an
// *inlineError if none do.
func cloneableLength(exts []fsapi.Extent, off, end int64) (int64, error) {
	for i := range exts {
		e := &exts[i]
		if e.Kind != fsapi.ExtentInline || e.Off >= off && e.End() <= end {
			continue
		}
		if at := max(e.Off, off); at == off {
			return 0, &inlineError{length: min(e.End(), end) - off}
		} else if at < end {
			return at - off, nil
		}
	}
	return end - off, nil
}

// clipAndShift returns the parts of exts within [off, end), moved by delta.
func clipAndShift(exts []fsapi.Extent, off, end, delta int64) []fsapi.Extent {
	out := make([]fsapi.Extent, 0, len(exts))
	for _, e := range exts {
		lo, hi := max(e.Off, off), min(e.End(), end)
		if lo >= hi {
			continue
		}
		if e.Kind != fsapi.ExtentUnwritten {
			e.ChunkOff += uint32(lo - e.Off)
		}
		e.Off, e.Len = lo+delta, hi-lo
		out = append(out, e)
	}
	return out
}

// copyBytes copies by reading and writing.
func (f *file) copyBytes(ctx context.Context, off int64, d *file, dstOff, length int64) (done int64, err error) {
	buf := make([]byte, min(length, 1<<20))
	for done < length {
		n, err := f.ReadAt(ctx, buf[:min(int64(len(buf)), length-done)], off+done)
		if err != nil || n == 0 {
			return done, err
		}
		w, err := d.WriteAt(ctx, buf[:n], dstOff+done)
		done += int64(w)
		if err != nil {
			return done, err
		}
	}
	return done, nil
}
