package upkeep

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Intervals of the scheduler.
const (
	schedulerTick     = 10 * time.Second // between checks for due jobs
	failedJobRetry    = 10 * time.Minute // before a failed job is restarted
	emptyDriveRecheck = 24 * time.Hour   // longest interval between checks that a drive is still empty
)

// scheduleState records when each periodic job last started and when each drive went offline, in Unix milliseconds. It
// is stored as JSON in scheduleSetting, so that a restart neither skips nor repeats jobs.
type scheduleState struct {
	Format       int              `json:"form"` // 1
	LastStarted  map[string]int64 `json:"last"` // by periodicJob.name
	OfflineSince map[string]int64 `json:"away"` // by id of the drive
	// Tiers is the state of automatic rebalancing. Earlier releases drop it.
	Tiers map[string]tierDrives `json:"tiers,omitzero"`
}

const (
	scheduleFormat  = 1
	scheduleSetting = "jobs/schedule"
)

// parseSchedule returns fsapi.Corrupt for invalid JSON, and an empty state for an unknown format version.
func parseSchedule(b []byte) (scheduleState, error) {
	t := scheduleState{}
	if err := json.Unmarshal(b, &t); err != nil {
		return scheduleState{Format: scheduleFormat}, fsapi.Wrap(fsapi.Corrupt, err, "read the schedule of jobs")
	}
	if t.Format != scheduleFormat {
		t = scheduleState{}
	}
	t.Format = scheduleFormat
	return t, nil
}

type periodicJob struct {
	name  string // stored
	every time.Duration
	start func(context.Context) error
}

func (sched *scheduler) periodicJobs() []periodicJob {
	job := func(kind string, args ...string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := sched.Runner.Start(ctx, kind, args, false)
			return err
		}
	}
	return []periodicJob{
		{name: "orphans", every: sched.o.OrphanEvery, start: sched.startOrphanSweep},
		{name: "spread", every: sched.o.SpreadEvery, start: func(ctx context.Context) error { return sched.idle.startUnlessIdle(ctx, JobSpread) }},
		{name: "scrub shallow", every: sched.o.ScrubEvery, start: job(JobScrub, "shallow")},
		{name: "scrub deep", every: sched.o.DeepScrubEvery, start: job(JobScrub, "deep", ScrubAuto)},
		{name: "release", every: releaseEvery, start: sched.idle.startReleases},
	}
}

// driveTracker queues drive state changes and tracks the jobs that they require. Safe for concurrent use.
type driveTracker struct {
	kick   chan struct{}      // wakes runScheduler
	passes chan chan struct{} // asks runScheduler for a pass, after which it closes the channel

	mu      sync.Mutex
	changes map[fsapi.DriveID]drive.State // not handled yet; guarded by mu
	retry   bool                          // restart failed jobs now; guarded by mu

	// The rest belongs to the goroutine of runScheduler.
	stored  scheduleState
	needJob map[fsapi.DriveID]drive.State
	tried   map[fsapi.DriveID]time.Time // when a job was last started
	// emptyBackoff delays the next check of a drive that was found empty. Only a write in flight can change that, and
	// each check scans all segment records.
	emptyBackoff map[fsapi.DriveID]time.Duration
	retryNow     bool      // a drive has returned, or retry was set
	sweptAll     time.Time // when a search for orphans last included the drives that spin down
}

func newDriveTracker() *driveTracker {
	return &driveTracker{
		kick: make(chan struct{}, 1), passes: make(chan chan struct{}),
		changes: make(map[fsapi.DriveID]drive.State),
		needJob: make(map[fsapi.DriveID]drive.State), tried: make(map[fsapi.DriveID]time.Time), emptyBackoff: make(map[fsapi.DriveID]time.Duration),
	}
}

// DriveChanged reports a drive's new state, which blob.DriveSet must already have. At startup, call it for every
// recorded drive that is not online. It does not block. Run then reacts:
//
//   - offline: segments that would not survive another failure are rebuilt at once, the rest after Options.RepairAfter
//   - retired: all its data is rebuilt
//   - draining: all its data is moved to other drives
//   - otherwise: the drive's jobs are cancelled
func (sched *scheduler) DriveChanged(id fsapi.DriveID, st drive.State) {
	w := sched.drives
	w.mu.Lock()
	w.changes[id] = st
	w.mu.Unlock()
	w.wake()
}

// StartDueJobs has Run look for due jobs now, instead of at its next tick. It does not block.
func (sched *scheduler) StartDueJobs() { sched.drives.wake() }

func (t *driveTracker) retryFailedJobs() {
	t.mu.Lock()
	t.retry = true
	t.mu.Unlock()
	t.wake()
}

func (t *driveTracker) wake() { chans.Wake(t.kick) }

