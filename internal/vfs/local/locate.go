package local

import (
	"context"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxLocatedAhead is the approximate limit on the read-ahead extents that Locate returns.
const maxLocatedAhead = 1024

// Locate returns the extents and drives of a byte range, so that a session can read them directly. flags are those of
// its open file. ok is false if some bytes are dirty, in the metadata or in a bucket, where the session cannot reach
// them. Segments are immutable, so an outdated location fails to read but never yields other data.
func (fs *FS) Locate(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, q vfs.LocateRequest) (l vfs.Layout, ok bool, err error) {
	if fs.o.Locate == nil || ino >= fsapi.FirstVirtualIno || q.Off < 0 || flags&vfs.OpenUncached != 0 { // the session's node has caches, too
		return l, false, nil
	}
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return l, false, err
	}
	defer n.unpin()
	ctx, _ = fs.classifyNode(ctx, n, flags, q.Off, q.Off+q.N)
	if flags&vfs.OpenDirect != 0 {
		q.AheadTo = 0
	}
	for {
		l, ok, err = fs.locateOnce(ctx, n, c.Call.Session, q)
		if err != errOtherSession { //nolint:errorlint // it is never wrapped
			break
		}
		if err := fs.syncOtherSession(ctx, n, c.Call.Session); err != nil {
			return l, false, err
		}
	}
	if err != nil || !ok || !fs.o.Locate(ctx, &l) {
		return l, false, err
	}
	fs.stats.readBytes.Add(l.N)
	if flags&vfs.OpenNoAtime == 0 {
		fs.writeback.touchAtime(n)
	}
	return l, true, nil
}

// locateOnce looks up the extents of a read. It returns errOtherSession if another session has unsynced writes to the file.
func (fs *FS) locateOnce(ctx context.Context, n *node, session fsapi.SessionID, q vfs.LocateRequest) (l vfs.Layout, ok bool, err error) {
	n.io.RLock()
	defer n.io.RUnlock()
	n.mu.RLock()
	l.Volume, l.N = fs.vol, min(q.N, n.in.Size-q.Off)
	end, size, change, foreign := q.Off+l.N, n.in.Size, n.in.Change, n.ownedByOtherLocked(session)
	ok = l.N > 0 && n.truncatedAt() >= end && len(n.stagedIn(q.Off, end)) == 0 && (n.data == nil || len(n.data.ranges(q.Off, end)) == 0)
	n.mu.RUnlock()
	if foreign {
		return l, false, errOtherSession
	}
	if !ok {
		return l, false, nil
	}
	if l.Extents, ok, err = fs.dataExtents(ctx, n, q.Off, end, math.MaxInt); !ok {
		return l, false, err
	}
	l.ReadAhead, _, _ = fs.dataExtents(ctx, n, max(q.AheadFrom, end), min(q.AheadTo, size), maxLocatedAhead) // it is a hint
	return l, !fs.readOnly() || n.hasChangeCounter(change), nil
}

// dataExtents returns the chunk extents of a range, and stops once it has limit of them. all is false if the range
// holds data of another kind.
func (fs *FS) dataExtents(ctx context.Context, n *node, off, end int64, limit int) (list []fsapi.Extent, all bool, err error) {
	for off < end && len(list) < limit {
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
