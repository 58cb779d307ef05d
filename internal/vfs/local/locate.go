package local

import (
	"context"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxAhead bounds vfs.Located.Ahead, about.
const maxAhead = 1024

// Locate is a read by a session that gets the places of the bytes, through a file that was opened with flags. ok is
// false where some are in no place that it can reach: in the metadata, in memory or in a bucket. They can be read from
// where they are for a while: then the place may hold nothing any more, but never anything else.
func (fs *FS) Locate(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, q vfs.Locating) (l vfs.Located, ok bool, err error) {
	if fs.o.Locate == nil || ino >= fsapi.VirtualIno || q.Off < 0 {
		return l, false, nil
	}
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return l, false, err
	}
	defer n.release()
	ctx, _ = fs.classifyNode(ctx, n, flags, q.Off, q.Off+q.N)
	if flags&vfs.OpenDirect != 0 {
		q.AheadTo = 0
	}
	for {
		l, ok, err = fs.locateOnce(ctx, n, c.Call.Session, q)
		if err != errForeign { //nolint:errorlint // it is never wrapped
			break
		}
		if err := fs.handOver(ctx, n, c.Call.Session); err != nil {
			return l, false, err
		}
	}
	if err != nil || !ok || !fs.o.Locate(ctx, &l) {
		return l, false, err
	}
	fs.stats.read.Add(l.N)
	if flags&vfs.OpenNoTime == 0 {
		fs.writeback.accessed(n)
	}
	return l, true, nil
}

// locateOnce finds the extents of a read: errForeign.
func (fs *FS) locateOnce(ctx context.Context, n *node, by fsapi.SessionID, q vfs.Locating) (l vfs.Located, ok bool, err error) {
	n.io.RLock()
	defer n.io.RUnlock()
	n.mu.RLock()
	l.Volume, l.N = fs.vol, min(q.N, n.in.Size-q.Off)
	end, size, state, foreign := q.Off+l.N, n.in.Size, n.in.Change, n.foreignLocked(by)
	ok = l.N > 0 && n.mask() >= end && len(n.heldIn(q.Off, end)) == 0 && (n.data == nil || len(n.data.ranges(q.Off, end)) == 0)
	n.mu.RUnlock()
	if foreign {
		return l, false, errForeign
	}
	if !ok {
		return l, false, nil
	}
	if l.Extents, ok, err = fs.dataExtents(ctx, n, q.Off, end, math.MaxInt); !ok {
		return l, false, err
	}
	l.Ahead, _, _ = fs.dataExtents(ctx, n, max(q.AheadFrom, end), min(q.AheadTo, size), maxAhead) // it is a hint
	return l, !fs.readOnly() || n.isOf(state), nil
}

// dataExtents copies the extents of a range that refer to chunks, until there are most. all is false if it met other data.
func (fs *FS) dataExtents(ctx context.Context, n *node, off, end int64, most int) (list []fsapi.Extent, all bool, err error) {
	for off < end && len(list) < most {
		exts, to, err := fs.extentsAt(ctx, n, off, end, true)
		if err != nil {
			return list, false, err
		}
		for i := range exts {
			switch exts[i].Kind {
			case fsapi.ExtentUnwritten:
			case fsapi.ExtentData:
				list = append(list, exts[i])
			default:
				return list, false, nil
			}
		}
		off = to
	}
	return list, true, nil
}
