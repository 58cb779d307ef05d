package store

import (
	"log/slog"

	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/store/datadir"
)

// ShareMemory sets the Go runtime's memory limit from memory.limit, less the off-heap caches. It also creates
// the Share by which the metadata groups whose configurations derive from c divide that memory.
func ShareMemory(c *config.Config) {
	limit := int64(c.Memory.Limit)
	memory.LimitRuntime(max(limit-OffHeap(c), limit/2))
	c.Share = config.NewShare()
}

// WarnOfMemory logs a limit that is more than the machine or control group has.
func WarnOfMemory(c *config.Config, m memory.Machine, log *slog.Logger) {
	if has := m.Available(); has > 0 && has < c.Memory.Limit {
		log.Warn("memory.limit is more than the machine or control group has, so the kernel may kill the server: lower it, or provide more memory",
			"limit", c.Memory.Limit, "available", has.Short())
	}
}

// OffHeap returns the bytes of the metadata engine's caches that are allocated outside the Go heap.
func OffHeap(c *config.Config) int64 {
	m := datadir.EngineMemoryOf(c)
	return pebble.OffHeap(m.Cache, m.MemTable)
}

// followShare resizes the largest buffers with the group's share, until the store is closed.
func (n *Store) followShare() {
	c := &n.Config
	if c.Share == nil {
		return
	}
	stop := c.Share.Follow(func() {
		n.Budget.Resize(c.MemorySizes().Dirty)
		n.Blob.ResizeCache(c.MemorySizes().Chunks)
	})
	n.OnClose(func() error {
		stop()
		return nil
	})
}

// segmentBuffers returns how many segments may be in memory while they are copied between drives: a sixth of
// the memory limit, and at least two. A cluster uses them only for copies that the nodes cannot make directly.
func segmentBuffers(c *config.Config) int {
	return max(2, int(int64(c.MemoryLimit())/6/max(c.MemorySizes().Segment, 1)))
}
