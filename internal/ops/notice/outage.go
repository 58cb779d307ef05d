package notice

import (
	"cmp"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/problem"
)

// One outage is one alert. Its consequences stay notices of their own, for scripts and metrics, but cause no message during
// the outage: they are only mentioned in the messages about that. One that outlasts the outage is then
// told like any problem, and so is one whose cause is too brief to be told.

// announced reports whether r was told of the problem, and not yet of its end.
func (n *Notice) announced(r *Receiver) bool {
	was, notified := n.Delivered[r.Name]
	return notified && !was.Over
}

// follows reports whether n is a consequence of an outage that r has not been told of by itself. It stays one for the duration after, in
// which a returning drive may catch up.
func (n *Notice) follows(r *Receiver, now time.Time, after time.Duration) bool {
	if n.Level == problem.Critical || n.announced(r) && !n.Delivered[r.Name].Folded {
		return false
	}
	return n.Outage.Follows() || !n.Detached.IsZero() && age(cmp.Or(n.Ended, now), n.Detached) < after
}

// withConsequences returns the items of a message. If that is about an outage, the consequences come last, and have their role.
// REQUIRES: mu held.
func (l *Log) withConsequences(list []item, r *Receiver, after time.Duration) []item {
	if !slices.ContainsFunc(list, func(x item) bool { return x.Outage == problem.Cause }) {
		return list
	}
	lasts := slices.ContainsFunc(list, func(x item) bool { return x.Outage == problem.Cause && x.event != Over })
	now := l.o.Clock.Now()
	for _, n := range l.list {
		var e Event
		switch {
		case !n.follows(r, now, after) || !n.Level.AtLeast(r.Level) || n.Open() && !lasts:
			continue
		case n.Open() && n.announced(r):
			e = Still
		case n.Open():
			e = Began
		case n.announced(r) || n.due(r, l.since[r.Name], now, after, 0) == Over:
			e = Over
		default:
			continue
		}
		x := newItem(e, n)
		x.Outage = cmp.Or(x.Outage, problem.Effect)
		list = append(slices.DeleteFunc(list, func(o item) bool { return o.ID == n.ID }), x)
	}
	return list
}
