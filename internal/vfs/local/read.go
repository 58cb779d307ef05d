package local

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// ReadAt implements vfs.File.
func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.usable(vfs.OpenRead | vfs.OpenExec); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	ctx = f.classify(ctx, off, len(p))
	if n, err := f.readThrough(ctx, p, off); n > 0 || err != nil {
		return n, err
	}
	seq, cold := f.sequential(off, len(p))
	if cold {
		f.readAhead(ctx, off, off+int64(len(p)))
	}
	n, stored, err := f.fs.read(ctx, f.n, p, off, seq, f.cred.Call.Session)
	if err != nil {
		return 0, err
	}
	if seq && n > 0 && f.ahead.found(stored) && !cold {
		f.readAhead(ctx, off+int64(n), off+int64(n))
	}
	f.fs.stats.read.Add(int64(n))
	if len(p) > 0 && f.flags&vfs.OpenNoTime == 0 {
		f.fs.writeback.accessed(f.n)
	}
	return n, nil
}

// read fills p from off, for a session or (0) for somebody on this machine. seq says that the reader goes from one end to the
// other; the result says whether anything was not in memory as dirty data.
func (fs *FS) read(ctx context.Context, n *node, p []byte, off int64, seq bool, by fsapi.SessionID) (int, bool, error) {
	for tries := 0; ; tries++ {
		got, stored, err := fs.readOnce(ctx, n, p, off, seq, by)
		if err == errForeign { //nolint:errorlint // it is never wrapped
			if err := fs.handOver(ctx, n, by); err != nil {
				return 0, false, err
			}
			continue
		}
		if err == errHeld { //nolint:errorlint // as above
			continue
		}
		if !errors.Is(err, errChanged) {
			return got, stored, err
		}
		if err := fs.renew(ctx, n.ino); err != nil {
			return 0, false, err
		}
		if tries == readTries {
			return 0, false, fsapi.Errorf(fsapi.Busy, "inode %d changes faster than it can be read", n.ino)
		}
	}
}

// readOnce is read of the state that the node is of: errChanged, errForeign.
func (fs *FS) readOnce(ctx context.Context, n *node, p []byte, off int64, seq bool, by fsapi.SessionID) (int, bool, error) {
	n.io.RLock()
	defer n.io.RUnlock()
	var gapBuf [4]gap
	n.mu.RLock()
	if n.foreignLocked(by) {
		n.mu.RUnlock()
		return 0, false, errForeign
	}
	if off >= n.in.Size {
		n.mu.RUnlock()
		return 0, false, nil
	}
	p = p[:min(int64(len(p)), n.in.Size-off)]
	state := n.in.Change
	gaps := append(gapBuf[:0], gap{off, off + int64(len(p))})
	if n.data != nil {
		gaps = n.data.read(p, off, gapBuf[:0])
	}
	mask := n.mask()
	held := n.heldIn(off, off+int64(len(p)))
	n.mu.RUnlock()
	gaps = outside(gaps, held)
	for _, g := range gaps {
		stored := min(g.end, max(mask, g.off))
		if err := fs.readStored(ctx, n, p[g.off-off:stored-off], g.off, seq); err != nil {
			return 0, false, err
		}
		clear(p[stored-off : g.end-off])
	}
	if fs.readOnly() && !n.isOf(state) {
		return 0, false, errChanged
	}
	return len(p), len(gaps) > 0, fs.readHeld(ctx, n, held, p, off)
}

// readHeld fills the parts of p, which starts at off, that are held: errHeld where one is stored by now.
func (fs *FS) readHeld(ctx context.Context, n *node, held []vfs.HeldPiece, p []byte, off int64) error {
	for _, h := range held {
		err := h.Bytes.ReadAt(ctx, p[h.Off-off:h.End()-off], h.Skip)
		if err == nil {
			continue
		}
		n.mu.RLock()
		there := n.holds(h.Bytes)
		n.mu.RUnlock()
		if !there {
			return errHeld
		}
		return err
	}
	return nil
}

