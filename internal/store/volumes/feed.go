package volumes

import (
	"context"
	"math"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Feed implements rest.Feed: it reads file changes from the tail of the metadata log.
type Feed struct{ vs *Table }

// Feed returns the change feed of all volumes.
func (vs *Table) Feed() Feed { return Feed{vs} }

// Last implements rest.Feed.
func (f Feed) Last() uint64 { return uint64(f.vs.o.Engine.LastSeq()) }

// Follow implements rest.Feed.
func (f Feed) Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error {
	return f.Read(ctx, from, math.MaxUint64, fn)
}

// Read implements tokens.Feed.
func (f Feed) Read(ctx context.Context, from, to uint64, fn func(seq uint64, changes []fsapi.Change) error) error {
	t, err := f.vs.o.Engine.Tail(kv.Seq(from))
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
