package upkeep

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// A frame that leaves the journal while the metadata engine still has it in a memtable is never
// written to a table. One that stays longer is written there, rewritten by compactions and read
// back, which costs several times as much as the fsync that stored it. So a journal that keeps
// growing fast is kept small. One that grows slowly is left to fill a large segment, and a burst
// that fits into the journal is packed when it is over, so that its writers do not pay for that.
const (
	// A fast-growing journal is trimmed from Options.JournalMaxBytes/earlyTrimDivisor bytes.
	earlyTrimDivisor = 8
	// burstFactor is the multiple of Options.JournalMaxBytes that a burst may write before trimming begins.
	burstFactor = 4
	// A journal grows fast if it gains 1 MiB within fastGrowth.
	fastGrowth = 500 * time.Millisecond
)

// trimWhileGrowing keeps the journal small while it grows fast, until ctx ends.
func (u *Upkeep) trimWhileGrowing(ctx context.Context) {
	var last time.Time
	var before uint64 // blob.Stats.BytesJournal when the burst began
	for {
		select {
		case <-ctx.Done():
			return
		case <-u.o.Store.JournalGrew():
		}
		written := u.o.Store.Stats().BytesJournal
		if u.o.Clock.Now().Sub(last) >= fastGrowth {
			before = written
		}
		if int64(written-before) >= burstFactor*u.o.JournalMaxBytes && !u.stalled.Load() {
			// The periodic steps encounter the same errors and log them.
			if r, err := u.sweepAndPack(ctx, u.o.JournalMaxBytes/earlyTrimDivisor); err != nil || len(r.Bad) > 0 {
				_ = clock.Sleep(ctx, u.o.Clock, postponedRetry)
			}
		}
		last = u.o.Clock.Now()
	}
}