// readStored fills p from stored extents, and with zeros where there are none.
func (fs *volume) readStored(ctx context.Context, n *node, p []byte, off int64, seq bool) error {
	for len(p) > 0 {
		exts, end, err := fs.extentsAt(ctx, n, off, off+int64(len(p)), seq)
		if err != nil {
			return err
		}
		part := p[:min(end-off, int64(len(p)))]
		if err := fs.readExtents(ctx, n, exts, part, off); err != nil {
			return err
		}
		p, off = p[len(part):], off+int64(len(part))
	}
	return nil
}

// readExtents fills p, whose range exts map wholly.
func (fs *volume) readExtents(ctx context.Context, n *node, exts []fsapi.Extent, p []byte, off int64) error {
	end := off + int64(len(p))
	if len(exts) > 1 {
		fs.o.Blob.Prefetch(fs.vol, exts[1:])
	}
	at := off
	for i := range exts {
		e := &exts[i]
		lo, hi := max(e.Off, off), min(e.End(), end)
		if lo >= hi {
			continue
		}
		clear(p[at-off : lo-off])
		at = hi
		if e.Kind == fsapi.ExtentUnwritten {
			clear(p[lo-off : hi-off])
			continue
		}
		if err := fs.readExtent(ctx, n, e, lo, p[lo-off:hi-off]); err != nil {
			return err
		}
	}
	clear(p[at-off:])
	return nil
}

// readExtent reads from one extent. One that was replaced since it was looked
// up may have lost its chunk, and one that was re-encrypted its key: then it is
// looked up again.
func (fs *volume) readExtent(ctx context.Context, n *node, e *fsapi.Extent, at int64, p []byte) error {
	err := fs.o.Blob.ReadExtent(ctx, fs.vol, e, at-e.Off, p)
	if err == nil || ctx.Err() != nil {
		return err
	}
	now, lookErr := fs.lookExtents(ctx, n, at, at+int64(len(p)), 2)
	if fs.readOnly() && lookErr == nil && len(now) == 1 && sameRecord(&now[0], e) {
		// What the other machine gave up, it gave up in a batch that is not shown yet.
		if lookErr = fs.catchUp(ctx); lookErr == nil {
			if err = fs.o.Blob.ReadExtent(ctx, fs.vol, e, at-e.Off, p); err == nil || ctx.Err() != nil {
				return err
			}
			now, lookErr = fs.lookExtents(ctx, n, at, at+int64(len(p)), 2)
		}
	}
	if errors.Is(lookErr, errChanged) || errors.Is(lookErr, fsapi.Stale) {
		return lookErr
	}
	if lookErr != nil || len(now) == 1 && sameRecord(&now[0], e) {
		return fsapi.Wrap(fsapi.KindOf(err), err, "read inode "+itoa(uint64(n.ino)))
	}
	n.mu.Lock()
	n.extents.clear()
	n.mu.Unlock()
	return fs.readStored(ctx, n, p, at, false)
}

// sameRecord reports whether an extent that was looked up again leads to the same
// sealed bytes.
func sameRecord(now, e *fsapi.Extent) bool {
	return now.Off == e.Off && now.Chunk == e.Chunk && now.Loc == e.Loc && bytes.Equal(now.Inline, e.Inline)
}

// accessed sets the access time as the policy says, in memory; it is stored
// with other changes, or by age.
func (fs *writeback) accessed(n *node) {
	if fs.readOnly() {
		return
	}
	now := fs.now()
	n.mu.RLock()
	pol := n.pol
	due := n.atimeDue(now)
	n.mu.RUnlock()
	if !due {
		return
	}
	if pol == nil || pol.gen != fs.inherited.policies.gen.Load() {
		var err error
		if pol, err = fs.inherited.effective(fs.ctx, n); err != nil {
			return
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.gone || pol.Atime == policy.NoAtime || !n.atimeDue(now) {
		return
	}
	n.in.Atime = now
	n.pend |= fAtime
	fs.queue.pushLocked(n, now)
}

// atimeDue is relatime's rule (mount(8)), or, under strictatime, whether the
// time has changed at all. REQUIRES n.mu.
func (n *node) atimeDue(now time.Time) bool {
	a := n.in.Atime
	if n.pol != nil {
		switch n.pol.Atime {
		case policy.NoAtime:
			return false
		case policy.StrictAtime:
			return now.After(a)
		}
	}
	return !a.After(n.in.Mtime) || !a.After(n.in.Ctime) || now.Sub(a) >= 24*time.Hour
}
