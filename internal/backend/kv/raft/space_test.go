package raft

import (
	"crypto/rand"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/test/harness"
)

// With the default sizes, a node whose metadata is small takes far more batches than its disk holds.
func TestLogFitsASmallDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const disk = 32 << 20
		p := newSite(1)
		p.fs = func(NodeID) osfs.FS { return osfstest.NewMem(osfstest.MemOptions{Capacity: disk}) }
		p.change = func(o *Options) { hasty(o); o.MemTableBytes, o.LogBytes = 0, 0 }
		g := p.start(t)
		defer g.Close()
		value := make([]byte, 128<<10)
		for range 3 * disk / 2 / len(value) {
			rand.Read(value)
			put(t, g, "key", string(value))
			must(t, g.Sync(t.Context()))
			harness.Until(t, "the log is shortened", func() bool { return g.nodes[1].Status().LogBytes < disk/4 })
		}
	})
}
