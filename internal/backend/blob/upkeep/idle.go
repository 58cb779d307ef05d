package upkeep

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Work that reads the whole store is repeated only if its result may differ. What has happened is known only in memory,
// so after a start everything runs once.

const (
	// idleRecheck is how long the result of a search stands although nothing has changed.
	idleRecheck = 24 * time.Hour
	// A search that finds nothing to do takes at most 1/searchTimeDivisor of the time.
	searchTimeDivisor = 100
)

// activity returns a number that grows whenever segments, the blobs on drives or the drives themselves may have changed.
func (ss *sharedState) activity() uint64 {
	return ss.o.Meta.Trackers().SegmentWrites() + ss.o.Store.Stats().BytesSealed + ss.counters.orphans.Load() + ss.driveEvents.Load()
}

// releaseRun is the last periodic relayout of a volume.
type releaseRun struct {
	job               uint64 // 0 once it is known to have succeeded
	removals, surplus uint64 // meta.VolumeChanges before it started
}

func (k *idleSkipper) noteActivity(now time.Time) {
	if n := k.activity(); n != k.lastActivity || k.lastActive.IsZero() {
		k.lastActivity, k.lastActive = n, now
	}
}

// startUnlessIdle starts a job, unless the last one of its kind succeeded and nothing has happened
// since well before it began: the orphan sweep leaves young blobs to its next run.
func (k *idleSkipper) startUnlessIdle(ctx context.Context, kind string, args ...string) error {
	jobs, err := k.runner.Jobs(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(jobs, func(j job.Job) bool { return j.Kind == kind })
	if i >= 0 && jobs[i].State == job.Done && jobs[i].Started.Sub(k.lastActive) > 2*orphanDelay {
		return nil
	}
	_, err = k.runner.Start(ctx, kind, args, false)
	return err
}

// orphansAwake is the argument of a JobOrphans that leaves out the drives that spin down.
const orphansAwake = "awake"

// spindownSweepEvery is the least time between two scheduled searches of the drives that spin down.
const spindownSweepEvery = 30 * 24 * time.Hour

func checkOrphanArgs(args []string) ([]string, error) {
	if len(args) > 1 || len(args) == 1 && args[0] != orphansAwake {
		return nil, fsapi.Errorf(fsapi.Invalid, "give no argument, or 'awake' to leave out the drives that spin down")
	}
	return args, nil
}

// startOrphanSweep starts the periodic search for orphans. It wakes sleeping drives once after a start or their return,
// which is when orphans arise, and then rarely, if the store has changed.
func (sched *scheduler) startOrphanSweep(ctx context.Context) error {
	if use, err := sched.collector.QuarantineUse(ctx); err == nil && use.isDue(sched.o.Clock.Now()) {
		sched.idle.lastActive = sched.o.Clock.Now()
	}
	if !slices.ContainsFunc(sched.o.Drives.All(), func(d drive.Drive) bool { return d.Info().Spindown }) {
		return sched.idle.startUnlessIdle(ctx, JobOrphans)
	}
	now, last := sched.o.Clock.Now(), sched.drives.sweptAll
	if isRecent(now, last, spindownSweepEvery) || last.Sub(sched.idle.lastActive) > 2*orphanDelay {
		return sched.idle.startUnlessIdle(ctx, JobOrphans, orphansAwake)
	}
	_, err := sched.Runner.Start(ctx, JobOrphans, nil, false)
	if err == nil {
		sched.drives.sweptAll = now
	}
	return err
}

// startRelease starts the periodic relayout of a volume, unless the last one succeeded and there can be nothing to release.
// That takes both a removal and data with more copies than one of its files wants. A relayout that leaves such data
// counts it again.
func (k *idleSkipper) startRelease(ctx context.Context, vol fsapi.VolumeID) error {
	changes := k.o.Meta.Trackers().Volume(vol)
	now := releaseRun{removals: changes.Removals.Load(), surplus: changes.Surplus.Load()}
	if last, ok := k.releases[vol]; ok && (last.removals == now.removals || last.surplus == now.surplus) {
		// A job that has left the history was seen to be done here before.
		if j, err := k.runner.Job(ctx, last.job); last.job == 0 || err == nil && j.State == job.Done {
			last.job = 0
			k.releases[vol] = last
			return nil
		}
	}
	j, err := k.runner.Start(ctx, JobRelayout, relayoutArgs(vol, fsapi.RootIno), false)
	if err == nil && len(j.Cursor) == 0 { // otherwise an earlier job is under way, and has passed some files
		now.job = j.ID
		k.releases[vol] = now
	}
	return err
}

// markLook describes the last look at all fragment marks. Those of data that snapshots share stay for years.
type markLook struct {
	at, nextDue time.Time
	writes      uint64 // of marks, before it
}

// stands reports whether no mark can have become due since.
func (l markLook) stands(now time.Time, writes uint64) bool {
	return writes == l.writes && isRecent(now, l.at, l.nextDue.Sub(l.at))
}

// keyUseCount describes the last count of the data under a volume's old keys, which opens every segment.
type keyUseCount struct {
	at        time.Time
	took      time.Duration
	activity  uint64
	firstSeen time.Time // of the first count with this activity
}

// stands reports whether it is too early for another count. The pause grows for as long as nothing happens.
func (c keyUseCount) stands(now time.Time, activity uint64) bool {
	pause := c.took * searchTimeDivisor
	if activity == c.activity {
		pause = max(pause, c.at.Sub(c.firstSeen)/2)
	}
	return isRecent(now, c.at, min(pause, idleRecheck))
}

// followedBy returns the description of the next count.
func (c keyUseCount) followedBy(at, end time.Time, activity uint64) keyUseCount {
	if activity != c.activity || c.at.IsZero() {
		c.firstSeen = at
	}
	return keyUseCount{at: at, took: end.Sub(at), activity: activity, firstSeen: c.firstSeen}
}
