package durability

import (
	"cmp"
	"math"
	"slices"
)

// Event is a failure that data of several systems may have in common.
type Event struct {
	Cause Cause
	Disks []string // the disks or buckets among which it happens; nil for SiteLoss
	Count int      // with DriveFailures: how many of them fail together
}

// hitsOneSegment reports whether the event is independent for different data.
func (e Event) hitsOneSegment() bool { return e.Cause == LatentErrors || e.Cause == ObjectLoss }

// implies reports whether o has happened whenever e has.
func (e Event) implies(o Event) bool {
	whole := func(c Cause) bool { return c == DriveFailures || c == AccountLoss } // a bucket may be a folder on a disk
	return (e.Cause == o.Cause || whole(e.Cause) && whole(o.Cause)) && !e.hitsOneSegment() && max(e.Count, 1) >= o.Count &&
		!slices.ContainsFunc(e.Disks, func(d string) bool { return !slices.Contains(o.Disks, d) })
}

// Risk is a set of events that together lose data.
type Risk struct {
	Events []Event
	Rate   float64 // a year
	Text   string  // for people
}

// SingleRisk is one event that loses data by itself, and has probability p within a year.
func SingleRisk(e Event, p float64, text string) Risk { return Risk{[]Event{e}, hazard(p), text} }

func (r Risk) implies(o Risk) bool {
	for _, need := range o.Events {
		if !slices.ContainsFunc(r.Events, func(e Event) bool { return e.implies(need) }) {
			return false
		}
	}
	return true
}

// Risks returns the ways in which a share of a store's data, from 0 to 1, is lost. s has the copies of that data and the
// size of the whole store, so that dividing data among systems changes no rate. The error is fsapi.Invalid.
func Risks(s System, share float64) ([]Risk, error) {
	result, err := Evaluate(s)
	risks := make([]Risk, len(result.Terms))
	for i, t := range result.Terms {
		r := &risks[i]
		for j, cause := range t.Causes {
			c, e := &s.Copies[t.Copies[j]], Event{Cause: cause}
			if cause != SiteLoss {
				e.Disks = c.Disks
			}
			if cause == DriveFailures {
				e.Count = c.Drives.M + 1
			}
			r.Events = append(r.Events, e)
		}
		if r.Rate, r.Text = t.Rate, explainEvents(r.Events); slices.ContainsFunc(r.Events, Event.hitsOneSegment) {
			r.Rate *= share
		}
	}
	return risks, err
}

// Combine returns the probability that any of the risks occurs within a year, and those that count, the greatest first.
// As with the minimal cut sets of a fault tree, a risk does not count if a greater one always occurs with it: one fire
// is one loss, however many systems it takes.
func Combine(risks []Risk) (loss float64, counted []Risk) {
	rate := 0.0
	for _, r := range slices.SortedStableFunc(slices.Values(risks), func(a, b Risk) int {
		return cmp.Compare(float32(b.Rate), float32(a.Rate)) // of rates that differ by rounding, the first one counts
	}) {
		if r.Rate > 0 && !slices.ContainsFunc(counted, r.implies) {
			rate, counted = rate+r.Rate, append(counted, r)
		}
	}
	return -math.Expm1(-rate), counted
}
