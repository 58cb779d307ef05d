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
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Intervals of the watch.
const (
	watchTick  = 10 * time.Second // between looks at what is due
	watchAgain = 10 * time.Minute // before a job that failed for a drive is started again
	watchEmpty = 24 * time.Hour   // at most between looks whether a drive holds something after all
)

// timetable is when jobs were last started by themselves and since when drives
// are away. It is kept as JSON in the setting scheduleSetting, so that a restart
// neither forgets nor repeats: times in milliseconds since the Unix epoch.
type timetable struct {
	Form int              `json:"form"` // 1
	Last map[string]int64 `json:"last"` // by name of the entry
	Away map[string]int64 `json:"away"` // by id of the drive
	// Tiers is what the automatic rebalance knows, by tier. Earlier releases drop it.
	Tiers map[string]tierDrives `json:"tiers,omitzero"`
}

const (
	timetableForm   = 1
	scheduleSetting = "jobs/schedule"
)

// parseTimetable reads a timetable: fsapi.Corrupt. One of another form is empty.
func parseTimetable(b []byte) (timetable, error) {
	t := timetable{}
	if err := json.Unmarshal(b, &t); err != nil {
		return timetable{Form: timetableForm}, fsapi.Wrap(fsapi.Corrupt, err, "read the schedule of jobs")
	}
	if t.Form != timetableForm {
		t = timetable{}
	}
	t.Form = timetableForm
	return t, nil
}

// due is an entry of the schedule.
type due struct {
	name  string // stored
	every time.Duration
	start func(context.Context) error
}

func (u *scheduler) schedule() []due {
	job := func(kind string, args ...string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := u.Runner.Start(ctx, kind, args, false)
			return err
		}
	}
	return []due{
		{name: "orphans", every: u.o.OrphanEvery, start: job(JobOrphans)},
		{name: "spread", every: u.o.SpreadEvery, start: job(JobSpread)},
		{name: "scrub shallow", every: u.o.ScrubEvery, start: job(JobScrub, "shallow")},
		{name: "scrub deep", every: u.o.DeepEvery, start: job(JobScrub, "deep")},
		{name: "release", every: releaseEvery, start: u.startReleases},
	}
}

// watch is what DriveChanged said and what was made of it. Safe for concurrent
// use.
type watch struct {
	kick chan struct{} // holds a token when there is news

	mu   sync.Mutex
	news map[fsapi.DriveID]drive.State // not looked at yet; guarded by mu
	room bool                          // there may be some for what failed; guarded by mu

	// The rest belongs to the goroutine of runWatch.
	table timetable
	wants map[fsapi.DriveID]drive.State // drives that need a job
	tried map[fsapi.DriveID]time.Time   // when one was last started
	// empty is how long to wait for drives that held nothing. Only a write that was under way can change that, and each look
	// reads the records of all segments.
	empty map[fsapi.DriveID]time.Duration
	back  map[fsapi.DriveID]bool // drives that returned, for which a verification that failed is started again at once
}

func newWatch() *watch {
	return &watch{
		kick: make(chan struct{}, 1), back: make(map[fsapi.DriveID]bool), news: make(map[fsapi.DriveID]drive.State),
		wants: make(map[fsapi.DriveID]drive.State), tried: make(map[fsapi.DriveID]time.Time), empty: make(map[fsapi.DriveID]time.Duration),
	}
}

// DriveChanged says that a drive has another state, after blob.DriveSet has. At
// the start it is called for every recorded drive that is not online. What
// follows is done by Run:
//
//	offline   what would not outlive another lost drive is made anew at once,
//	          the rest when the drive stays away for Options.RepairAfter
//	retired   all it held is made anew
//	draining  all it holds is moved elsewhere
//	else      the jobs for it are cancelled
//
// It does not block.
func (u *scheduler) DriveChanged(id fsapi.DriveID, st drive.State) {
	w := u.watch
	w.mu.Lock()
	w.news[id] = st
	w.mu.Unlock()
	w.look()
}

// again has jobs for drives that failed started once more, now.
func (w *watch) again() {
	w.mu.Lock()
	w.room = true
	w.mu.Unlock()
	w.look()
}

func (w *watch) look() {
	select {
	case w.kick <- struct{}{}:
	default:
	}
}

