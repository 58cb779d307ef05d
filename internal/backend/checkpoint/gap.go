package checkpoint

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
)

// Gap is a part of the log that no drive could supply, although the drives show that the log went on. It is damage, not
// the end (D27). A lost last group leaves no such trace.
type Gap struct {
	After Position // the last consistent state; zero if there is no usable checkpoint at all
	Epoch uint64   // the newest on the drives; if it is above After.Epoch, its checkpoint is missing
	Last  kv.Seq   // otherwise, the last batch that is missing
}

// String says what is missing, for users.
func (g *Gap) String() string {
	at := g.After.Stamp.Time().UTC().Format(time.RFC3339)
	switch {
	case g.After.Epoch == 0:
		return "the metadata has no checkpoint (" + prefixCheckpoint + ") that can be read"
	case g.Epoch > g.After.Epoch:
		return fmt.Sprintf("the metadata has a gap after %s: its newest checkpoint (%s%016x-*) is missing or unreadable", at, prefixCheckpoint, g.Epoch)
	}
	return fmt.Sprintf("the metadata has a gap after %s: batches %d to %d of its log (%s) are missing or unreadable", at, g.After.Seq+1, g.Last, prefixGroup)
}

// findGap returns the gap at which a restore has stopped, or nil if it has reached the end or r.until.
func (r *restorer) findGap() *Gap {
	g := &Gap{After: Position{Epoch: r.Epoch, Seq: r.Seq, Stamp: r.Stamp}, Epoch: r.Epoch, Last: r.mirrorGapEnd}
	newest := r.until == math.MaxUint64 // otherwise later checkpoints were passed over on purpose
	if newest {
		g.Epoch = r.catalog.highestEpoch
	}
	resumes := kv.Seq(math.MaxUint64)
	for id := range r.catalog.locations {
		if id.epoch == r.Epoch && (newest || id.kind == kindGroup) {
			g.Last = max(g.Last, id.last)
		}
		if id.epoch == r.Epoch && id.kind == kindGroup && id.first > r.Seq+1 {
			resumes = min(resumes, id.first)
		}
	}
	if g.Last = min(g.Last, resumes-1); r.Next != 0 || g.Epoch == r.Epoch && g.Last <= r.Seq {
		return nil
	}
	return g
}

// Later returns the batches after the gap that can be read from drives, oldest first. There may be further gaps
// between them. They do not fit onto the restored metadata, and serve only to salvage from.
func (g *Gap) Later(drives []drive.Drive, storeKey []byte) kv.Source {
	return func(ctx context.Context, apply func(kv.Batch) error) error {
		r := &restorer{key: storeKey, until: math.MaxUint64, apply: apply, catalog: readCatalog(ctx, drives)}
		r.Epoch, r.Seq = g.After.Epoch, g.After.Seq
		byStart := func(a, b blobID) int { return cmp.Or(cmp.Compare(a.epoch, b.epoch), cmp.Compare(a.first, b.first)) }
		for _, id := range slices.SortedFunc(maps.Keys(r.catalog.locations), byStart) {
			if id.kind != kindGroup || id.epoch < r.Epoch {
				continue
			}
			if id.epoch > r.Epoch || id.first > r.Seq {
				r.Epoch, r.Seq = id.epoch, id.first-1
			}
			if _, err := r.applyNextGroup(ctx, []blobID{id}); err != nil {
				return err
			}
		}
		return r.salvageMirrored(ctx, g.After)
	}
}
