package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/vfs"
)

// A snapshot schedule is stored as JSON in a setting named after the volume's number.

func scheduleSetting(id fsapi.VolumeID) string { return fmt.Sprintf("schedule/%d", id) }

// Schedule is the stored snapshot schedule of a volume.
type Schedule struct {
	policy.Schedule
	Protected bool    `json:"protected,omitempty"` // as in api.Schedule
	GivesWay  bool    `json:"gives_way,omitempty"`
	GaveWay   gaveWay `json:"gave_way,omitzero"`
}

// keepsLess reports whether s protects less than was.
func (s *Schedule) keepsLess(was *Schedule) bool {
	return s.Hourly < was.Hourly || s.Daily < was.Daily || s.Weekly < was.Weekly || s.Monthly < was.Monthly ||
		was.Protected && !s.Protected || s.GivesWay && !was.GivesWay
}

// RequireServer returns fsapi.Access unless the request comes from the server itself (rest.FromServer). what
// describes the attempted change to the volume's protected snapshots, for the message.
func RequireServer(ctx context.Context, volume, what string) error {
	if rest.FromServer(ctx) {
		return nil
	}
	return fsapi.Errorf(fsapi.Access,
		"the snapshots of volume %s are protected, so only the server itself may %s: run the command there, or sign in with the link that 'strake console' prints there",
		volume, what)
}

// CheckSnapshotName fails with fsapi.Access if the caller may not delete or take the snapshot of this name, because the
// name belongs to a protected schedule. Taking it would keep the schedule from doing so.
func (vs *Table) CheckSnapshotName(ctx context.Context, v *Volume, name string) error {
	if _, scheduled := policy.ParseSlotName(name); !scheduled {
		return nil
	}
	s, err := vs.Schedule(ctx, v.ID)
	if err != nil || !s.Protected {
		return err
	}
	return RequireServer(ctx, v.Name(), "take or delete "+name)
}

// Schedule returns a volume's snapshot schedule; zero if it has none.
func (vs *Table) Schedule(ctx context.Context, id fsapi.VolumeID) (Schedule, error) {
	return vs.scheduled.load(ctx, id)
}

func (sc *scheduler) load(ctx context.Context, id fsapi.VolumeID) (s Schedule, err error) {
	_, err = sc.o.Meta.SettingJSON(ctx, scheduleSetting(id), "the schedule of volume "+fmt.Sprint(id), &s)
	return s, err
}

// ScheduleOf converts a schedule for the API.
func ScheduleOf(v *Volume, s Schedule) api.Schedule {
	return api.Schedule{Volume: v.Name(), Hourly: s.Hourly, Daily: s.Daily, Weekly: s.Weekly, Monthly: s.Monthly, Protected: s.Protected, GivesWay: s.GivesWay}
}

// scheduleInterval is how often schedules are checked.
const scheduleInterval = time.Minute

// RunSchedules creates and deletes snapshots by schedule, until ctx ends. After downtime it creates one
// snapshot, however many were missed. It also gives up space for pending copies.
func (vs *Table) RunSchedules(ctx context.Context) error {
	_ = vs.Space.freeing.run(ctx, nil, func(ctx context.Context) error { return vs.Space.noteTrash(ctx, nil, 0) }) // only a notice depends on it
	for {
		vs.Space.freeForPendingCopy(ctx)
		for _, v := range vs.All() {
			err := errors.Join(expireUndoSnapshots(ctx, v, vs.o.Meta.Ages()), vs.applySchedule(ctx, v))
			if ctx.Err() != nil {
				return nil
			}
			if err != nil {
				vs.o.Log.Error("a scheduled snapshot failed; retrying", "volume", v.Name(), "err", err)
			}
		}
		if clock.Sleep(ctx, vs.o.Clock, scheduleInterval) != nil {
			return nil
		}
	}
}

// applySchedule runs one round of a volume's schedule, and records its problems.
func (vs *Table) applySchedule(ctx context.Context, v *Volume) error {
	var found []problem.Problem
	s, err := vs.Schedule(ctx, v.ID)
	if err == nil && !s.IsZero() && v.Local.ServedSnapshot() == 0 { // a site replica gets its snapshots from the source
		var short error
		found, short = vs.Space.snapshotProblems(ctx, v, &s)
		err = errors.Join(short, vs.scheduled.rotate(ctx, v, s.Schedule))
	}
	if err != nil {
		found = append(found, problem.New("schedule_failed", problem.Warning, v.Name(),
			"snapshots of volume %s could not be taken as scheduled: %s", v.Name(), problem.OneLine(err)).
			WithAdvice("Strake tries again every minute. 'strake snapshot schedule list' shows the schedules."))
	}
	vs.scheduled.set(v.ID, found)
	return err
}

