package clocktest

import (
	"testing"
	"time"
)

func TestManualFiresEachTimerOnceAtItsDeadline(t *testing.T) {
	start := time.Unix(1000, 0)
	c := NewManual(start)
	early, late := c.After(time.Second), c.After(time.Minute)
	for _, step := range []struct {
		by          time.Duration
		early, late int
	}{{time.Second - 1, 0, 0}, {1, 1, 0}, {-time.Hour, 1, 0}, {2 * time.Hour, 1, 1}} {
		if now := c.Advance(step.by); len(early) != step.early || len(late) != step.late {
			t.Fatalf("after %v the timers have fired %d and %d times", now.Sub(start), len(early), len(late))
		}
	}
	if got := (<-early).Sub(start); got != time.Second {
		t.Errorf("the timer reports %v", got)
	}
}
