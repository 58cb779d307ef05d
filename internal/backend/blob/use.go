package blob

import (
	"context"
	"encoding/binary"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// scanning marks contexts.
type scanning struct{}

// Scanning is a context for reads that are no use of the data, such as an indexer's look at a
// header. They neither promote a segment nor keep it from being evicted.
func Scanning(ctx context.Context) context.Context {
	return context.WithValue(ctx, scanning{}, true)
}

// IsScanning reports whether ctx came from Scanning.
func IsScanning(ctx context.Context) bool { return ctx.Value(scanning{}) != nil }

// maxUseLookups bounds the lookups in the index that counting makes in a second. A file of small
// writes has a stale location in each extent, and its reads from the cache must stay cheap.
const maxUseLookups = 256

// uses keeps the counting of reads cheap. Safe for concurrent use; a race only counts twice.
type uses struct {
	counted [256]atomic.Uint64 // a segment id mixed with the second in which it was last counted
	second  atomic.Int64       // of lookups, Unix time
	lookups atomic.Int64
}

// first reports whether a segment was not counted in this second yet, and notes that it is now.
func (u *uses) first(id fsapi.SegmentID, second int64) bool {
	h := (binary.LittleEndian.Uint64(id[:8]) ^ binary.BigEndian.Uint64(id[8:])) * 0x9e3779b97f4a7c15
	slot, mark := &u.counted[h>>56], h+uint64(second)
	if slot.Load() == mark {
		return false
	}
	slot.Store(mark)
	return true
}

func (u *uses) mayLookUp(second int64) bool {
	if u.second.Swap(second) != second {
		u.lookups.Store(0)
	}
	return u.lookups.Add(1) <= maxUseLookups
}

// Used counts a use of the segment that has an extent's frame now, for tiering, unless ctx came from
// Scanning. ReadExtent calls it.
func (s *Store) Used(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent) {
	if s.o.Heat == nil || ext.Kind != fsapi.ExtentData || IsScanning(ctx) {
		return
	}
	id, second := ext.Loc.Segment, s.o.Clock.Now().Unix()
	if !s.uses.first(id, second) {
		return
	}
	if !s.places.has(id) {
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

// has reports whether a segment's copies are remembered.
func (p *places) has(id fsapi.SegmentID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.m[id] != nil
}
