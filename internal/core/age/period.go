package age

import (
	"slices"
	"time"
)

const (
	// MaxLead is how far the machine's date may have jumped forward, and still be written into a lock. It bounds
	// what a mistaken date adds to a lock for good.
	MaxLead = 180 * 24 * time.Hour

	maxCorrections = 32 // beyond this, neighbours are merged
)

// isUnset reports whether a date can only come from a clock that was never set.
func isUnset(date time.Time) bool { return date.Year() < 2020 }

// Period accompanies the stored end date of a lock that was asked for as a duration, so that Reading.End can move the
// end if the lock turns out to have begun in the past. The zero value stands for a lock until a fixed date.
type Period struct {
	Epoch uint64        // the Reading.Epoch at its beginning
	Ends  time.Duration // the running time of the store's servers at which it has surely passed
	Lag   time.Duration // from the stored end to its end by the machine's date at its beginning; may be negative
}

// Rebase returns the same period for a lock whose stored end changes from one date to another.
func (p Period) Rebase(from, to time.Time) Period {
	if p != (Period{}) {
		p.Lag -= to.Sub(from)
	}
	return p
}

// Start returns the date from which to compute the stored end of a lock that begins now. It includes all downtime, and
// leaves out only a jump of over 180 days that this process has seen and nobody has accepted.
func (r Reading) Start() time.Time {
	if r.Wall.Sub(r.steady) > MaxLead && !isUnset(r.steady) {
		return r.steady
	}
	return later(r.steady, r.Wall)
}

// Bound returns the end to store for a lock that begins now, lasts for length, and was asked for until a date. A door or a
// client computes that date from the machine's, so it can include a jump that Start leaves out.
func (r Reading) Bound(length time.Duration, until time.Time) time.Time {
	const slack = 24 * time.Hour // an upload takes time
	if end := r.Start().Add(length); length > 0 && until.Sub(end) > MaxLead && until.Sub(r.Wall.Add(length)).Abs() <= slack {
		return end.Truncate(time.Second)
	}
	return until
}

// Begin returns the Period of a lock that begins now, lasts for length, and is stored with the end date until. It is
// zero unless length is positive.
func (r Reading) Begin(length time.Duration, until time.Time) Period {
	if length <= 0 {
		return Period{}
	}
	p := Period{Epoch: r.Epoch, Ends: r.Ran + length}
	if lag := r.Latest().Add(length).Sub(until); lag.Abs() > Resolution {
		p.Lag = lag.Truncate(time.Second)
	}
	return p
}

// End returns the date at which a lock ends: until, plus the time by which the date may have been behind when the lock
// began. Compare it with Earliest. The addition lapses once servers have run for the whole period, so a mistaken jump of
// years does not add years.
func (r Reading) End(until time.Time, p Period) time.Time {
	left := p.Ends - r.Ran
	if left <= 0 {
		return until
	}
	end := until.Add(p.Lag)
	for _, c := range r.corrections {
		if c.First <= p.Epoch && p.Epoch <= c.Last && end.After(c.From) { // a lock that has ended does not come back
			end = end.Add(c.length().Round(time.Second))
		}
	}
	if limit := r.Latest().Add(left); end.Sub(limit) > Resolution {
		end = limit.Truncate(time.Second).Add(time.Second)
	}
	return later(until, end)
}

// Left returns how much of a lock's period remains, or 0 for a lock until a fixed date. Unlike an end date, it does not
// depend on whether the machine's date is right, so another store can Begin a period of that length.
func (r Reading) Left(until time.Time, p Period) time.Duration {
	return max(0, min(p.Ends-r.Ran, r.End(until, p).Sub(r.Latest())))
}

// correction is a forward jump of the date, which may have been behind by as much in the epochs First to Last.
type correction struct {
	First uint64    `json:"first"`
	Last  uint64    `json:"last"`
	From  time.Time `json:"from"`
	To    time.Time `json:"to"`
}

func (c correction) length() time.Duration { return c.To.Sub(c.From) }

// history remembers the corrections of the date. Unlike gaps, they outlast a probation and Clock.Accept, because a lock may.
type history struct {
	Epoch       uint64       `json:"epoch,omitempty"`
	Unconfirmed uint64       `json:"unconfirmed,omitempty"` // the first epoch that the next correction applies to
	Corrections []correction `json:"corrections,omitempty"` // oldest first; readings share the array
}

// correct records a forward jump.
func (h *history) correct(from, to time.Time) {
	list := append(slices.Clone(h.Corrections), correction{h.Unconfirmed, h.Epoch, from, to})
	if len(list) > maxCorrections {
		best := 0
		for i := range len(list) - 1 {
			if merge(list[i], list[i+1]).length() < merge(list[best], list[best+1]).length() {
				best = i
			}
		}
		list = slices.Replace(list, best, best+2, merge(list[best], list[best+1]))
	}
	h.Corrections = list
	h.Epoch++
}

// merge returns one correction that moves every lock at least as far as a and then b do.
func merge(a, b correction) correction {
	from := a.From
	if b.From.Before(from) {
		from = b.From
	}
	to := from.Add(max(a.length(), b.length()))
	if b.First <= a.Last {
		to = from.Add(a.length()).Add(b.length())
	}
	return correction{min(a.First, b.First), b.Last, from, to}
}

// confirm exempts the locks so far from later corrections, if the run that has ended had its date corrected. A machine
// that boots with a stale date every morning would otherwise add every night to every lock.
func (h *history) confirm() {
	if n := len(h.Corrections); n > 0 && h.Corrections[n-1].Last >= h.Unconfirmed {
		h.Epoch++
		h.Unconfirmed = h.Epoch
	}
}

// revert takes back the corrections that led beyond the date now. The next correction applies to their locks again.
func (h *history) revert(now time.Time) {
	for n := len(h.Corrections); n > 0 && h.Corrections[n-1].To.Sub(now) > Resolution; n = len(h.Corrections) {
		c := h.Corrections[n-1]
		h.Corrections, h.Unconfirmed = slices.Clone(h.Corrections[:n-1]), min(h.Unconfirmed, c.First)
		if c.To = now; c.length() > Resolution {
			h.Corrections = append(h.Corrections, c)
		}
	}
}