// runWatch starts jobs when they are due or a drive calls for them.
func (u *scheduler) runWatch(ctx context.Context) {
	for ctx.Err() == nil {
		err := u.loadTimetable(ctx)
		if err == nil {
			break
		}
		u.o.Log.Error("the schedule of jobs cannot be read; trying again", "err", err)
		_ = clock.Sleep(ctx, u.o.Clock, watchTick)
	}
	said := ""
	for ctx.Err() == nil {
		if err := u.attend(ctx); ctx.Err() == nil {
			said = u.say(said, err, "a job that is due could not be started; trying again")
		}
		select {
		case <-ctx.Done():
		case <-u.watch.kick:
		case <-u.o.Clock.After(watchTick):
		}
	}
}

func (u *scheduler) loadTimetable(ctx context.Context) error {
	b, err := u.o.Meta.Setting(ctx, scheduleSetting)
	t := timetable{Form: timetableForm}
	if err == nil {
		t, err = parseTimetable(b)
	}
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	if t.Last == nil {
		t.Last = make(map[string]int64)
	}
	if t.Away == nil {
		t.Away = make(map[string]int64)
	}
	u.watch.table = t
	return nil
}

func (u *scheduler) saveTimetable(ctx context.Context) error {
	b, err := json.Marshal(u.watch.table)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "save the schedule of jobs")
	}
	return u.o.Meta.PutSetting(ctx, scheduleSetting, b)
}

// attend looks once at the news and at what is due.
func (u *scheduler) attend(ctx context.Context) error {
	return errors.Join(u.heed(ctx), u.mind(ctx), u.startDue(ctx), u.rebalanceDue(ctx))
}

// startDue starts the entries of the schedule that are due. One that never was
// is due an interval from now.
func (u *scheduler) startDue(ctx context.Context) error {
	now := u.o.Clock.Now()
	changed := false
	for _, d := range u.schedule() {
		last, ok := u.watch.table.Last[d.name]
		age := now.Sub(time.UnixMilli(last))
		if d.every < 0 || ok && age >= 0 && age < d.every {
			continue
		}
		if ok {
			if err := d.start(ctx); err != nil {
				return err
			}
		}
		u.watch.table.Last[d.name], changed = now.UnixMilli(), true
	}
	if !changed {
		return nil
	}
	return u.saveTimetable(ctx)
}

// heed takes in what DriveChanged said.
func (u *scheduler) heed(ctx context.Context) error {
	w := u.watch
	w.mu.Lock()
	news, room := w.news, w.room
	w.news, w.room = make(map[fsapi.DriveID]drive.State), false
	w.mu.Unlock()
	if room {
		clear(w.tried)
	}
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(news)) {
		if err := u.heedDrive(ctx, id, news[id]); err != nil {
			errs = append(errs, err)
			w.mu.Lock()
			if _, newer := w.news[id]; !newer {
				w.news[id] = news[id] // again at the next look
			}
			w.mu.Unlock()
		}
	}
	return errors.Join(errs...)
}

func (u *scheduler) heedDrive(ctx context.Context, id fsapi.DriveID, st drive.State) error {
	w := u.watch
	delete(w.tried, id)
	delete(w.empty, id)
	_, away := w.table.Away[id.String()]
	if st == drive.Online {
		if err := u.driveReturned(ctx, id, away); err != nil {
			return err
		}
	}
	if st == drive.Offline != away {
		delete(w.table.Away, id.String())
		if st == drive.Offline {
			w.table.Away[id.String()] = u.o.Clock.Now().UnixMilli()
		}
		if err := u.saveTimetable(ctx); err != nil {
			return err
		}
	}
	if !st.Leaving() && st != drive.Offline {
		delete(w.wants, id)
		w.back[id] = true
		clear(w.tried) // there may be room now for what failed
		u.copying.Kick()
		return u.cancelFor(ctx, id, JobRepair, JobEvacuate, JobReplace)
	}
	w.wants[id] = st
	if st == drive.Draining {
		return u.cancelFor(ctx, id, JobRepair)
	}
	if err := u.cancelFor(ctx, id, JobEvacuate); err != nil {
		return err
	}
	if u.o.Successor(id) != 0 {
		return nil // the job that replaces it begins with what would not outlive another
	}
	_, err := u.Runner.Start(ctx, JobRescue, nil, true)
	return err
}