// runScheduler starts periodic jobs and the jobs that drive states require, until ctx ends.
func (sched *scheduler) runScheduler(ctx context.Context) {
	for ctx.Err() == nil {
		err := sched.loadSchedule(ctx)
		if err == nil {
			break
		}
		sched.o.Log.Error("the schedule of jobs cannot be read; trying again", "err", err)
		_ = clock.Sleep(ctx, sched.o.Clock, schedulerTick)
	}
	lastErr := ""
	var done chan struct{}
	for ctx.Err() == nil {
		if err := sched.scheduleOnce(ctx); ctx.Err() == nil {
			lastErr = sched.logIfChanged(lastErr, err, "a job that is due could not be started; trying again")
		}
		if done != nil {
			close(done)
			done = nil
		}
		select {
		case <-ctx.Done():
		case done = <-sched.drives.passes:
		case <-sched.drives.kick:
		case <-sched.o.Clock.After(schedulerTick):
		}
	}
}

func (sched *scheduler) loadSchedule(ctx context.Context) error {
	b, err := sched.o.Meta.Setting(ctx, scheduleSetting)
	t := scheduleState{Format: scheduleFormat}
	if err == nil {
		t, err = parseSchedule(b)
	}
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	if t.LastStarted == nil {
		t.LastStarted = make(map[string]int64)
	}
	if t.OfflineSince == nil {
		t.OfflineSince = make(map[string]int64)
	}
	sched.drives.stored = t
	return nil
}

func (sched *scheduler) saveSchedule(ctx context.Context) error {
	return sched.o.Meta.PutSettingJSON(ctx, scheduleSetting, sched.drives.stored)
}

func (sched *scheduler) scheduleOnce(ctx context.Context) error {
	return errors.Join(sched.handleDriveChanges(ctx), sched.startDriveJobs(ctx), sched.healer.startHeal(ctx), sched.grace.endDue(ctx), sched.startPeriodicJobs(ctx), sched.startDueRebalances(ctx))
}

// startPeriodicJobs starts the periodic jobs that are due. A job that never ran first becomes due one interval from now.
func (sched *scheduler) startPeriodicJobs(ctx context.Context) error {
	now := sched.o.Clock.Now()
	sched.idle.noteActivity(now)
	changed := false
	for _, d := range sched.periodicJobs() {
		last, ok := sched.drives.stored.LastStarted[d.name]
		if d.every < 0 || ok && isRecent(now, time.UnixMilli(last), d.every) {
			continue
		}
		if ok {
			if err := d.start(ctx); err != nil {
				return err
			}
		}
		sched.drives.stored.LastStarted[d.name], changed = now.UnixMilli(), true
	}
	if !changed {
		return nil
	}
	return sched.saveSchedule(ctx)
}

// handleDriveChanges processes the changes queued by DriveChanged.
func (sched *scheduler) handleDriveChanges(ctx context.Context) error {
	w := sched.drives
	w.mu.Lock()
	changes, retry := w.changes, w.retry
	w.changes, w.retry = make(map[fsapi.DriveID]drive.State), false
	w.mu.Unlock()
	if retry {
		w.retryNow = true
		clear(w.tried)
	}
	sched.driveEvents.Add(uint64(len(changes)))
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(changes)) {
		if err := sched.handleDriveChange(ctx, id, changes[id]); err != nil {
			errs = append(errs, err)
			w.mu.Lock()
			if _, newer := w.changes[id]; !newer {
				w.changes[id] = changes[id] // retry on the next tick
			}
			w.mu.Unlock()
		}
	}
	return errors.Join(errs...)
}

func (sched *scheduler) handleDriveChange(ctx context.Context, id fsapi.DriveID, st drive.State) error {
	w := sched.drives
	delete(w.tried, id)
	delete(w.emptyBackoff, id)
	_, offline := w.stored.OfflineSince[id.String()]
	if st == drive.Online {
		if d, err := sched.o.Drives.Drive(id); err == nil && d.Info().Spindown {
			w.sweptAll = time.Time{}
		}
		if err := sched.driveReturned(ctx, id, offline); err != nil {
			return err
		}
	}
	if st == drive.Offline != offline {
		delete(w.stored.OfflineSince, id.String())
		if st == drive.Offline {
			w.stored.OfflineSince[id.String()] = sched.o.Clock.Now().UnixMilli()
		}
		if err := sched.saveSchedule(ctx); err != nil {
			return err
		}
	}
	if !st.Leaving() && st != drive.Offline {
		delete(w.needJob, id)
		w.retryNow = w.retryNow || st != drive.Suspect
		clear(w.tried) // failed jobs may find space now
		sched.copier.WakeQueue()
		return sched.cancelDriveJobs(ctx, id, JobRepair, JobEvacuate, JobReplace)
	}
	w.needJob[id] = st
	if st == drive.Draining {
		return sched.cancelDriveJobs(ctx, id, JobRepair)
	}
	if err := sched.cancelDriveJobs(ctx, id, JobEvacuate); err != nil {
		return err
	}
	if sched.o.ReplacementOf(id) != 0 {
		return nil // the replace job starts with the critical segments
	}
	_, err := sched.Runner.Start(ctx, JobRescue, nil, true)
	return err
}

