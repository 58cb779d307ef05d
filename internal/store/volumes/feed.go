package volumes

import (
	"context"
	"math"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Feed reads file changes from the tail of the metadata log.
type Feed struct{ vs *Table }

// Feed returns the change feed of all volumes.
func (vs *Table) Feed() Feed { return Feed{vs} }

// Last is the newest batch, which may not be durable yet.
func (f Feed) Last() uint64 { return uint64(f.vs.o.Engine.LastSeq()) }

// Follow calls fn for each batch with changes as soon as it is committed, until an error occurs.
func (f Feed) Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error {
	return f.Read(ctx, from, math.MaxUint64, fn)
}

// Read implements tokens.Feed.
func (f Feed) Read(ctx context.Context, from, to uint64, fn func(seq uint64, changes []fsapi.Change) error) error {
	t, err := f.vs.o.Engine.AbridgedTail(kv.Seq(from))
	if err != nil {
		return err
	}
	defer t.Close()
	for {
		b, err := t.Next(ctx)
		if err != nil {
			return err
		}
		changes, err := meta.Changes(b)
		if err == nil && len(changes) > 0 {
			err = fn(uint64(b.Seq), changes)
		}
		if err != nil || uint64(b.Seq) >= to {
			return err
		}
	}
}

// VolumeName implements rest.Feed.
func (f Feed) VolumeName(id fsapi.VolumeID) string { return f.vs.NameOf(id) }

// FormerName returns the name that a volume had before it moved to another group, since the feed still has its last
// changes; "" if it has not moved while this server ran.
func (f Feed) FormerName(id fsapi.VolumeID) string {
	stored, _ := f.vs.departed.Load(id)
	name, _ := stored.(string)
	return name
}

// DurableFeed implements rest.Feed. It reveals only the numbers of durable batches: clients store them, and after a
// crash or a failover the number of a lost batch is used again.
type DurableFeed struct{ Feed }

// Durable returns the feed for clients outside this process.
func (f Feed) Durable() DurableFeed { return DurableFeed{f} }

// Last implements rest.Feed.
func (f DurableFeed) Last(ctx context.Context) (uint64, error) {
	last := f.Feed.Last()
	if f.isDurable(last) {
		return last, nil
	}
	return last, f.vs.o.Engine.Sync(ctx)
}

// durablePoll is the longest pause before Follow checks again whether a batch has become durable.
const durablePoll = 20 * time.Millisecond

// Follow implements rest.Feed. It waits for the periodic flush, since a sync for each batch would be billed by a bucket.
func (f DurableFeed) Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error {
	return f.Feed.Follow(ctx, from, func(seq uint64, changes []fsapi.Change) error {
		for pause := time.Millisecond; !f.isDurable(seq); pause = min(2*pause, durablePoll) {
			if err := clock.Sleep(ctx, clock.Real, pause); err != nil {
				return err
			}
		}
		return fn(seq, changes)
	})
}

func (f DurableFeed) isDurable(seq uint64) bool { return uint64(f.vs.o.Engine.DurableSeq()) >= seq }
