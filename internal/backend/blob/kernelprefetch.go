package blob

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// stripeBytes is how much of a segment a reader takes from one local replica before it turns to the next.
const stripeBytes = 4 << 20

// stripeOf returns the seed for partIO.sources on which a read and its prefetch agree.
func stripeOf(loc fsapi.Location) int {
	return int(loc.Segment[len(loc.Segment)-2]) + int(loc.Offset/stripeBytes)
}

// sourcesOf returns a chunk's sources, best first. Reads of any size go to the disk on which a kernelPrefetch reads
// ahead. Other chunks are spread over the replicas one by one.
func sourcesOf(s *Store, at *segmentLocation, c fsapi.Chunk) []segmentSource {
	if c.Len >= minUncachedRead && frame.HasPlainBlocks(c.Len, c.Loc.Length) {
		if all := s.sources(c.Loc.Segment, at, stripeOf(c.Loc)); len(all) < 2 || s.isLocalReplica(all[0]) {
			return all
		}
	}
	return s.sources(c.Loc.Segment, at, int(c.ID[0]))
}

// kernelPrefetch is the part of a prefetch that is left to the kernel's page cache: uncompressed blocks in directories
// of this machine. A large read decodes those straight into its buffer, so the chunk cache would only add a copy.
// Compressed chunks are worth that copy, since they are then decoded in parallel.
type kernelPrefetch struct {
	s      *Store
	once   bool // drives that will serve the reads past the page cache ignore the announcement
	ranges []replicaRange
}

// replicaRange is adjacent frames of one stripe. src is nil if they are not in a local directory.
type replicaRange struct {
	fsapi.Location
	src segmentSource
}

// add takes an extent, or returns false if its chunk should be loaded into the chunk cache.
func (k *kernelPrefetch) add(e *fsapi.Extent) bool {
	if e.Len < minUncachedRead || !frame.HasPlainBlocks(e.ChunkLen, e.Loc.Length) || k.s.o.PrefetchBytes < 0 {
		return false
	}
	if k.once && e.Len < int64(e.ChunkLen) { // each of its extents would take a read of the device
		return false
	}
	if n := len(k.ranges); n > 0 {
		last := &k.ranges[n-1]
		if last.Segment == e.Loc.Segment && last.Offset+last.Length == e.Loc.Offset && stripeOf(last.Location) == stripeOf(e.Loc) {
			last.Length += e.Loc.Length
			return last.src != nil
		}
	}
	next := replicaRange{Location: e.Loc}
	if at, err := k.s.lookupStoredSegment(k.s.ctx, e.Loc.Segment); err == nil && !at.condemned {
		if all := k.s.sources(e.Loc.Segment, at, stripeOf(e.Loc)); len(all) > 0 && k.s.isLocalReplica(all[0]) {
			next.src = k.s.hedger.hedgeReads(k.s.ctx, all)[0]
		}
	}
	k.ranges = append(k.ranges, next)
	return next.src != nil
}

// minAnnounced is the length in bytes from which a single range is worth a call to its drive. A shorter one is the rest
// of the current read, which has usually been announced already.
const minAnnounced = 3 << 19

// start announces the ranges to their drives in the background, unless too much is under way. It ignores errors, which
// the reads will meet again.
func (k *kernelPrefetch) start() {
	s, ranges := k.s, slices.DeleteFunc(k.ranges, func(r replicaRange) bool { return r.src == nil })
	if len(ranges) == 0 || len(ranges) == 1 && ranges[0].Length < minAnnounced {
		return
	}
	select {
	case s.helpers <- struct{}{}:
	default:
		return
	}
	s.goBackground(func() {
		defer func() { <-s.helpers }()
		ctx, page := s.ctx, make([]byte, drive.ReadOnceAlign)
		if k.once {
			ctx = drive.ReadOnce(ctx)
		}
		for _, r := range ranges {
			skip := int64(r.Offset % drive.ReadOnceAlign)
			if r.src.readAt(drive.WillNeed(ctx, skip+int64(r.Length)), int64(r.Offset)-skip, page) != nil {
				return
			}
		}
	})
}
