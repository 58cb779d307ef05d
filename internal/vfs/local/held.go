package local

import (
	"context"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Who writes much on a node keeps the bytes there (package vfs/relay). The volume knows of them, and has them
// stored from where they are (offload.go), or fetches them (fetch.go).
//
//   - W3: the parts that are held of a file are in the order in which they were written, and are stored in that order.
//     They are newer than all dirty bytes that they overlap.

// heldPart is a part as a node has it.
type heldPart struct {
	vfs.HeldPart
	number uint64 // grows with the parts of a volume
	before int64  // size of the file before it, less what was cut off since
	leg    *leg   // on its way; nil: it is to be stored
}

// maxHeld is how many parts of a file may be held: reads and writes look through all of them.
const maxHeld = 1024

// errHeld says that bytes are held which must be stored, or be here, first.
var errHeld = errors.New("bytes of the file are on another machine")

// heldIn returns the newest held bytes of a range, ascending. REQUIRES n.mu.
func (n *node) heldIn(off, end int64) []vfs.HeldPiece { return newestOf(n.ino, n.held, off, end) }

// newestOf returns what shows of parts within a range, ascending, when each lies over those before it.
func newestOf(ino fsapi.Ino, parts []heldPart, off, end int64) (list []vfs.HeldPiece) {
	for k := len(parts) - 1; k >= 0; k-- {
		p := &parts[k]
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
				list = slices.Insert(list, i, vfs.HeldPiece{Ino: ino, Off: at, N: to - at, Skip: at - p.Off, Bytes: p.Bytes})
			}
			at = list[i].End()
		}
	}
	return list
}

// outside returns what pieces leave of gaps. Both are ascending.
func outside(gaps []gap, pieces []vfs.HeldPiece) []gap {
	if len(pieces) == 0 {
		return gaps
	}
	var left []gap
	for _, g := range gaps {
		for i := range pieces {
			if p := &pieces[i]; p.Off < g.end && p.End() > g.off {
				left = joinGap(left, gap{g.off, p.Off})
				g.off = p.End()
			}
		}
		left = joinGap(left, g)
	}
	return left
}

// heldBefore reports whether held bytes must be stored before a range becomes dirty: those that it overlaps, and
// those before it that make the file grow. Stored first, it would leave zeros in their place after a crash.
// REQUIRES n.mu.
func (n *node) heldBefore(off, end int64) bool {
	if len(n.held) == 0 {
		return false
	}
	from := min(off, n.ssize, n.mask())
	return slices.ContainsFunc(n.held, func(h heldPart) bool { return h.Off < end && h.End() > from })
}

// holds reports whether bytes are held still. REQUIRES n.mu.
func (n *node) holds(b vfs.Held) bool {
	return slices.ContainsFunc(n.held, func(h heldPart) bool { return h.Bytes == b })
}

// unstoredHeld reports whether something is held that is not on its way. REQUIRES n.mu.
func (n *node) unstoredHeld() bool {
	return len(n.held) > 0 && n.held[len(n.held)-1].leg == nil
}

// sizeBeforeHeld is the size of the file without the parts that are not on their way. REQUIRES n.mu.
func (n *node) sizeBeforeHeld() int64 {
	if i := slices.IndexFunc(n.held, func(h heldPart) bool { return h.leg == nil }); i >= 0 {
		return n.held[i].before
	}
	return n.in.Size
}

// Hold writes to a file without its bytes: at p.Off, or, of an append, wherever the end is. ok is false where they must be
// sent, and then nothing was done.
func (fs *FS) Hold(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, appends bool, p vfs.HeldPart) (ok bool, err error) {
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return false, err
	}
	defer n.release()
	if ok, err := keepBeforeHold(ctx, fs, c, n); !ok || err != nil {
		return false, err
	}
	for {
		switch ok, err = fs.holdOnce(ctx, c, n, appends, p); {
		case errors.Is(err, errForeign):
			err = fs.handOver(ctx, n, c.Call.Session)
		case errors.Is(err, errHeld):
			err = fs.writeback.clearHeld(n)
		default:
			return ok, err
		}
		if err != nil {
			return false, err
		}
	}
}

// keepBeforeHold is keepBeforeWrite without a handle. ok is false where that is needed: all writes of a request are
// one version, and its handle knows whether the version before them was kept.
func keepBeforeHold(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) (ok bool, err error) {
	if r := vfs.RoleOf(ctx, c); r == vfs.RoleRequest || r == vfs.RoleServer {
		z, err := fs.inherited.zoneAt(ctx, n)
		if err != nil || z.bucket == nil {
			return err == nil, err
		}
		if is, err := fs.inherited.isVersion(ctx, z, n, r); err != nil || is {
			return false, err
		}
	}
	return true, keepBeforeWrite(ctx, fs, c, n)
}

