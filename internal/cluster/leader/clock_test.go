package leader

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
)

// A clock is off from the middle of all, and of two that differ none is.
func TestClockOff(t *testing.T) {
	begin := time.UnixMilli(1_000_000_000_000)
	for _, c := range []struct {
		ahead, want time.Duration
		all         []time.Duration
	}{
		{0, 0, nil},
		{0, 0, []time.Duration{0}},
		{0, 0, []time.Duration{0, time.Hour}},
		{time.Hour, 0, []time.Duration{0, time.Hour}},
		{time.Hour, time.Hour, []time.Duration{0, time.Hour, 0}},
		{0, -time.Hour, []time.Duration{0, time.Hour, time.Hour}}, // it is the one who compares that is wrong
		{time.Minute, 59 * time.Second, []time.Duration{time.Minute, time.Second, 0, -time.Second, time.Second}},
		{time.Hour, time.Hour - time.Second, []time.Duration{time.Hour, 0, time.Second, 0}},
	} {
		var all []time.Time
		for _, d := range c.all {
			all = append(all, begin.Add(d))
		}
		if got := medianSpan(all).skew(begin.Add(c.ahead)); got != c.want {
			t.Errorf("%v among %v: %v, want %v", c.ahead, c.all, got, c.want)
		}
	}
}

// The clock of a node that cannot be the leader counts, unless it would keep all others from being it.
func TestClockOfUnableNode(t *testing.T) {
	right := time.UnixMilli(1_000_000_000_000)
	behind, ahead := right.Add(-time.Hour), right.Add(time.Hour)
	if is := agreedTime([]time.Time{right, right, ahead}, []time.Time{right, ahead}); is.skew(ahead) != time.Hour {
		t.Errorf("beside a right clock, a wrong one is off by %v", is.skew(ahead))
	}
	if is := agreedTime([]time.Time{behind, right, ahead}, []time.Time{behind, ahead}); is.skew(behind) != 0 || is.skew(ahead) != 0 {
		t.Errorf("the only nodes that can be the leader are off by %v and %v", is.skew(behind), is.skew(ahead))
	}
}

// A jump of the machine's clock counts when the clocks were compared after it, and a wrong one cannot lead.
func TestClockJumps(t *testing.T) {
	begin := time.UnixMilli(1_000_000_000_000)
	m := clocktest.NewManual(begin)
	ran := time.Duration(0)
	c := NewClock(m)
	c.elapsed = func() time.Duration { return ran }
	compared := func(at time.Time) { c.Compare(Span{at, at}) }
	compared(begin)
	pass := func(d time.Duration) { m.Advance(d); ran += d }
	want := func(what string, after, off time.Duration) {
		t.Helper()
		if got := c.Now().Sub(begin); got != after || c.Skew() != off {
			t.Errorf("%s: it is %v after the beginning, and %v off; want %v and %v", what, got, c.Skew(), after, off)
		}
	}
	pass(time.Minute)
	want("all is well", time.Minute, 0)
	m.Advance(time.Hour)
	want("it jumps", time.Minute, 0)
	compared(m.Now().Add(-time.Hour))
	pass(time.Second)
	want("it was compared", time.Minute+time.Second, time.Hour)
	m.Advance(-time.Hour)
	compared(m.Now().Add(-time.Second))
	want("it was set", time.Minute+time.Second, 0)
	m.Advance(time.Hour)
	compared(m.Now()) // all others, too
	want("all were set", time.Hour+time.Minute+time.Second, 0)
	compared(m.Now().Add(time.Hour))
	pass(skewMemory + time.Second)
	if c.Skew() != 0 {
		t.Error("it is heeded for ever what a leader said once")
	}
}