// rotate creates the snapshot that is due, and deletes surplus ones.
func (sc *scheduler) rotate(ctx context.Context, v *Volume, s policy.Schedule) error {
	list, err := v.Local.Snapshots(ctx)
	if err != nil {
		return err
	}
	now := sc.o.Meta.Ages()
	slot := s.Slot(now.Latest())
	taken := []time.Time{slot}
	due := true
	for _, old := range list {
		t, ok := policy.ParseSlotName(old.Name)
		switch {
		case !ok || !old.Auto || old.Deleting:
		case t.Equal(slot):
			due = false
		default:
			taken = append(taken, t)
		}
	}
	if due {
		_, err := v.Local.CreateSnapshot(vfs.WithRetries(ctx), Admin, vfs.Snapshot{Name: policy.SlotName(slot), Auto: true})
		if err != nil && !errors.Is(err, fsapi.Exist) {
			return err
		}
	}
	// The clock may have jumped ahead. Snapshots dated after the trusted time are thinned out separately, so that they
	// cannot expire older ones.
	untrusted := slices.DeleteFunc(slices.Clone(taken), func(t time.Time) bool { return !t.After(now.Trusted) })
	for _, t := range append(s.Surplus(taken, now.Trusted), s.Surplus(untrusted, now.Latest())...) {
		if err := v.Local.DeleteSnapshot(ctx, Admin, policy.SlotName(t)); err != nil && !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.Immutable) {
			return err
		}
	}
	return nil
}

// scheduler keeps and applies the schedules of all volumes. Safe for concurrent use.
type scheduler struct {
	o        *Options
	changing sync.Mutex // held while a stored schedule is read and written back

	mu       sync.Mutex
	problems map[fsapi.VolumeID][]problem.Problem // of the last round; guarded by mu
}

func (sc *scheduler) set(id fsapi.VolumeID, found []problem.Problem) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.problems == nil {
		sc.problems = map[fsapi.VolumeID][]problem.Problem{}
	}
	if sc.problems[id] = found; len(found) == 0 {
		delete(sc.problems, id)
	}
}

// ScheduleProblems reports the volumes whose last scheduled snapshot failed, or whose snapshots or trash lack space.
func (vs *Table) ScheduleProblems() (out []problem.Problem) {
	all, s := vs.All(), &vs.scheduled
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range all {
		out = append(append(out, s.problems[v.ID]...), vs.Space.trashProblems(v)...)
	}
	return out
}

// SetSchedule changes a volume's schedule, and applies it at once. A schedule of zeros is removed. It fails with
// fsapi.Access if a protected schedule would keep less, and the request of ctx is not rest.FromServer.
func (vs *Table) SetSchedule(ctx context.Context, req api.ScheduleSet) (api.Schedule, error) {
	v, err := vs.Get(req.Volume)
	if err != nil {
		return api.Schedule{}, err
	}
	s, err := vs.scheduled.store(ctx, v, &req)
	if err != nil {
		return api.Schedule{}, err
	}
	return ScheduleOf(v, s), vs.applySchedule(ctx, v)
}

func (sc *scheduler) store(ctx context.Context, v *Volume, req *api.ScheduleSet) (Schedule, error) {
	sc.changing.Lock()
	defer sc.changing.Unlock()
	was, err := sc.load(ctx, v.ID)
	if err != nil {
		return was, err
	}
	s := was
	s.Hourly, s.Daily = *cmp.Or(req.Hourly, &s.Hourly), *cmp.Or(req.Daily, &s.Daily)
	s.Weekly, s.Monthly = *cmp.Or(req.Weekly, &s.Weekly), *cmp.Or(req.Monthly, &s.Monthly)
	s.Protected, s.GivesWay = *cmp.Or(req.Protected, &s.Protected), *cmp.Or(req.GivesWay, &s.GivesWay)
	if err := s.Validate(); err != nil {
		return was, err
	}
	if was.Protected && s.keepsLess(&was) {
		if err := RequireServer(ctx, v.Name(), "shorten or end their schedule"); err != nil {
			return was, err
		}
	}
	switch {
	case !s.IsZero():
		return s, sc.o.Meta.PutSettingJSON(ctx, scheduleSetting(v.ID), s)
	case was.IsZero() && (s.Protected || s.GivesWay):
		return was, fsapi.Errorf(fsapi.Invalid, "volume %s has no schedule yet: also give how many snapshots to keep, as in --hourly 24 --daily 7", v.Name())
	}
	return Schedule{}, sc.o.Meta.DeleteSetting(ctx, scheduleSetting(v.ID))
}
