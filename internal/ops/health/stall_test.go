package health

import (
	"errors"
	"testing"
	"time"
)

func TestStallEndsOnlyWithoutProgress(t *testing.T) {
	var s Stall
	down, now := errors.New("unreachable"), time.Now()
	for i, step := range []struct {
		u    Unsaved
		want bool
	}{
		{Unsaved{Files: 1, Bytes: 2}, false},
		{Unsaved{Files: 1, Bytes: 2}, false}, // a slow upload
		{Unsaved{Files: 1, Bytes: 2, Outage: down}, false},
		{Unsaved{Files: 1, Bytes: 1, Outage: down}, false},
		{Unsaved{Files: 1, Bytes: 1, Outage: down}, true},
	} {
		if now = now.Add(MaxStall); s.Expired(step.u, now) != step.want {
			t.Errorf("step %d: expired is not %v", i, step.want)
		}
	}
}
