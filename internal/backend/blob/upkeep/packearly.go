package upkeep

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// A frame that leaves the journal while the metadata engine still has it in a memtable is never
// written to a table. One that stays longer is written there, rewritten by compactions and read
// back, which costs several times as much as the fsync that stored it. So a journal that grows
// fast is kept small. One that grows slowly is left to fill a large segment.
const (
	// earlyPart is the part of Options.JournalMax from which a journal that grows fast is trimmed.
	earlyPart = 8
	// fastGrowth is within how long a journal that grows fast grows by a MiB.
	fastGrowth = 500 * time.Millisecond
)

// trimWhileGrowing keeps the journal small while it grows fast, until ctx ends.
func (u *Upkeep) trimWhileGrowing(ctx context.Context) {
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-u.o.Store.JournalGrew():
		}
		if u.o.Clock.Now().Sub(last) < fastGrowth && !u.keeping.Load() {
			// The steps of Run meet what goes wrong here, too, and report it.
			if r, err := u.trim(ctx, u.o.JournalMax/earlyPart); err != nil || len(r.Bad) > 0 {
				_ = clock.Sleep(ctx, u.o.Clock, postponedAgain)
			}
		}
		last = u.o.Clock.Now()
	}
}
