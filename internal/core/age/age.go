// Package age computes ages for all code that deletes by age. Its invariant is that a wrong system date never
// makes anything look older than it is (D29).
//
// Things are stamped with the machine's date. A Clock compares that date with monotonic time, and remembers the ranges
// of dates that it did not see pass: those that a step skipped, and those during which no server ran. These gaps do not
// count towards an age until the new date has lasted for a probation. It need not know which date was the wrong one: a
// step into the future and a step back from the past both leave a gap between the older stamps and now.
//
// A lock is stored as its end date, not as a stamp. Its Period lets a later correction of the date move that end.
//
// It owns: Clock, its stored form, Reading and Period. It must not know what is deleted, or where its state is stored.
package age

import (
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// MaxSkew is how far two dates may differ before one of them counts as wrong.
const MaxSkew = time.Hour

// longDowntime is the apparent downtime beyond which a wrong date is an equally likely explanation.
const longDowntime = 7 * 24 * time.Hour

// Reading is an immutable snapshot of a Clock.
type Reading struct {
	Wall    time.Time     // the machine's date
	Trusted time.Time     // the date without the gaps that are on probation, and without steps back
	Epoch   uint64        // advances when the date is corrected forward
	Ran     time.Duration // for how long the servers of the store have run
	// Unverified means that nothing has confirmed the date since the machine booted without a clock battery.
	Unverified bool

	steady      time.Time // the date at the start of the process plus monotonic time, and at least Trusted
	gaps        []gap
	ahead       excursion
	corrections []correction
}

// At returns a reading that takes the date t on trust.
func At(t time.Time) Reading { return Reading{Wall: t, Trusted: t, steady: t} }

// Source returns the current reading. Clock.Read is one.
type Source func() Reading

// Or returns s, or for a nil s a source that trusts c.
func (s Source) Or(c clock.Clock) Source {
	if s == nil {
		return func() Reading { return At(c.Now()) }
	}
	return s
}

// Earliest returns the earlier of Wall and Trusted. A calendar date has passed when this has reached it.
func (r Reading) Earliest() time.Time {
	if r.Trusted.Before(r.Wall) {
		return r.Trusted
	}
	return r.Wall
}

// Latest returns the later of Wall and Trusted.
func (r Reading) Latest() time.Time { return later(r.Wall, r.Trusted) }

// Since returns a lower bound on the time since the store made a timestamp. It is negative for a timestamp in
// the future, unless that was made while the date was ahead: such a timestamp ages from the moment of the
// correction.
func (r Reading) Since(stamp time.Time) time.Duration {
	if stamp.Sub(r.Latest()) > MaxSkew && !stamp.After(r.ahead.Peak) {
		stamp = r.ahead.Ended
	}
	d := r.Wall.Sub(stamp)
	for _, g := range r.gaps {
		d -= max(0, g.To.Sub(later(g.From, stamp)))
	}
	return d
}

// Cutoff returns the date up to which all stamps are at least d old.
func (r Reading) Cutoff(d time.Duration) time.Time {
	t := r.Wall.Add(-d)
	for _, g := range slices.Backward(r.gaps) {
		if t.Before(g.To) {
			t = t.Add(-g.length())
		}
	}
	return t
}

// Doubt is a reason to ask a person whether the machine's date is right.
type Doubt int

// The doubts.
const (
	NoDoubt  Doubt = iota
	Behind         // the date is before one that the store has seen pass
	Stepped        // the date has jumped forward
	Downtime       // the server was off for over a week, or has started with a date that is ahead
)

// Doubt returns why Wall is far from Trusted. Ordinary downtime is no reason.
func (r Reading) Doubt() Doubt {
	ahead := r.Wall.Sub(r.Trusted)
	var downtime time.Duration
	for _, g := range r.gaps {
		if g.Downtime {
			downtime += g.length()
		}
	}
	switch {
	case ahead < -MaxSkew:
		return Behind
	case ahead-downtime > MaxSkew:
		return Stepped
	case ahead > longDowntime:
		return Downtime
	}
	return NoDoubt
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
