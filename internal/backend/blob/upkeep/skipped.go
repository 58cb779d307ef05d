package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	maxReported   = 1000           // bounds the entries in memory
	skippedExpiry = 25 * time.Hour // for entries that are not seen again; slightly above OrphanEvery
)

// skippedSet remembers each SkippedItem for status reports until it expires or its segment is deleted. Safe for
// concurrent use.
type skippedSet struct {
	mu  sync.Mutex
	all map[string]skippedEntry // by segment, drive and name; guarded by mu
}

type skippedEntry struct {
	segment  fsapi.SegmentID // may be zero
	text     string
	lastSeen time.Time
}

// add stores an entry and reports whether it is new.
func (t *skippedSet) add(key string, x skippedEntry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, known := t.all[key]
	if t.all == nil {
		t.all = map[string]skippedEntry{}
	}
	if known || len(t.all) < maxReported {
		t.all[key] = x
	}
	return !known
}

func (t *skippedSet) remove(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, key)
}

// listCurrent drops obsolete entries and returns the sorted descriptions of the rest.
func (t *skippedSet) listCurrent(ctx context.Context, u *sharedState) (list []string) {
	t.mu.Lock()
	all := maps.Clone(t.all)
	t.mu.Unlock()
	for key, x := range all {
		gone := u.o.Clock.Now().Sub(x.lastSeen) > skippedExpiry
		if !gone && !x.segment.IsZero() && !x.segment.IsJournal() {
			_, err := u.o.Meta.Segment(ctx, x.segment)
			gone = errors.Is(err, fsapi.NotExist)
		}
		if gone {
			t.remove(key)
			continue
		}
		list = append(list, x.text)
	}
	slices.Sort(list)
	return list
}

// Skipped describes the items that are currently kept because they may still be needed.
func (u *sharedState) Skipped(ctx context.Context) []string { return u.skipped.listCurrent(ctx, u) }

// Damage returns the register of the parts that were found missing or damaged.
func (u *scrubber) Damage() *damage.Register { return u.o.Damage }

// BadPartsOn counts, up to 1,000, the needed parts on a drive that are missing or damaged and not yet repaired.
func (u *scrubber) BadPartsOn(ctx context.Context, id fsapi.DriveID) int {
	return u.o.Damage.CountOn(ctx, id, maxReported)
}

// EachBad calls fn for the segments in use that have parts which were found missing or damaged and
// could not be repaired yet, with the drives of those parts.
func (u *scrubber) EachBad(ctx context.Context, fn func(s *meta.SegmentState, on []fsapi.DriveID)) error {
	list, err := u.o.Damage.Segments(ctx)
	for _, s := range list {
		fn(s.SegmentState, s.Drives())
	}
	return err
}
