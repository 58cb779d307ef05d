package notice

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/problem"
)

// item is a copy of a notice that is due for a receiver, with the event to report.
type item struct {
	event Event
	Notice
}

func newItem(e Event, n *Notice) item {
	x := item{e, *n}
	x.Delivered = nil
	return x
}

// setReceivers records when each receiver was added, and forgets removed ones. A receiver is not sent events
// from before it was added.
func (l *Log) setReceivers(names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since == nil {
		l.since = map[string]time.Time{}
	}
	maps.DeleteFunc(l.since, func(name string, _ time.Time) bool { return !slices.Contains(names, name) })
	now := l.o.Clock.Now()
	for _, name := range names {
		since, ok := l.since[name]
		if ok && !since.After(now) {
			continue
		}
		l.since[name] = now
		if ok { // the clock went back, so timestamps no longer show which notices predate the receiver
			l.skipPast(name, now)
		}
	}
	for _, n := range l.list {
		maps.DeleteFunc(n.Delivered, func(name string, _ delivery) bool { return !slices.Contains(names, name) })
	}
	l.changed = true
}

// skipPast marks the closed notices that a receiver was never sent as delivered. REQUIRES: mu held.
func (l *Log) skipPast(name string, now time.Time) {
	for _, n := range l.list {
		if _, notified := n.Delivered[name]; notified || n.Open() {
			continue
		}
		if n.Delivered == nil {
			n.Delivered = map[string]delivery{}
		}
		n.Delivered[name] = delivery{At: now, Level: n.Level, Over: true}
	}
}

// due returns the notices to send to r now, oldest first. A problem is due once it has lasted, or been over,
// for the duration after. One cause often has several effects seconds apart, so as soon as one notice is due,
// those that have waited half as long join it in the same message.
func (l *Log) due(r *Receiver, after, repeat time.Duration) []item {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.o.Clock.Now()
	own := l.list
	if slices.ContainsFunc(own, func(n *Notice) bool { return n.Outage == problem.Cause && (n.Open() || n.announced(r)) }) {
		own = slices.DeleteFunc(slices.Clone(own), func(n *Notice) bool { return n.follows(r, now, after) })
	}
	if len(l.dueAfter(own, r, after, after, repeat)) == 0 {
		return nil
	}
	return l.withConsequences(l.dueAfter(own, r, after, after/2, repeat), r, after)
}

// dueAfter implements due. The delay early applies to notices that are open or were sent before. The others
// must have lasted for the full delay, so that a brief problem is never reported. REQUIRES: mu held.
func (l *Log) dueAfter(notices []*Notice, r *Receiver, after, early, repeat time.Duration) (list []item) {
	now := l.o.Clock.Now()
	for _, n := range notices {
		lasted := after
		if _, notified := n.Delivered[r.Name]; notified || n.Open() {
			lasted = early
		}
		if e := n.due(r, l.since[r.Name], now, lasted, repeat); e != "" {
			x := newItem(e, n)
			if x.Outage.Follows() {
				x.Outage = "" // it is told by itself
			}
			list = append(list, x)
		}
	}
	return list
}

// age returns the time since then. A timestamp in the future was taken while the clock was wrong. It counts as
// infinitely old, so that its alert does not wait for that date.
func age(now, then time.Time) time.Duration {
	if d := now.Sub(then); d > -time.Minute {
		return d
	}
	return math.MaxInt64
}

// due returns the event to report to r, which was added at since, or "" if there is none.
func (n *Notice) due(r *Receiver, since, now time.Time, after, repeat time.Duration) Event {
	was, notified := n.Delivered[r.Name]
	matters := n.Level.AtLeast(r.Level)
	switch {
	case !n.Lasts:
		if matters && !notified && !n.Time.Before(since) {
			return Happened
		}
	case n.Open():
		switch {
		case !matters || age(now, n.Began()) < after:
		case !notified || was.Over || was.Folded || !was.Level.AtLeast(n.Level):
			return Began
		case repeat > 0 && age(now, was.At) >= repeat:
			return Still
		}
	case notified && !was.Over:
		delay := min(after<<min(n.Times-1, 20), max(after, maxFlapDelay)) // longer for a flapping problem
		if age(now, n.Ended) >= delay {
			return Over
		}
	case !notified && matters && !n.Ended.Before(since) && n.Ended.Sub(n.Began()) >= max(after, sendInterval):
		return Over // it ended before its start could be delivered
	}
	return ""
}

// markDelivered records that r has accepted a message about items.
func (l *Log) markDelivered(r *Receiver, items []item) {
	now := l.o.Clock.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed = true
	for _, n := range l.list {
		i := slices.IndexFunc(items, func(x item) bool { return x.ID == n.ID })
		if i < 0 {
			continue
		}
		if n.Delivered == nil {
			n.Delivered = map[string]delivery{}
		}
		n.Delivered[r.Name] = delivery{At: now, Level: items[i].Level, Over: items[i].event == Over, Folded: items[i].Outage.Follows()}
	}
}
