package local

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// ReadAt implements vfs.File.
func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.checkUsable(vfs.OpenRead | vfs.OpenExec); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	ctx = f.classifyRead(f.readBack.Context(ctx), off, len(p))
	sequential, cold := f.recordRead(off, len(p))
	once := sequential && len(p) >= minDirectRead && vfs.CallerCaches(ctx)
	if cold {
		f.readAhead(ctx, off, off+int64(len(p)), once)
	}
	if once && !f.ahead.inPageCache(off) {
		ctx = blob.ReadOnce(ctx)
	}
	var n int
	var stored bool
	err := awaitRead(ctx, &f.fs.volume, &f.gaveUpAt, func(ctx context.Context) (err error) {
		if err := f.flushForReadBack(ctx); err != nil {
			return err
		}
		n, stored, err = f.fs.read(ctx, f.n, p, off, sequential, f.cred.Call.Session)
		return err
	})
	if err != nil {
		return 0, err
	}
	if sequential && n > 0 && f.ahead.setCold(stored) && !cold {
		f.readAhead(ctx, off+int64(n), off+int64(n), once)
	}
	f.fs.stats.readBytes.Add(int64(n))
	if len(p) > 0 && f.flags&vfs.OpenNoAtime == 0 {
		f.fs.writeback.touchAtime(f.n)
	}
	return n, nil
}

// read fills p from off. Writes staged on another machine take precedence over dirty data, and dirty data over stored
// extents. session is 0 for a local caller. It returns the byte count and whether it needed stored data.
func (fs *FS) read(ctx context.Context, n *node, p []byte, off int64, sequential bool, session fsapi.SessionID) (int, bool, error) {
	for tries := 0; ; tries++ {
		got, stored, err := fs.tryRead(ctx, n, p, off, sequential, session)
		if err == errOtherSession { //nolint:errorlint // it is never wrapped
			if err := fs.syncOtherSession(ctx, n, session); err != nil {
				return 0, false, err
			}
			continue
		}
		if err == errStaged { //nolint:errorlint // as above
			continue
		}
		if !errors.Is(err, errInodeChanged) {
			return got, stored, err
		}
		if err := fs.reloadInode(ctx, n.ino); err != nil {
			return 0, false, err
		}
		if tries == maxReadRestarts {
			return 0, false, fsapi.Errorf(fsapi.Busy, "inode %d changes faster than it can be read", n.ino)
		}
	}
}

// tryRead is one attempt of read. It returns errInodeChanged, errOtherSession or errStaged if the caller must retry.
func (fs *FS) tryRead(ctx context.Context, n *node, p []byte, off int64, sequential bool, session fsapi.SessionID) (int, bool, error) {
	n.io.RLock()
	defer n.io.RUnlock()
	var gapBuf [4]byteRange
	n.mu.RLock()
	if n.ownedByOtherLocked(session) {
		n.mu.RUnlock()
		return 0, false, errOtherSession
	}
	if off >= n.in.Size {
		n.mu.RUnlock()
		return 0, false, nil
	}
	p = p[:min(int64(len(p)), n.in.Size-off)]
	counter := n.in.Change
	gaps := append(gapBuf[:0], byteRange{off, off + int64(len(p))})
	if n.data != nil {
		gaps = n.data.read(p, off, gapBuf[:0])
	}
	truncateAt := n.truncatedAt()
	staged := n.stagedIn(off, off+int64(len(p)))
	n.mu.RUnlock()
	gaps = subtractPieces(gaps, staged)
	for _, g := range gaps {
		stored := min(g.end, max(truncateAt, g.off))
		if err := fs.readStored(ctx, n, p[g.off-off:stored-off], g.off, sequential); err != nil {
			return 0, false, err
		}
		clear(p[stored-off : g.end-off])
	}
	if fs.readOnly() && !n.hasChangeCounter(counter) {
		return 0, false, errInodeChanged
	}
	return len(p), len(gaps) > 0, n.readStaged(ctx, staged, p, off)
}

// readStaged fills the staged parts of p, which starts at off. It returns errStaged if one was flushed meanwhile.
func (n *node) readStaged(ctx context.Context, staged []vfs.StagedRange, p []byte, off int64) error {
	for _, h := range staged {
		err := h.Bytes.ReadAt(ctx, p[h.Off-off:h.End()-off], h.DataOff)
		if err == nil {
			continue
		}
		n.mu.RLock()
		stillStaged := n.isStaged(h.Bytes)
		n.mu.RUnlock()
		if !stillStaged {
			return errStaged
		}
		return err
	}
	return nil
}

