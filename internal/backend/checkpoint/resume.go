package checkpoint

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file decides whether a Shipper continues the log on the drives (a checkpoint, and groups of later batches) or
// starts a new epoch. An epoch is one unbroken history: a batch number in it never stands for two different batches.

// catalog lists the metadata blobs on a set of drives.
type catalog struct {
	locations    map[blobID][]drive.Drive
	sizes        map[blobID]int64
	highestEpoch uint64
	mirrors      []drive.Drive // those with mirror files
	errs         []error
}

func newCatalog() *catalog {
	return &catalog{locations: map[blobID][]drive.Drive{}, sizes: map[blobID]int64{}}
}

func (c *catalog) add(id blobID, size int64, on drive.Drive) {
	c.locations[id] = append(c.locations[id], on)
	c.sizes[id] = max(c.sizes[id], size) // a shorter copy is truncated
	c.highestEpoch = max(c.highestEpoch, id.epoch)
}

// readCatalog lists drives. Those that cannot be listed are in errs. A blob's locations are sorted by compareReadCost.
func readCatalog(ctx context.Context, drives []drive.Drive) *catalog {
	c := newCatalog()
	for _, d := range slices.SortedStableFunc(slices.Values(drives), compareReadCost) {
		_, mirrors, err := listBlobs(ctx, d, c.add)
		if mirrors {
			c.mirrors = append(c.mirrors, d)
		}
		if err != nil {
			c.errs = append(c.errs, fsapi.Wrap(fsapi.KindOf(err), err, "list drive "+d.Info().Name))
		}
	}
	return c
}

func (c *catalog) groupsOf(epoch uint64) []blobID {
	var list []blobID
	for id := range c.locations {
		if id.kind == kindGroup && id.epoch == epoch {
			list = append(list, id)
		}
	}
	return list
}

// checkpoints returns the checkpoints of all epochs, oldest first.
func (c *catalog) checkpoints() []blobID {
	all := slices.SortedFunc(maps.Keys(c.locations), compareByEnd)
	return slices.DeleteFunc(all, func(id blobID) bool { return id.kind != kindCheckpoint })
}

// newestCheckpoint returns nil if the highest epoch has no checkpoint.
func (c *catalog) newestCheckpoint() *blobID {
	if all := c.checkpoints(); len(all) > 0 && all[len(all)-1].epoch == c.highestEpoch {
		return &all[len(all)-1]
	}
	return nil
}

// RequestNewEpoch makes the next operation start an epoch above all those on the drives. Call it after a clone of the store
// used a drive, since the clone may have written different batches under the same epoch and numbers. If an unreachable
// drive has a still higher epoch, see outrankAbandoned. RequestNewEpoch does no I/O.
func (s *Shipper) RequestNewEpoch(why string) { s.newEpochReason.Store(&why) }

// resume runs at startup and when a new epoch is required. It continues the log on the drives if that is the engine's
// own history, and otherwise starts a new epoch. REQUIRES logMu.
func (s *Shipper) resume(ctx context.Context) error {
	request, why, abandoned := s.newEpochReason.Load(), "", uint64(0)
	if request != nil {
		why = *request
	}
	if s.o.AbandonedEpoch != nil {
		abandoned = s.o.AbandonedEpoch()
	}
	if s.resumed && why == "" && s.epoch > abandoned {
		return nil
	}
	requested := why
	drives := s.selectedDrives()
	if len(drives) == 0 {
		return fsapi.Errorf(fsapi.NoSpace, "no drive is there to take the metadata")
	}
	c := readCatalog(ctx, drives)
	if len(c.errs) == len(drives) {
		return errors.Join(c.errs...)
	}
	if requested == "" && abandoned != 0 && (s.resumed || c.highestEpoch <= abandoned) {
		why = "a drive has another history with a higher epoch"
	}
	if why == "" {
		last := uint64(0)
		if s.o.Epochs != nil {
			var err error
			if last, err = s.o.Epochs.Last(ctx); err != nil {
				return err
			}
		}
		why = s.continueEpoch(ctx, c, last)
		c.highestEpoch = max(c.highestEpoch, last)
	}
	if why != "" {
		if !s.resumed {
			s.noteDivergence(ctx, c)
		}
		if err := s.beginEpoch(ctx, max(s.epoch, c.highestEpoch, abandoned), why); err != nil {
			return err
		}
	}
	for _, p := range s.drives {
		if requested != "" { // the copy may be another store's, or damaged
			p.keyring = ""
		}
	}
	s.resumed = true
	s.version++
	s.newEpochReason.CompareAndSwap(request, nil) // unless another has replaced it
	return nil
}

// continueEpoch adopts the newest log on the drives, or returns the reason why it cannot. last is the result of
// Epochs.Last. REQUIRES logMu.
func (s *Shipper) continueEpoch(ctx context.Context, c *catalog, last uint64) (why string) {
	switch {
	case s.o.Epochs != nil && last == 0:
		return "an unreachable drive may have a newer one"
	case s.o.Epochs != nil && last != c.highestEpoch:
		return "the newest one is on unreachable drives"
	case s.o.Epochs == nil && len(c.errs) > 0:
		// An unlisted drive may have a later epoch.
		return errors.Join(c.errs...).Error()
	}
	base := c.newestCheckpoint()
	if base == nil {
		return "the drives have none"
	}
	chain, end := chainFrom(base.last, c.groupsOf(c.highestEpoch))
	newest := *base
	if len(chain) > 0 {
		newest = chain[len(chain)-1]
	}
	stamp, err := stampOf(ctx, newest, c.locations[newest], s.o.StoreKey)
	if err != nil {
		return err.Error()
	}
	if own, known := engineStamp(ctx, s.o.Engine, end); !known || own != stamp {
		return "the drives have a different history than the engine, or one too old to resume from"
	}
	if s.baseStamp, err = stampOf(ctx, *base, c.locations[*base], s.o.StoreKey); err != nil {
		return err.Error()
	}
	s.epoch, s.base, s.baseBytes = c.highestEpoch, base, c.sizes[*base]
	s.lastBuffered = end
	for _, id := range chain {
		s.groups = append(s.groups, storedGroup{blobID: id, size: c.sizes[id]})
		s.groupBytes += c.sizes[id]
	}
	return ""
}

// stampOf returns the authenticated stamp of the last batch in a blob.
func stampOf(ctx context.Context, id blobID, drives []drive.Drive, key []byte) (clock.Stamp, error) {
	var errs []error
	for _, d := range drives {
		r, err := openBlob(ctx, d, id, key)
		if err == nil {
			_, err = r.nextBlock(ctx) // authenticates the header
		}
		if err == nil {
			return r.stamp, nil
		}
		errs = append(errs, err)
	}
	return 0, errors.Join(errs...)
}

// engineStamp returns the stamp of the engine's batch seq. known is false unless the later batches are still available.
func engineStamp(ctx context.Context, engine kv.Engine, seq kv.Seq) (stamp clock.Stamp, known bool) {
	if engine.LastSeq() < seq {
		return 0, false
	}
	if snap, err := engine.Snapshot(); err == nil {
		at, actual := snap.Seq(), snap.Stamp()
		if snap.Close() == nil && at == seq { // nothing came after it
			return actual, true
		}
	}
	if seq == 0 {
		return 0, false
	}
	if e, ok := engine.(kv.Stamper); ok {
		if actual, known := e.StampOf(seq); known {
			return actual, true
		}
	}
	tail, err := engine.Tail(seq)
	if err != nil {
		return 0, false
	}
	defer tail.Close()
	b, err := tail.Next(ctx)
	return b.Stamp, err == nil
}
