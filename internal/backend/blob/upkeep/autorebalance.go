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

// A tier is rebalanced by itself only after it got a drive, or a drained one was put to use again, and then in one
// pass. Fill levels alone start nothing: they also differ for reasons that no move can cure, such as other files on
// the disks.

const (
	automatic = "auto" // the second argument of such a job
	// bucketKind drives take no part: requests and downloads cost money, and their size is only a quota.
	bucketKind = "bucket"

	rebalanceAttempts = 3         // that may fail
	rebalanceRetry    = time.Hour // after one has
	rebalanceOutage   = time.Hour // for which an offline drive of the tier is waited for
)

func isAutomatic(args []string) bool { return len(args) == 2 && args[1] == automatic }

// tierDrives is the directory drives that a tier had at the last look.
type tierDrives struct {
	Count int    `json:"count"`
	Sum   uint64 `json:"sum,string"`      // of their ids, to notice an exchange
	Grown int64  `json:"grown,omitempty"` // when it last got one that is still owed its share; 0: none is
}

// RebalanceNote tells people how a new drive of a kind gets old data.
func (u *scheduler) RebalanceNote(kind string) string {
	if u.o.RebalanceAfter <= 0 || kind == bucketKind {
		return "'strake job start rebalance' moves old data there, too"
	}
	return "if the other drives are fuller, Strake moves its share of the old data there soon ('strake job list')"
}

// rebalanceDue notices new drives, and starts the jobs for them.
func (u *scheduler) rebalanceDue(ctx context.Context) error {
	if u.o.RebalanceAfter <= 0 {
		return nil
	}
	tiers, unsettled, err := u.countDrives(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for name, t := range tiers {
		if t.Grown == 0 || unsettled[name] || u.since(t.Grown) < u.o.RebalanceAfter {
			continue
		}
		settled, err := u.rebalance(ctx, name, time.UnixMilli(t.Grown))
		if errs = append(errs, err); settled {
			t.Grown = 0
			tiers[name] = t
		}
	}
	if was := u.watch.table.Tiers; was == nil || !maps.Equal(tiers, was) {
		u.watch.table.Tiers = tiers
		errs = append(errs, u.saveTimetable(ctx))
	}
	return errors.Join(errs...)
}

// since is the age of a time of the timetable. After the clock was set back, it is the distance.
func (u *scheduler) since(ms int64) time.Duration {
	return u.o.Clock.Now().Sub(time.UnixMilli(ms)).Abs()
}

// countDrives compares the recorded drives with the timetable. Those of a store that has never counted them are not
// new. unsettled are the tiers with a drive that may be back soon.
func (u *scheduler) countDrives(ctx context.Context) (tiers map[string]tierDrives, unsettled map[string]bool, err error) {
	records, err := u.o.Meta.Drives(ctx)
	if err != nil {
		return nil, nil, err
	}
	table := &u.watch.table
	tiers, unsettled = map[string]tierDrives{}, map[string]bool{}
	for i := range records {
		r := &records[i]
		if r.Kind == bucketKind {
			continue
		}
		t := tiers[r.Tier]
		t.Count, t.Sum = t.Count+1, t.Sum+uint64(r.ID)
		tiers[r.Tier] = t
		if at, away := table.Away[r.ID.String()]; away && u.since(at) < rebalanceOutage {
			unsettled[r.Tier] = true
		}
	}
	for name, t := range tiers {
		was := table.Tiers[name]
		if t.Grown = was.Grown; table.Tiers != nil && t.Sum != was.Sum && t.Count >= was.Count {
			t.Grown = u.o.Clock.Now().UnixMilli()
		}
		tiers[name] = t
	}
	return tiers, unsettled, nil
}

// driveReturned is called when a drive is online again. A drained one is as good as new. One that was away was
// left out by a job that planned meanwhile, as after a failover, so its tier needs another.
func (u *scheduler) driveReturned(ctx context.Context, id fsapi.DriveID, wasAway bool) error {
	d, err := u.o.Drives.Drive(id)
	if err != nil || d.Info().Kind == bucketKind {
		return nil //nolint:nilerr // it was removed
	}
	name := d.Info().Tier
	t, known := u.watch.table.Tiers[name]
	if drained := u.watch.wants[id] == drive.Draining; !known || !drained && (!wasAway || t.Grown == 0) {
		return nil
	}
	t.Grown = u.o.Clock.Now().UnixMilli()
	u.watch.table.Tiers[name] = t
	return u.saveTimetable(ctx)
}

// rebalance starts the job for a tier that has grown, unless there is one. settled says that no more is to be done.
func (u *scheduler) rebalance(ctx context.Context, tier string, grown time.Time) (settled bool, err error) {
	jobs, err := u.Runner.Jobs(ctx)
	if err != nil {
		return false, err
	}
	args, failed := []string{tier, automatic}, 0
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
		case u.since(j.Ended.UnixMilli()) < rebalanceRetry:
			return false, nil
		default:
			failed++
		}
	}
	if failed >= rebalanceAttempts {
		return true, nil
	}
	p, err := u.plan(ctx, args)
	if err != nil || p.left() == 0 {
		return err == nil, err
	}
	_, err = u.Runner.Start(ctx, JobRebalance, args, false)
	return false, err
}

// balancer is moves.balance.
type balancer func(ctx context.Context, p *plan, seg *fsapi.Segment) (moved int64, err error)

// gently moves one segment at a time, and rests after each for as long as it took. So it leaves at least half of the
// slowest disk or cable on its way to clients, which no fixed rate can promise.
func (u *moves) gently(balance balancer) balancer {
	one := newTurn()
	return func(ctx context.Context, p *plan, seg *fsapi.Segment) (int64, error) {
		give, err := one.take(ctx)
		if err != nil {
			return 0, err
		}
		defer give()
		begun := u.o.Clock.Now()
		moved, err := balance(ctx, p, seg)
		if took := u.o.Clock.Now().Sub(begun); moved > 0 && took > 0 {
			_ = clock.Sleep(ctx, u.o.Clock, took) // the caller sees that ctx has ended
		}
		return moved, err
	}
}