// readStored fills p from stored extents, and with zeros where there are none.
func (v *volume) readStored(ctx context.Context, n *node, p []byte, off int64, sequential bool) error {
	ctx = blob.ForReadOf(ctx, len(p))
	for len(p) > 0 {
		exts, end, err := v.extentsAt(ctx, n, off, off+int64(len(p)), sequential)
		if err != nil {
			return err
		}
		part := p[:min(end-off, int64(len(p)))]
		read := func(e *fsapi.Extent, at int64, p []byte) error { return v.readExtent(ctx, n, e, at, p) }
		if err := vfs.ReadExtents(prefetcherFor(ctx, v), v.vol, exts, part, off, read); err != nil {
			return err
		}
		p, off = p[len(part):], off+int64(len(part))
	}
	return nil
}

// readExtent reads from one extent. After an error it looks the extent up again: an overwrite may have freed its chunk,
// or re-encryption retired its key.
func (v *volume) readExtent(ctx context.Context, n *node, e *fsapi.Extent, at int64, p []byte) error {
	err := v.o.Blob.ReadExtent(ctx, v.vol, e, at-e.Off, p)
	if err == nil || ctx.Err() != nil {
		return err
	}
	current, lookupErr := v.loadExtents(ctx, n, at, at+int64(len(p)), 2)
	if v.readOnly() && lookupErr == nil && len(current) == 1 && sameStoredBytes(&current[0], e) {
		// The writing machine may have freed the chunk in a metadata batch that is not loaded yet.
		if lookupErr = v.catchUp(ctx); lookupErr == nil {
			if err = v.o.Blob.ReadExtent(ctx, v.vol, e, at-e.Off, p); err == nil || ctx.Err() != nil {
				return err
			}
			current, lookupErr = v.loadExtents(ctx, n, at, at+int64(len(p)), 2)
		}
	}
	if errors.Is(lookupErr, errInodeChanged) || errors.Is(lookupErr, fsapi.Stale) {
		return lookupErr
	}
	if lookupErr != nil || len(current) == 1 && sameStoredBytes(&current[0], e) {
		return fsapi.Wrap(fsapi.KindOf(err), err, "read inode "+itoa(uint64(n.ino)))
	}
	n.mu.Lock()
	n.extents.clear()
	n.mu.Unlock()
	return v.readStored(ctx, n, p, at, false)
}

// sameStoredBytes reports whether an extent that was looked up again refers to the same stored frame.
func sameStoredBytes(current, e *fsapi.Extent) bool {
	return current.Off == e.Off && current.Chunk == e.Chunk && current.Loc == e.Loc && bytes.Equal(current.Inline, e.Inline)
}

// touchAtime updates the access time in memory if the policy requires it. Write-back stores it later.
func (wb *writeback) touchAtime(n *node) {
	if wb.readOnly() {
		return
	}
	now := wb.now()
	n.mu.RLock()
	pol := n.policy
	due := n.atimeDue(now)
	n.mu.RUnlock()
	if !due {
		return
	}
	if pol == nil || pol.gen != wb.inherited.policies.gen.Load() {
		var err error
		if pol, err = wb.inherited.policyOf(wb.ctx, n); err != nil {
			return
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.gone || pol.Atime == policy.NoAtime || !n.atimeDue(now) {
		return
	}
	n.in.Atime = now
	n.dirtyAttrs |= attrAtime
	wb.queue.pushLocked(n, now)
}

// atimeDue is relatime's rule (mount(8)), or, under strictatime, whether the
// time has changed at all. REQUIRES n.mu.
func (n *node) atimeDue(now time.Time) bool {
	a := n.in.Atime
	if n.policy != nil {
		switch n.policy.Atime {
		case policy.NoAtime:
			return false
		case policy.StrictAtime:
			return now.After(a)
		}
	}
	return !a.After(n.in.Mtime) || !a.After(n.in.Ctime) || now.Sub(a) >= 24*time.Hour
}

func itoa(n uint64) string { return strconv.FormatUint(n, 10) }
