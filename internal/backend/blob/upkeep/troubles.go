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
	troublesMost = 1000           // that are remembered
	troubleAge   = 25 * time.Hour // after which one that was not met again is over: a bit more than OrphanEvery
)

// troubles are what upkeep met and could not do away with, until it is over. Safe for
// concurrent use.
type troubles struct {
	mu  sync.Mutex
	all map[string]trouble // by what it is; guarded by mu
}

type trouble struct {
	segment fsapi.SegmentID // zero: of none
	text    string
	met     time.Time // last
}

// meet remembers a trouble and says whether it is new.
func (t *troubles) meet(key string, x trouble) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, known := t.all[key]
	if t.all == nil {
		t.all = map[string]trouble{}
	}
	if known || len(t.all) < troublesMost {
		t.all[key] = x
	}
	return !known
}

// over forgets a trouble.
func (t *troubles) over(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, key)
}

// now are the troubles that are not over, in order.
func (t *troubles) now(ctx context.Context, u *means) (list []string) {
	t.mu.Lock()
	all := maps.Clone(t.all)
	t.mu.Unlock()
	for key, x := range all {
		gone := u.o.Clock.Now().Sub(x.met) > troubleAge
		if !gone && !x.segment.IsZero() && !x.segment.IsJournal() {
			_, err := u.o.Meta.Segment(ctx, x.segment)
			gone = errors.Is(err, fsapi.NotExist)
		}
		if gone {
			t.over(key)
			continue
		}
		list = append(list, x.text)
	}
	slices.Sort(list)
	return list
}

// Doubts are the things that are kept now because of a doubt.
func (u *means) Doubts(ctx context.Context) []string { return u.doubts.now(ctx, u) }

// Damage returns the register of the parts that were found missing or damaged.
func (u *scrubber) Damage() *damage.Register { return u.o.Damage }

// BadPartsOn is how many parts of a drive were found missing or damaged, could not be repaired
// yet, and are still needed. It counts up to troublesMost.
func (u *scrubber) BadPartsOn(ctx context.Context, id fsapi.DriveID) int {
	return u.o.Damage.CountOn(ctx, id, troublesMost)
}

// EachBad calls fn for the segments in use that have parts which were found missing or damaged and
// could not be repaired yet, with the drives of those parts.
func (u *scrubber) EachBad(ctx context.Context, fn func(s *meta.Placed, on []fsapi.DriveID)) {
	for _, s := range u.o.Damage.Segments(ctx) {
		fn(s.Placed, s.Drives())
	}
}
