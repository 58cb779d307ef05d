package chaos

import (
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// findings are the damaged parts that the store has reported and could not repair, across all its restarts. The zero
// value is ready for use, and safe for concurrent use.
type findings struct {
	mu        sync.Mutex
	byRead    map[blob.PartRef]bool // guarded by mu
	registers []*damage.Register    // where the scrubs of each start record theirs; guarded by mu
}

// onBadPart implements blob.Options.OnBadPart.
func (f *findings) onBadPart(b blob.BadPart) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byRead == nil {
		f.byRead = map[blob.PartRef]bool{}
	}
	f.byRead[blob.PartRef{Segment: b.Segment, Drive: b.Drive}] = !b.Repaired
}

func (f *findings) addRegister(r *damage.Register) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.registers = append(f.registers, r)
}

func (f *findings) has(id fsapi.SegmentID, on fsapi.DriveID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byRead[blob.PartRef{Segment: id, Drive: on}] ||
		slices.ContainsFunc(f.registers, func(r *damage.Register) bool { return r.Has(id, on) })
}
