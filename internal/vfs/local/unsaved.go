package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Unsaved summarizes the changes that exist only in memory, and would be lost if the process exited.
type Unsaved struct {
	Files int      // inodes with data or attributes that are not stored
	Bytes int64    // of their data in memory
	Paths []string // some of them, those with the most data first
	Err   error    // the last write-back error of one of them, or nil

	LostFiles int      // files that already lack writes of a mount: see lostWrites
	LostPaths []string // some of them
	NewLoss   bool     // one of them has lost writes since the volume was opened
}

// FindUnsaved scans the cached inodes. It resolves at most limit paths of each kind, and none if the volume is closed. It waits for
// no drive.
func FindUnsaved(ctx context.Context, fs *FS, limit int) Unsaved {
	type file struct {
		ino   fsapi.Ino
		bytes int64
	}
	var (
		u     Unsaved
		files []file
		lost  []fsapi.Ino
	)
	for _, n := range fs.names.nodes.pinReferenced() {
		n.mu.RLock()
		if !n.gone && (n.dirtyLocked() || len(n.flushes) > 0) {
			f := file{ino: n.ino, bytes: n.dirtyBytesLocked()}
			if e := n.flushErr; e != nil && (e.delay != nil || !errors.Is(e.err, fsapi.Lost)) { // a loss blocks nothing
				u.Err = cmp.Or(u.Err, e.delay, e.err)
			}
			u.Bytes += f.bytes
			files = append(files, f)
		}
		if l := n.lossLocked(); l != nil && l.byMount && n.in.Nlink > 0 {
			lost = append(lost, n.ino)
			u.NewLoss = u.NewLoss || !l.inherited
		}
		n.mu.RUnlock()
		n.unpin()
	}
	u.Files = len(files)
	slices.SortFunc(files, func(a, b file) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), cmp.Compare(a.ino, b.ino))
	})
	for _, f := range files[:min(limit, len(files))] {
		if path, err := vfs.PathOf(ctx, fs, f.ino); err == nil { // else it has no name any more
			u.Paths = append(u.Paths, path)
		}
	}
	u.LostFiles = len(lost)
	slices.Sort(lost)
	for _, ino := range lost[:min(limit, len(lost))] {
		if path, err := vfs.PathOf(ctx, fs, ino); err == nil {
			u.LostPaths = append(u.LostPaths, path)
		}
	}
	return u
}

// CheckIntact returns fsapi.Lost, with some paths, while files lack writes of a mount.
func (fs *FS) CheckIntact(ctx context.Context) error {
	const namedFiles = 5
	u := FindUnsaved(ctx, fs, namedFiles)
	if u.LostFiles == 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.Lost, "%d files lack writes that were refused, or lost when a node failed, including %s: reconnect the client that wrote them, "+
		"write them again, or keep them as they are with 'strake flush --accept-loss'",
		u.LostFiles, strings.Join(u.LostPaths, ", "))
}

// pinReferenced returns all nodes in use, which includes the dirty ones. The caller must unpin them.
func (c *nodeCache) pinReferenced() (list []*node) {
	for i := range c.shards {
		b := &c.shards[i]
		b.mu.RLock()
		for _, n := range b.nodes {
			if n.refs.Load() > 0 {
				n.refs.Add(1)
				list = append(list, n)
			}
		}
		b.mu.RUnlock()
	}
	return list
}
