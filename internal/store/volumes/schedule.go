package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/vfs"
)

// A snapshot schedule is stored as JSON in a setting named after the volume's number.

func scheduleSetting(id fsapi.VolumeID) string { return fmt.Sprintf("schedule/%d", id) }

// Schedule returns a volume's snapshot schedule; zero if it has none.
func (vs *Table) Schedule(ctx context.Context, id fsapi.VolumeID) (s policy.Schedule, err error) {
	_, err = vs.o.Meta.SettingJSON(ctx, scheduleSetting(id), "the schedule of volume "+fmt.Sprint(id), &s)
	return s, err
}

// ScheduleOf converts a schedule for the API.
func ScheduleOf(v *Volume, s policy.Schedule) api.Schedule {
	return api.Schedule{Volume: v.Name(), Hourly: s.Hourly, Daily: s.Daily, Weekly: s.Weekly, Monthly: s.Monthly}
}

// scheduleInterval is how often schedules are checked.
const scheduleInterval = time.Minute

// RunSchedules creates and deletes snapshots by schedule, until ctx ends. After downtime it creates one
// snapshot, however many were missed.
func (vs *Table) RunSchedules(ctx context.Context) error {
	for {
		failed := map[string]error{}
		for _, v := range vs.All() {
			err := errors.Join(expireUndoSnapshots(ctx, v, vs.o.Clock.Now()), vs.applySchedule(ctx, v))
			if ctx.Err() != nil {
				return nil
			}
			if err != nil {
				failed[v.Name()] = err
				vs.o.Log.Error("a scheduled snapshot failed; retrying", "volume", v.Name(), "err", err)
			}
		}
		vs.scheduled.set(failed)
		if clock.Sleep(ctx, vs.o.Clock, scheduleInterval) != nil {
			return nil
		}
	}
}

// applySchedule creates the snapshot that is due, and deletes surplus ones.
func (vs *Table) applySchedule(ctx context.Context, v *Volume) error {
	s, err := vs.Schedule(ctx, v.ID)
	if err != nil || s.IsZero() || v.Local.ServedSnapshot() != 0 { // a site replica gets its snapshots from the source
		return err
	}
	list, err := v.Local.Snapshots(ctx)
	if err != nil {
		return err
	}
	now := vs.o.Clock.Now()
	slot := s.Slot(now)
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
		if _, err := v.Local.CreateSnapshot(ctx, Admin, vfs.Snapshot{Name: policy.SlotName(slot), Auto: true}); err != nil && !errors.Is(err, fsapi.Exist) {
			return err
		}
	}
	for _, t := range s.Surplus(taken, now) {
		if err := v.Local.DeleteSnapshot(ctx, Admin, policy.SlotName(t)); err != nil && !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.Immutable) {
			return err
		}
	}
	return nil
}

// scheduleFailures holds the errors of the last round of schedules. Safe for concurrent use.
type scheduleFailures struct {
	mu     sync.Mutex
	failed map[string]error // by volume; guarded by mu
}

func (s *scheduleFailures) set(failed map[string]error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = failed
}

// ScheduleProblems reports the volumes whose last scheduled snapshot failed.
func (vs *Table) ScheduleProblems() (out []problem.Problem) {
	s := &vs.scheduled
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.failed)) {
		out = append(out, problem.New("schedule_failed", problem.Warning, name, "snapshots of volume %s could not be taken as scheduled: %v", name, s.failed[name]).
			WithAdvice("Strake tries again every minute. 'strake snapshot schedule list' shows the schedules."))
	}
	return out
}

// SetSchedule changes a volume's schedule, and applies it at once. A schedule of zeros is removed.
func (vs *Table) SetSchedule(ctx context.Context, req api.ScheduleSet) (api.Schedule, error) {
	v, err := vs.Get(req.Volume)
	if err != nil {
		return api.Schedule{}, err
	}
	s, err := vs.Schedule(ctx, v.ID)
	if err != nil {
		return api.Schedule{}, err
	}
	s.Hourly, s.Daily = *cmp.Or(req.Hourly, &s.Hourly), *cmp.Or(req.Daily, &s.Daily)
	s.Weekly, s.Monthly = *cmp.Or(req.Weekly, &s.Weekly), *cmp.Or(req.Monthly, &s.Monthly)
	if err := s.Validate(); err != nil {
		return api.Schedule{}, err
	}
	now := ScheduleOf(v, s)
	if s.IsZero() {
		return now, vs.o.Meta.DeleteSetting(ctx, scheduleSetting(v.ID))
	}
	if err := vs.o.Meta.PutSettingJSON(ctx, scheduleSetting(v.ID), s); err != nil {
		return api.Schedule{}, err
	}
	return now, vs.applySchedule(ctx, v)
}
