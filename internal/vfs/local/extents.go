package local

import (
	"context"
	"slices"
	"sort"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	maxCachedExtents = 8192 // per inode; a window counts as one more
	extentsPerWindow = 256  // at most
	randomExtents    = 16   // loaded beyond those that a random read may need
	maxIdleExtents   = 64   // cached for a file that is not open
)

// extentCache caches ranges of a file's stored extent map. It is cleared when this FS changes the extents. Upkeep may
// outdate their locations; a failed read reloads them. Guarded by its owner's mutex.
type extentCache struct {
	generation uint64          // counts clears, so that a lookup that raced with one is not cached
	windows    []*extentWindow // sorted; none contains another
	size       int             // see maxCachedExtents
}

// extentWindow holds all stored extents of [off, end), sorted. It is immutable.
type extentWindow struct {
	off, end int64
	exts     []fsapi.Extent
}

func (c *extentCache) clear() {
	c.generation++
	c.windows, c.size = nil, 0
}

// shrink empties a large cache when the last handle is closed.
func (c *extentCache) shrink() {
	if c.size > maxIdleExtents {
		c.clear()
	}
}

// extentQuery asks for up to count extents of [off, end).
type extentQuery struct {
	off, end int64
	count    int
}

// find returns the window for a read of [off, limit), or nil and the query that loads one. A random read loads little,
// and stops at the next window: the cache may be too small for the file, and every flush clears it.
func (c *extentCache) find(off, limit int64, sequential bool) (*extentWindow, extentQuery) {
	i := sort.Search(len(c.windows), func(i int) bool { return c.windows[i].off > off })
	if i > 0 {
		// Small windows must not split a read, whose chunks would then be fetched one after the other.
		if w := c.windows[i-1]; off < w.end && (limit <= w.end || len(w.exts) == extentsPerWindow) {
			return w, extentQuery{}
		}
	}
	q := extentQuery{off, fsapi.MaxFileSize, extentsPerWindow}
	if !sequential {
		q.count = int(min(randomExtents+(limit-off)/minPageSize, extentsPerWindow))
		if i < len(c.windows) {
			q.end = max(limit, c.windows[i].off)
		}
	}
	return nil, q
}

// window wraps the result of q.
func (q extentQuery) window(exts []fsapi.Extent) *extentWindow {
	w := &extentWindow{off: q.off, end: q.end, exts: exts}
	if len(exts) == q.count {
		w.end = exts[q.count-1].End()
	}
	if len(exts) > 0 {
		w.off = min(q.off, exts[0].Off)
	}
	return w
}

// add caches w in place of the windows that it contains. A full cache starts again.
func (c *extentCache) add(w *extentWindow) {
	if c.size+len(w.exts) >= maxCachedExtents {
		c.windows, c.size = nil, 0
	}
	from := sort.Search(len(c.windows), func(i int) bool { return c.windows[i].off >= w.off })
	to := sort.Search(len(c.windows), func(i int) bool { return c.windows[i].end > w.end })
	if from > 0 && c.windows[from-1].end >= w.end || to < len(c.windows) && c.windows[to].off <= w.off {
		return // another window contains it
	}
	for _, old := range c.windows[from:to] {
		c.size -= len(old.exts) + 1
	}
	c.windows = slices.Replace(c.windows, from, to, w)
	c.size += len(w.exts) + 1
}

// between returns the extents from off on, and the offset, at most limit, up to which the list is complete.
func (w *extentWindow) between(off, limit int64) ([]fsapi.Extent, int64) {
	end := min(w.end, limit)
	i := sort.Search(len(w.exts), func(i int) bool { return w.exts[i].End() > off })
	j := i + sort.Search(len(w.exts)-i, func(j int) bool { return w.exts[i+j].Off >= end })
	return w.exts[i:j], end
}

// extentsAt returns the stored extents of [off, end) and end, where off < end <= limit. The caller must not modify them.
func (v *volume) extentsAt(ctx context.Context, n *node, off, limit int64, sequential bool) ([]fsapi.Extent, int64, error) {
	n.mu.RLock()
	w, q := n.extents.find(off, limit, sequential)
	generation := n.extents.generation
	n.mu.RUnlock()
	if w == nil {
		exts, err := v.loadExtents(ctx, n, q.off, q.end, q.count)
		if err != nil {
			return nil, 0, err
		}
		w = q.window(exts)
		n.mu.Lock()
		if n.extents.generation == generation {
			n.extents.add(w)
		}
		n.mu.Unlock()
	}
	exts, end := w.between(off, limit)
	return exts, end, nil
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
