package upkeep

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/ratelimit"
)

// SetRate sets the combined byte rate of all jobs until the next restart. A negative rate means no limit. It returns
// fsapi.Invalid for 0.
func (ss *sharedState) SetRate(bytesPerSecond int64) error {
	if bytesPerSecond == 0 {
		return fsapi.Errorf(fsapi.Invalid, "a rate of 0 would stop upkeep: pause its jobs instead")
	}
	ss.limiter.SetRate(bytesPerSecond)
	return nil
}

// Rate returns the current limit in bytes per second.
func (ss *sharedState) Rate() int64 { return ss.limiter.Rate() }

// Limiter returns what keeps the jobs of u to that rate.
func Limiter(u *Upkeep) *ratelimit.Limiter { return u.limiter }

// Progress counts the work done since New. The counters only grow.
type Progress struct {
	FramesPacked  uint64 // journal frames moved into segments
	Compacted     uint64 // segments whose live frames were moved
	BytesMoved    uint64 // plaintext rewritten
	Deleted       uint64 // segments
	BytesFreed    uint64 // of the deleted segments' replicas
	Orphans       uint64 // blobs deleted
	BytesScrubbed uint64
	Bad           uint64 // replicas found missing or damaged
	Repaired      uint64 // of these
	Skipped       uint64 // items kept because they may still be needed
	PartsCopied   uint64 // replicas and shards written to drives
	BytesCopied   uint64 // of these
	Evicted       uint64 // copies evicted from their tier
	BytesEvicted  uint64 // of their segments
	Promoted      uint64 // segments written to a hotter tier again
	BytesPromoted uint64 // of these
	Adopted       uint64 // stray parts recorded because they filled a pending copy
	Defragged     uint64 // bytes of files that defragmentation wrote again
	DefragDead    uint64 // dead bytes of the chunks that it released
	DefragExtents uint64 // extents that it saved
}

type counters struct {
	defragged, defragDead, defragExtents                                              atomic.Uint64
	framesPacked, compacted, bytesMoved, deleted, bytesFreed                          atomic.Uint64
	evicted, bytesEvicted, promoted, bytesPromoted                                    atomic.Uint64
	orphans, bytesScrubbed, bad, repaired, skipped, partsCopied, bytesCopied, adopted atomic.Uint64
}

// Progress reads the counters.
func (ss *sharedState) Progress() Progress {
	c := &ss.counters
	return Progress{
		Defragged: c.defragged.Load(), DefragDead: c.defragDead.Load(), DefragExtents: c.defragExtents.Load(),
		FramesPacked: c.framesPacked.Load(), Compacted: c.compacted.Load(),
		BytesMoved: c.bytesMoved.Load(), Deleted: c.deleted.Load(), BytesFreed: c.bytesFreed.Load(),
		Orphans: c.orphans.Load(), BytesScrubbed: c.bytesScrubbed.Load(),
		Bad: c.bad.Load(), Repaired: c.repaired.Load(), Skipped: c.skipped.Load(),
		PartsCopied: c.partsCopied.Load(), BytesCopied: c.bytesCopied.Load(), Adopted: c.adopted.Load(),
		Evicted: c.evicted.Load(), BytesEvicted: c.bytesEvicted.Load(), Promoted: c.promoted.Load(), BytesPromoted: c.bytesPromoted.Load(),
	}
}
