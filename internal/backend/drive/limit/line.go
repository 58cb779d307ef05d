package limit

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/units"
)

// Line is the bandwidth of one drive, in both directions. Its limits may be changed while it
// is in use. Safe for concurrent use.
type Line struct {
	Read, Write *Rate

	plan             atomic.Pointer[plan] // nil: no limit
	readers, writers atomic.Int64         // see ShareWith
}

// plan holds the limits of a Line.
type plan struct {
	ceiling  units.Rates
	schedule units.Timetable
}

// NewLine returns a line without limits. share is Options.BackgroundShare, above 0. The clock's
// time zone is that of schedules.
func NewLine(c clock.Clock, share int) *Line {
	l := &Line{}
	l.Read = newRate(c, share, func() int64 { return divide(l.now(c).Read, l.readers.Load()) })
	l.Write = newRate(c, share, func() int64 { return divide(l.now(c).Write, l.writers.Load()) })
	return l
}

// Set changes the limits to the lower of ceiling and the schedule's current rates. Waiting calls notice the
// change within a second.
func (l *Line) Set(ceiling units.Rates, schedule units.Timetable) {
	if ceiling == (units.Rates{}) && schedule.IsZero() {
		l.plan.Store(nil)
		return
	}
	l.plan.Store(&plan{ceiling, schedule})
}

// ShareWith divides the limits evenly between l and the given numbers of other readers and writers of the drive.
func (l *Line) ShareWith(readers, writers int64) {
	l.readers.Store(readers)
	l.writers.Store(writers)
}

// divide returns an equal share of r. It never rounds a limit down to 0, which would mean unlimited.
func divide(r units.Rate, others int64) int64 { return max(int64(r)/(1+others), min(int64(r), 1)) }

// limited reports whether the line has a limit at any time of the week.
func (l *Line) limited() bool { return l.plan.Load() != nil }

func (l *Line) now(c clock.Clock) units.Rates {
	p := l.plan.Load()
	if p == nil {
		return units.Rates{}
	}
	return p.schedule.At(c.Now(), p.ceiling)
}
