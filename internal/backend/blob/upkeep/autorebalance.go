package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A tier is rebalanced automatically, in one pass, only after it gains a drive or a drained drive returns to service. Uneven fill
// levels alone start nothing: they also have causes that no move can fix, such as foreign files on the disks.

const (
	rebalanceAuto = "auto" // second argument of an automatic rebalance job
	// Drives of bucketKind are excluded: requests and downloads cost money, and their size is only a quota.
	bucketKind = "bucket"

	rebalanceAttempts = 3         // failed jobs before giving up
	rebalanceRetry    = time.Hour // delay after a failed job
	rebalanceOutage   = time.Hour // how long to wait for an offline drive of the tier
)

func isAutomatic(args []string) bool { return len(args) == 2 && args[1] == rebalanceAuto }

// tierDrives summarizes the directory drives of a tier at the last check.
type tierDrives struct {
	Count     int    `json:"count"`
	IDSum     uint64 `json:"sum,string"`      // detects a swapped drive
	GrownAtMs int64  `json:"grown,omitempty"` // Unix ms when a drive was added; 0 once the tier is rebalanced
}

// RebalanceNote explains to the user how a new drive of this kind receives existing data.
func (sched *scheduler) RebalanceNote(kind string) string {
	if sched.o.RebalanceAfter <= 0 || kind == bucketKind {
		return "'strake job start rebalance' moves old data there, too"
	}
	return "if the other drives are fuller, Strake moves its share of the old data there soon ('strake job list')"
}

// startDueRebalances detects new drives and starts rebalance jobs for their tiers.
func (sched *scheduler) startDueRebalances(ctx context.Context) error {
	if sched.o.RebalanceAfter <= 0 {
		return nil
	}
	tiers, degraded, err := sched.countDrives(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for name, t := range tiers {
		if t.GrownAtMs == 0 || degraded[name] || sched.ageOf(t.GrownAtMs) < sched.o.RebalanceAfter {
			continue
		}
		finished, err := sched.startRebalance(ctx, name, time.UnixMilli(t.GrownAtMs))
		if errs = append(errs, err); finished {
			t.GrownAtMs = 0
			tiers[name] = t
		}
	}
	if prev := sched.drives.stored.Tiers; prev == nil || !maps.Equal(tiers, prev) {
		sched.drives.stored.Tiers = tiers
		errs = append(errs, sched.saveSchedule(ctx))
	}
	return errors.Join(errs...)
}

// ageOf returns the age of a stored Unix ms time. If the clock was set back, it returns the absolute distance.
func (sched *scheduler) ageOf(ms int64) time.Duration {
	return sched.o.Clock.Now().Sub(time.UnixMilli(ms)).Abs()
}

// countDrives compares the drive records with the stored summary. On the first count no drive is new. degraded lists
// the tiers with an offline drive that may return soon.
func (sched *scheduler) countDrives(ctx context.Context) (tiers map[string]tierDrives, degraded map[string]bool, err error) {
	records, err := sched.o.Meta.Drives(ctx)
	if err != nil {
		return nil, nil, err
	}
	table := &sched.drives.stored
	tiers, degraded = map[string]tierDrives{}, map[string]bool{}
	for i := range records {
		r := &records[i]
		if r.Kind == bucketKind {
			continue
		}
		t := tiers[r.Tier]
		t.Count, t.IDSum = t.Count+1, t.IDSum+uint64(r.ID)
		tiers[r.Tier] = t
		if at, offline := table.OfflineSince[r.ID.String()]; offline && sched.ageOf(at) < rebalanceOutage {
			degraded[r.Tier] = true
		}
	}
	for name, t := range tiers {
		prev := table.Tiers[name]
		if t.GrownAtMs = prev.GrownAtMs; table.Tiers != nil && t.IDSum != prev.IDSum && t.Count >= prev.Count {
			t.GrownAtMs = sched.o.Clock.Now().UnixMilli()
		}
		tiers[name] = t
	}
	return tiers, degraded, nil
}

// driveReturned marks a tier for rebalancing when one of its drives is online again. A drained drive counts as new. An
// offline drive was omitted from any plan made meanwhile, for example after a failover, so that job is repeated.
func (sched *scheduler) driveReturned(ctx context.Context, id fsapi.DriveID, wasOffline bool) error {
	d, err := sched.o.Drives.Drive(id)
	if err != nil || d.Info().Kind == bucketKind {
		return nil // it was removed
	}
	name := d.Info().Tier
	t, known := sched.drives.stored.Tiers[name]
	if drained := sched.drives.needJob[id] == drive.Draining; !known || !drained && (!wasOffline || t.GrownAtMs == 0) {
		return nil
	}
	t.GrownAtMs = sched.o.Clock.Now().UnixMilli()
	sched.drives.stored.Tiers[name] = t
	return sched.saveSchedule(ctx)
}

// startRebalance starts the job for a tier that has grown, unless one exists. finished means that no further job is needed.
func (sched *scheduler) startRebalance(ctx context.Context, tier string, grown time.Time) (finished bool, err error) {
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return false, err
	}
	args, failed := []string{tier, rebalanceAuto}, 0
	for _, j := range jobs { // the newest first
		switch {
		case j.Kind != JobRebalance || !slices.Equal(j.Args, args):
		case !j.State.Ended():
			return false, nil
		case j.State == job.Cancelled && !j.Ended.Before(grown):
			return true, nil
		case j.Created.Before(grown):
		case j.State == job.Done:
			return true, nil
		case sched.ageOf(j.Ended.UnixMilli()) < rebalanceRetry:
			return false, nil
		default:
			failed++
		}
	}
	if failed >= rebalanceAttempts {
		return true, nil
	}
	p, err := sched.planRebalance(ctx, args)
	if err != nil || p.remainingBytes() == 0 {
		return err == nil, err
	}
	_, err = sched.Runner.Start(ctx, JobRebalance, args, false)
	return false, err
}

// balanceFunc is the type of migrator.balanceSegment.
type balanceFunc func(ctx context.Context, p *rebalancePlan, seg *fsapi.Segment) (moved int64, err error)

// atHalfDuty wraps balance to move one segment at a time and then sleep for as long as the move took. That leaves
// clients at least half of the slowest disk or link involved, which no fixed rate can guarantee.
func (mg *migrator) atHalfDuty(balance balanceFunc) balanceFunc {
	mu := newStepMutex()
	return func(ctx context.Context, p *rebalancePlan, seg *fsapi.Segment) (int64, error) {
		unlock, err := mu.lock(ctx)
		if err != nil {
			return 0, err
		}
		defer unlock()
		begun := mg.o.Clock.Now()
		moved, err := balance(ctx, p, seg)
		if took := mg.o.Clock.Now().Sub(begun); moved > 0 && took > 0 {
			_ = clock.Sleep(ctx, mg.o.Clock, took) // the caller sees that ctx has ended
		}
		return moved, err
	}
}
