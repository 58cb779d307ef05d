package blob

import (
	"context"
	"encoding/binary"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

type scanningKey struct{}

// Scanning marks reads that tiering must ignore, such as an indexer's read of a header. They neither promote a segment
// nor delay its eviction.
func Scanning(ctx context.Context) context.Context {
	return context.WithValue(ctx, scanningKey{}, true)
}

// IsScanning reports whether ctx came from Scanning.
func IsScanning(ctx context.Context) bool { return ctx.Value(scanningKey{}) != nil }

// maxUseLookups bounds the index lookups per second for access counting. A file of small writes has a stale location in
// each extent, and its cached reads must stay cheap.
const maxUseLookups = 256

// accessSampler limits access counting to once per segment and second. Safe for concurrent use; a race only counts twice.
type accessSampler struct {
	counted [256]atomic.Uint64 // a segment id mixed with the second in which it was last counted
	second  atomic.Int64       // of lookups, Unix time
	lookups atomic.Int64
}

// firstInSecond marks a segment as counted in this second, and reports whether it was not before.
func (s *accessSampler) firstInSecond(id fsapi.SegmentID, second int64) bool {
	h := (binary.LittleEndian.Uint64(id[:8]) ^ binary.BigEndian.Uint64(id[8:])) * 0x9e3779b97f4a7c15
	slot, mark := &s.counted[h>>56], h+uint64(second)
	if slot.Load() == mark {
		return false
	}
	slot.Store(mark)
	return true
}

func (s *accessSampler) mayLookUp(second int64) bool {
	if s.second.Swap(second) != second {
		s.lookups.Store(0)
	}
	return s.lookups.Add(1) <= maxUseLookups
}

// RecordAccess counts a use of the segment that has an extent's frame now, for tiering, unless ctx came from
// Scanning. ReadExtent calls it.
func (s *Store) RecordAccess(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent) {
	if s.o.Heat == nil || ext.Kind != fsapi.ExtentData || IsScanning(ctx) {
		return
	}
	id, second := ext.Loc.Segment, s.o.Clock.Now().Unix()
	if !s.uses.firstInSecond(id, second) {
		return
	}
	if !s.locations.has(id) {
		if !s.uses.mayLookUp(second) {
			return
		}
		moved := *ext
		seg, err := s.Locate(ctx, vol, &moved)
		if err != nil { // in the journal, or gone: there is nothing to promote
			return
		}
		id = seg.ID
	}
	s.o.Heat.Touch(id)
}

func (c *locationCache) has(id fsapi.SegmentID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m[id] != nil
}