func (fs *FS) holdOnce(ctx context.Context, c *fsapi.Cred, n *node, appends bool, p vfs.HeldPart) (ok bool, err error) {
	if p.Off < 0 || p.Off > fsapi.MaxFileSize-p.N {
		return false, nil // the write says what is wrong
	}
	if err := fs.limits.admit(ctx, n, writeOffset(p.Off, appends), p.N); err != nil {
		return false, err
	}
	if err := fs.writeback.dropPriv(c, n); err != nil {
		return false, err
	}
	n.io.RLock()
	defer n.io.RUnlock()
	if err := fs.mutable(ctx, n); err != nil {
		return false, err
	}
	n.mu.Lock()
	at := int64(-1)
	if appends {
		p.Off, at = n.in.Size, n.in.Size
	}
	if ok, err := n.takesLocked(c.Call.Session, &p); !ok {
		n.mu.Unlock()
		return false, err
	}
	n.held = append(n.held, heldPart{HeldPart: p, number: fs.writeback.offloads.parts.Add(1), before: n.in.Size})
	d := vfs.DataCallOf(ctx, c)
	before := n.in.ContentVersion()
	fs.writeback.wroteLocked(n, p.End(), c.Door, d.Now(fs.now()))
	n.spareReadersLocked(before, p.Off, nil)
	if d != nil {
		d.Offset = p.Off
	}
	n.landedLocked(c, d, at)
	n.mu.Unlock()
	fs.stats.written.Add(p.N)
	fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: n.ino, Type: fsapi.TypeRegular, Off: p.Off, Len: p.N, Door: c.Door})
	return true, nil
}

// takesLocked reports whether a part of a session can be held now: errForeign, errHeld. One over dirty bytes is not:
// it could be stored before them. REQUIRES n.mu.
func (n *node) takesLocked(s fsapi.SessionID, p *vfs.HeldPart) (bool, error) {
	switch {
	case n.foreignLocked(s):
		return false, errForeign
	case n.gone || n.typ != fsapi.TypeRegular || p.Off > fsapi.MaxFileSize-p.N:
		return false, nil
	case len(n.held) >= maxHeld:
		return false, errHeld
	}
	return n.data == nil || len(n.data.ranges(p.Off, p.End())) == 0, nil
}

// wroteLocked notes a write that ended at end. REQUIRES n.mu.
func (fs *writeback) wroteLocked(n *node, end int64, door string, now time.Time) {
	f := fMtime | fCtime
	if end > n.in.Size {
		n.in.Size = end
		f |= fSize
	}
	n.in.Modified(now)
	n.in.Ctime, n.wrote, n.door = latest(n.in.Ctime, now), now, door
	n.pend |= f
	n.moveLocked()
	fs.queue.pushLocked(n, now)
}

// cutHeldLocked forgets what is held from size on. REQUIRES n.mu.
func (n *node) cutHeldLocked(size int64) {
	kept := n.held[:0]
	for _, h := range n.held {
		if h.Off >= size {
			if h.leg == nil { // else settle sees that it is not wanted
				h.Bytes.Done()
			}
			continue
		}
		h.N, h.before = min(h.N, size-h.Off), min(h.before, size)
		kept = append(kept, h)
	}
	clear(n.held[len(kept):])
	n.held = kept
}

// settleHeldLocked ends what a leg carried of n that is held: it is stored, or is to be. REQUIRES n.mu.
func (n *node) settleHeldLocked(l *leg, stored bool) {
	for _, p := range l.held {
		if stored || !n.holds(p.Bytes) {
			p.Bytes.Done()
		}
	}
	if stored {
		n.held = slices.DeleteFunc(n.held, func(h heldPart) bool { return h.leg == l })
	}
	for i := range n.held {
		if n.held[i].leg == l {
			n.held[i].leg = nil
		}
	}
	l.held = nil
}

// loseHeldLocked gives up what is held, which was written and never synced: the machine that had it is gone, with who wrote it. The file
// has what it had before in its place, or ends there, and its handles hear of that (D6). REQUIRES n.mu.
func (fs *writeback) loseHeldLocked(n *node, err error) {
	lost := n.heldIn(0, fsapi.MaxFileSize)
	fs.o.Log.Warn("lost writes to a file: they were made on a machine that is gone, and were not synced", "ino", n.ino, "from", lost[0].Off, "size", n.in.Size)
	if lost[len(lost)-1].End() == n.in.Size {
		size := max(lost[0].Off, min(n.ssize, n.mask()))
		if n.data != nil {
			for _, r := range n.data.ranges(0, n.in.Size) {
				size = max(size, r.end)
			}
		}
		n.in.Size = min(n.in.Size, size)
		n.pend |= fSize
	}
	n.cutHeldLocked(0)
	n.moveLocked()
	fs.failLocked(n, err)
}
