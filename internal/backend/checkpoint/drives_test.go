package checkpoint

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A job may end, and be seen as idle, between collectCatchUps and the wait for it.
func TestAwaitCatchUpThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := &Shipper{}, &driveState{job: &catchUpJob{}}
		p.startCall(&s.jobs, func() {})
		synctest.Wait()
		if !p.isIdle() {
			t.Fatal("the drive is not idle")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if s.awaitCatchUps(ctx, []*driveState{p}); ctx.Err() != nil {
			t.Error("it waited for a job that had ended")
		}
	})
}
