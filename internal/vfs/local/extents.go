package local

import (
	"cmp"
	"context"
	"sort"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	maxExtentWindows = 32  // per inode
	extentsPerWindow = 256 // at most
	maxIdleExtents   = 64  // cached for a file that is not open
)

// extentCache caches ranges of a file's stored extent map. It is cleared when this FS changes the extents. Upkeep may
// outdate their locations; a failed read reloads them. Guarded by its owner's mutex.
type extentCache struct {
	generation  uint64 // counts clears, so that a lookup that raced with one is not cached
	windows     []*extentWindow
	nextVictim  int // the window to be replaced next
	randomLimit int // extents to load for a random read, or 0 for extentsPerWindow; shrinks while the cache thrashes
}

// extentWindow holds all stored extents of [off, end), sorted. It is immutable.
type extentWindow struct {
	off, end int64
	exts     []fsapi.Extent
}

func (c *extentCache) clear() {
	c.generation++
	c.windows, c.nextVictim, c.randomLimit = nil, 0, 0
}

// shrink empties a large cache when the last handle is closed.
func (c *extentCache) shrink() {
	n := 0
	for _, x := range c.windows {
		n += len(x.exts)
	}
	if n > maxIdleExtents {
		c.clear()
	}
}

func (c *extentCache) find(off int64) *extentWindow {
	for _, x := range c.windows {
		if x.off <= off && off < x.end {
			return x
		}
	}
	return nil
}

func (c *extentCache) add(x *extentWindow) {
	if len(c.windows) < maxExtentWindows {
		c.windows = append(c.windows, x)
		return
	}
	c.windows[c.nextVictim] = x
	if c.nextVictim = (c.nextVictim + 1) % maxExtentWindows; c.nextVictim == 0 {
		c.randomLimit = max(cmp.Or(c.randomLimit, extentsPerWindow)/2, 8)
	}
}

// extentsAt returns the stored extents of [off, end) and end, where off < end <= limit. The caller must not modify them.
func (v *volume) extentsAt(ctx context.Context, n *node, off, limit int64, sequential bool) ([]fsapi.Extent, int64, error) {
	n.mu.RLock()
	w := n.extents.find(off)
	generation, maxExtents := n.extents.generation, n.extents.randomLimit
	n.mu.RUnlock()
	if w == nil {
		if maxExtents == 0 || sequential {
			maxExtents = extentsPerWindow
		}
		var err error
		if w, err = v.loadExtentWindow(ctx, n, off, maxExtents); err != nil {
			return nil, 0, err
		}
		n.mu.Lock()
		if n.extents.generation == generation {
			n.extents.add(w)
		}
		n.mu.Unlock()
	}
	end := min(w.end, limit)
	i := sort.Search(len(w.exts), func(i int) bool { return w.exts[i].End() > off })
	j := i + sort.Search(len(w.exts)-i, func(j int) bool { return w.exts[i+j].Off >= end })
	return w.exts[i:j], end, nil
}

// loadExtentWindow reads up to maxExtents extents from off on.
func (v *volume) loadExtentWindow(ctx context.Context, n *node, off int64, maxExtents int) (*extentWindow, error) {
	exts, err := v.loadExtents(ctx, n, off, fsapi.MaxFileSize, maxExtents)
	if err != nil {
		return nil, err
	}
	return newExtentWindow(off, exts, maxExtents), nil
}

// newExtentWindow wraps the result of a lookup from off. With fewer than maxExtents extents it covers the rest of the file.
func newExtentWindow(off int64, exts []fsapi.Extent, maxExtents int) *extentWindow {
	w := &extentWindow{off: off, end: fsapi.MaxFileSize, exts: exts}
	if len(exts) == maxExtents {
		w.end = exts[maxExtents-1].End()
	}
	if len(exts) > 0 {
		w.off = min(off, exts[0].Off)
	}
	return w
}

func (v *volume) loadExtents(ctx context.Context, n *node, off, end int64, limit int) (exts []fsapi.Extent, err error) {
	err = v.view(ctx, func(tx *meta.Tx) (err error) {
		if v.readOnly() {
			if err := v.checkUnchanged(tx, n); err != nil {
				return err
			}
		}
		exts, err = tx.Extents(n.ino, off, end, limit)
		return err
	})
	return exts, err
}