// cancelFor cancels the unfinished jobs of some kinds for a drive.
func (u *scheduler) cancelFor(ctx context.Context, id fsapi.DriveID, kinds ...string) error {
	jobs, err := u.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		if j.State.Ended() || !slices.Contains(kinds, j.Kind) || j.Args[0] != id.String() {
			continue
		}
		if _, err := u.Runner.Cancel(ctx, j.ID); err != nil && !errors.Is(err, fsapi.Invalid) { // it has ended
			return err
		}
	}
	return nil
}

// mind starts jobs for the drives that need them.
func (u *scheduler) mind(ctx context.Context) error {
	w := u.watch
	now := u.o.Clock.Now()
	var errs []error
	kinds := map[fsapi.DriveID]string{}
	away := false
	for _, id := range slices.Sorted(maps.Keys(w.wants)) {
		away = away || !w.wants[id].Readable()
		kind, ready := JobRepair, true
		switch w.wants[id] {
		case drive.Draining:
			kind = JobEvacuate
		case drive.Offline:
			age := now.Sub(time.UnixMilli(w.table.Away[id.String()]))
			ready = u.o.RepairAfter >= 0 && age >= u.o.RepairAfter || u.o.Successor(id) != 0 // a person said that it does not come back
		}
		if last, ok := w.tried[id]; !ready || ok && now.Sub(last) >= 0 && now.Sub(last) < max(watchAgain, w.empty[id]) {
			continue
		}
		w.tried[id] = now
		kinds[id] = kind
	}
	errs = append(errs, u.startFor(ctx, kinds))
	if away {
		errs = append(errs, u.rescueAgain(ctx, now))
	}
	return errors.Join(append(errs, u.verifyAgain(ctx, now))...)
}

// rescueAgain starts the job that makes safe what is in danger again, where the
// last one could not.
func (u *scheduler) rescueAgain(ctx context.Context, now time.Time) error {
	const noDrive = 0
	if last, ok := u.watch.tried[noDrive]; ok && now.Sub(last) >= 0 && now.Sub(last) < watchAgain {
		return nil
	}
	jobs, err := u.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(jobs, func(j job.Job) bool { return j.Kind == JobRescue })
	if i < 0 || jobs[i].State != job.Failed {
		return nil
	}
	u.watch.tried[noDrive] = now
	_, err = u.Runner.Start(ctx, JobRescue, nil, false)
	return err
}

// startFor starts jobs of some kinds for drives that hold anything, unless there is one that
// has not ended. What another drive takes the place of goes there, whatever the kind.
func (u *scheduler) startFor(ctx context.Context, kinds map[fsapi.DriveID]string) error {
	if len(kinds) == 0 {
		return nil
	}
	jobs, err := u.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	args := map[fsapi.DriveID][]string{}
	for id, kind := range kinds {
		args[id] = []string{id.String()}
		if next := u.o.Successor(id); next != 0 {
			kind, args[id] = JobReplace, append(args[id], next.String())
			kinds[id] = kind
		}
		is := func(j job.Job) bool { return j.Kind == kind && slices.Equal(j.Args, args[id]) }
		if i := slices.IndexFunc(jobs, is); i >= 0 && !jobs[i].State.Ended() {
			delete(args, id)
		}
	}
	held, err := u.holding(ctx, args)
	if err != nil {
		return err
	}
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(args)) {
		if !held[id] && kinds[id] != JobReplace {
			u.watch.empty[id] = min(max(4*u.watch.empty[id], watchAgain), watchEmpty)
			continue
		}
		delete(u.watch.empty, id)
		_, err := u.Runner.Start(ctx, kinds[id], args[id], false)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// holding is which of some drives hold anything. One look at the segments serves for all: a rack has hundreds.
func (u *scheduler) holding(ctx context.Context, ids map[fsapi.DriveID][]string) (held map[fsapi.DriveID]bool, err error) {
	held = map[fsapi.DriveID]bool{}
	if len(ids) == 0 {
		return held, nil
	}
	err = u.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		for i := range s.Copies {
			for _, id := range s.Copies[i].Drives {
				if _, asked := ids[id]; asked && s.Condemned.IsZero() {
					held[id] = true
				}
			}
		}
		return len(held) < len(ids) && ctx.Err() == nil
	})
	return held, err
}