// cancelDriveJobs cancels the unfinished jobs of some kinds for a drive.
func (sched *scheduler) cancelDriveJobs(ctx context.Context, id fsapi.DriveID, kinds ...string) error {
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		if j.State.Ended() || !slices.Contains(kinds, j.Kind) || j.Args[0] != id.String() {
			continue
		}
		if _, err := sched.Runner.Cancel(ctx, j.ID); err != nil && !errors.Is(err, fsapi.Invalid) { // it has ended
			return err
		}
	}
	return nil
}

// startDriveJobs starts or retries the repairs and evacuations that drives need, and the jobs that an outage has failed.
func (sched *scheduler) startDriveJobs(ctx context.Context) error {
	w := sched.drives
	now := sched.o.Clock.Now()
	var errs []error
	kinds := map[fsapi.DriveID]string{}
	offline := false
	for _, id := range slices.Sorted(maps.Keys(w.needJob)) {
		offline = offline || !w.needJob[id].Readable()
		kind, ready := JobRepair, true
		switch w.needJob[id] {
		case drive.Draining:
			kind = JobEvacuate
		case drive.Offline:
			age := sched.o.Ages().Since(time.UnixMilli(w.stored.OfflineSince[id.String()]))
			ready = sched.o.RepairAfter >= 0 && age >= sched.o.RepairAfter || sched.o.ReplacementOf(id) != 0 // a replaced drive will not return
		}
		ready = ready && !sched.o.Drives.Withheld(id) // a command is at work, and may not have opened its successor yet
		if last, ok := w.tried[id]; !ready || ok && isRecent(now, last, max(failedJobRetry, w.emptyBackoff[id])) {
			continue
		}
		w.tried[id] = now
		kinds[id] = kind
	}
	errs = append(errs, sched.startForDrives(ctx, kinds))
	if offline {
		errs = append(errs, sched.retryRescue(ctx, now))
	}
	errs = append(errs, sched.Runner.RetryFailed(ctx, w.retryNow))
	w.retryNow = false
	return errors.Join(errs...)
}

// retryRescue restarts the rescue job if the last one failed.
func (sched *scheduler) retryRescue(ctx context.Context, now time.Time) error {
	const noDrive = 0
	if last, ok := sched.drives.tried[noDrive]; ok && isRecent(now, last, failedJobRetry) {
		return nil
	}
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(jobs, func(j job.Job) bool { return j.Kind == JobRescue })
	if i < 0 || jobs[i].State != job.Failed {
		return nil
	}
	sched.drives.tried[noDrive] = now
	_, err = sched.Runner.Start(ctx, JobRescue, nil, false)
	return err
}

// startForDrives starts the given kind of job for each non-empty drive, unless that job is unfinished. A drive with a
// successor gets JobReplace instead.
func (sched *scheduler) startForDrives(ctx context.Context, kinds map[fsapi.DriveID]string) error {
	if len(kinds) == 0 {
		return nil
	}
	jobs, err := sched.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	args := map[fsapi.DriveID][]string{}
	for id, kind := range kinds {
		args[id] = []string{id.String()}
		if next := sched.o.ReplacementOf(id); next != 0 {
			kind, args[id] = JobReplace, append(args[id], next.String())
			kinds[id] = kind
		}
		is := func(j job.Job) bool { return j.Kind == kind && slices.Equal(j.Args, args[id]) }
		if i := slices.IndexFunc(jobs, is); i >= 0 && !jobs[i].State.Ended() {
			delete(args, id)
			delete(sched.drives.tried, id) // no attempt was made: this job may yet fail on what it met before a drive returned
		}
	}
	used, err := sched.drivesInUse(ctx, args)
	if err != nil {
		return err
	}
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(args)) {
		if !used[id] && kinds[id] != JobReplace {
			sched.drives.emptyBackoff[id] = min(max(4*sched.drives.emptyBackoff[id], failedJobRetry), emptyDriveRecheck)
			continue
		}
		delete(sched.drives.emptyBackoff, id)
		_, err := sched.Runner.Start(ctx, kinds[id], args[id], false)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// drivesInUse returns those of ids that hold a part to move. One scan serves all, since a failed rack has hundreds of drives.
func (sched *scheduler) drivesInUse(ctx context.Context, ids map[fsapi.DriveID][]string) (used map[fsapi.DriveID]bool, err error) {
	used = map[fsapi.DriveID]bool{}
	if len(ids) == 0 {
		return used, nil
	}
	err = sched.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		for i := range s.Copies {
			for _, id := range s.Copies[i].Drives {
				if _, ok := ids[id]; ok && s.Condemned.IsZero() && !sched.copier.copies.waitsForDrive(&s.Segment, id) {
					used[id] = true
				}
			}
		}
		return len(used) < len(ids)
	})
	for id := range ids {
		if err == nil && !used[id] && sched.o.Drives.State(id) == drive.Draining {
			var left LeftBehind
			left, err = sched.collector.QuarantinedOn(ctx, id)
			used[id] = left.Pending > 0
		}
	}
	return used, err
}
