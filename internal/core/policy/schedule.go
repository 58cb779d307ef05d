package policy

import (
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Schedule is a grandfather-father-son rotation: the number of snapshots to keep for each period. A snapshot is
// taken at the start of the shortest period with a non-zero count. All times are UTC, and weeks begin on Monday.
// The zero Schedule takes no snapshots.
type Schedule struct {
	Hourly  int `json:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty"`
}

// maxKept bounds the snapshots that one period keeps.
const maxKept = 1000

// period is one period of a schedule.
type period struct {
	keep  func(s *Schedule) int
	start func(t time.Time) time.Time // of the period that t lies in
}

var periods = []period{
	{func(s *Schedule) int { return s.Hourly }, func(t time.Time) time.Time { return t.Truncate(time.Hour) }},
	{func(s *Schedule) int { return s.Daily }, midnight},
	{func(s *Schedule) int { return s.Weekly }, func(t time.Time) time.Time {
		return midnight(t).AddDate(0, 0, -(int(t.Weekday())+6)%7)
	}},
	{func(s *Schedule) int { return s.Monthly }, func(t time.Time) time.Time {
		return time.Date(t.Year(), t.Month(), 1, 0, 0, 0, 0, time.UTC)
	}},
}

func midnight(t time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC)
}

// Validate returns fsapi.Invalid if a count is out of range.
func (s Schedule) Validate() error {
	for i := range periods {
		if n := periods[i].keep(&s); n < 0 || n > maxKept {
			return fsapi.Errorf(fsapi.Invalid, "a schedule cannot keep %d snapshots of one period: want 0 to %d", n, maxKept)
		}
	}
	return nil
}

// IsZero reports whether s takes no snapshots.
func (s Schedule) IsZero() bool { return s == Schedule{} }

// Slot returns the start of the period that a snapshot taken now belongs to, or the zero time if s takes none.
// Slots that were missed while the server was down are not filled in later.
func (s Schedule) Slot(now time.Time) time.Time {
	for i := range periods {
		if periods[i].keep(&s) > 0 {
			return periods[i].start(now.UTC())
		}
	}
	return time.Time{}
}

// Surplus returns those of taken, the slots of the existing snapshots, that can be deleted. With Daily = 7, for
// example, the first snapshot of each of the last seven days that have one is kept. Slots after now come from a
// clock that was ahead. They are kept, and do not count towards the limits.
func (s Schedule) Surplus(taken []time.Time, now time.Time) []time.Time {
	taken = slices.DeleteFunc(slices.Clone(taken), func(t time.Time) bool { return t.After(now) })
	slices.SortFunc(taken, time.Time.Compare)
	keep := map[int64]bool{}
	for i := range periods {
		firsts := firstOfEach(taken, periods[i].start)
		for _, t := range firsts[max(len(firsts)-periods[i].keep(&s), 0):] {
			keep[t.Unix()] = true
		}
	}
	return slices.DeleteFunc(taken, func(t time.Time) bool { return keep[t.Unix()] })
}

// firstOfEach is the first of the ascending times in each period.
func firstOfEach(taken []time.Time, start func(time.Time) time.Time) (firsts []time.Time) {
	for i, t := range taken {
		if i == 0 || !start(t.UTC()).Equal(start(taken[i-1].UTC())) {
			firsts = append(firsts, t)
		}
	}
	return firsts
}

// slotLayout is the time layout of a scheduled snapshot's name.
const slotLayout = "auto-2006-01-02T15:04Z"

// SlotName is the name of the snapshot of a slot.
func SlotName(slot time.Time) string { return slot.UTC().Format(slotLayout) }

// ParseSlotName reads what SlotName wrote.
func ParseSlotName(name string) (time.Time, bool) {
	t, err := time.Parse(slotLayout, name)
	return t, err == nil && SlotName(t) == name
}
