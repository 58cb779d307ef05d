package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A drive without segments still has the metadata, and with it the names and small files. Behind a slow line, its successor can
// lack those for hours after the last segment has moved. So it stays until another drive of its tier can take its place (D34).

// CheckHandover is LacksForHandover after an attempt to catch up. It may wait for the drives for some seconds.
func (gc *collector) CheckHandover(ctx context.Context, id fsapi.DriveID) error {
	if err := gc.points.step(ctx); err != nil {
		return err
	}
	if err := gc.LacksForHandover(ctx, id); !errors.Is(err, fsapi.Busy) {
		return err
	}
	seq := gc.points.emptiedAt(id)
	gc.lag.update(ctx, gc.o.MetadataCopies.LastSeq())
	if err := gc.passPoints(ctx, seq); err != nil && !errors.Is(err, fsapi.Busy) {
		return err
	}
	return gc.points.lacksForHandover(ctx, id, seq)
}

// LacksForHandover returns fsapi.Busy while a recovery from a tier needs an emptied drive: no drive that stays has the metadata up to
// the first such call, or the tier's complete point. It returns nil for a drive that cannot be read, and for the last of its
// tier that takes the metadata. It calls no drive. Safe for concurrent use.
func (gc *collector) LacksForHandover(ctx context.Context, id fsapi.DriveID) error {
	if gc.o.MetadataCopies == nil {
		return nil
	}
	return gc.points.lacksForHandover(ctx, id, gc.points.emptiedAt(id))
}

// emptiedAt returns the newest batch when a leaving drive was first found empty. On a busy line, the newest of all never arrives.
func (k *pointKeeper) emptiedAt(id fsapi.DriveID) meta.Seq {
	leaving := k.isLeaving(id)
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, known := k.emptied[id]; !known || !leaving {
		k.emptied[id] = meta.Seq(k.o.MetadataCopies.LastSeq())
	}
	return k.emptied[id]
}

// lacksForHandover returns why the other drives of its tier cannot take the place of one, or nil.
func (k *pointKeeper) lacksForHandover(ctx context.Context, id fsapi.DriveID, seq meta.Seq) error {
	d, closed := k.o.Drives.Drive(id)
	if closed != nil || !k.o.Drives.State(id).Readable() {
		return nil
	}
	recs, err := k.o.Meta.Drives(ctx)
	tier := d.Info().Tier
	others := slices.DeleteFunc(k.staying(ctx, recs, tier), func(o fsapi.DriveID) bool { return o == id })
	if len(others) == 0 {
		return err
	}
	hasLog := func(o fsapi.DriveID) bool {
		return k.o.Drives.State(o).Readable() && k.o.MetadataCopies.Lacks(o, uint64(seq)) == nil
	}
	if !slices.ContainsFunc(others, hasLog) {
		return fsapi.Errorf(fsapi.Busy, "no other drive of tier %s has the metadata yet", tier)
	}
	if t := k.view()[tier]; len(t.points) > 0 && (t.points[0].on == id || !t.points[0].confirmed()) {
		if _, err := k.checkPoint(ctx, others, &t.points[0]); err != nil {
			return fsapi.Errorf(fsapi.Busy, "no other drive of tier %s can restore its last complete state yet", tier)
		}
	}
	return nil
}

// awaitHandover lets the job that has emptied a drive wait until CheckHandover passes.
func (mg *migrator) awaitHandover(ctx context.Context, t *job.Task, id fsapi.DriveID) error {
	points := mg.collector.points
	points.mu.Lock()
	delete(points.emptied, id)
	points.mu.Unlock()
	return mg.postponeWhileBusy(ctx, t, func() error { return mg.collector.CheckHandover(ctx, id) })
}

// awaitMetadataOn lets the job that has filled a new drive wait until that has the metadata, too. Only then can the store be
// recovered from it, as it could from the drive that it replaces.
func (mg *migrator) awaitMetadataOn(ctx context.Context, t *job.Task, id fsapi.DriveID) error {
	copies := mg.o.MetadataCopies
	if copies == nil {
		return nil
	}
	seq := copies.LastSeq()
	mg.collector.lag.update(ctx, seq)
	return mg.postponeWhileBusy(ctx, t, func() error {
		why := copies.Lacks(id, seq)
		// Waiting does not help a drive that is full, has failed or is leaving. Status reports those.
		canCatchUp := !errors.Is(why, fsapi.NoSpace) && mg.o.Drives.State(id).Writable()
		if why == nil || !canCatchUp {
			return nil
		}
		return fsapi.Errorf(fsapi.Busy, "the new drive does not have the metadata yet")
	})
}

// postponeWhileBusy postpones a job for as long as check returns fsapi.Busy, and returns its first other result.
func (mg *migrator) postponeWhileBusy(ctx context.Context, t *job.Task, check func() error) error {
	for waited := false; ; waited = true {
		why := check()
		if !errors.Is(why, fsapi.Busy) {
			if waited {
				t.SetNote("")
			}
			return why
		}
		if err := mg.postponeJob(ctx, t, why); err != nil {
			return err
		}
	}
}
