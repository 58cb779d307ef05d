package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
)

// waitPoll is how long a change may take before the status is first fetched.
const waitPoll = 5 * time.Second

type waitReporter struct {
	report func(*api.Waiting)
	busy   atomic.Bool // a request polls, or report has been called
}

// ReportWaits has report called, at most once and in another goroutine, if a change takes long while the server waits for
// storage. It needs a patient client that may see the status. Call it before c is used.
func ReportWaits(c *Client, report func(*api.Waiting)) { c.waits = &waitReporter{report: report} }

// watchWait serves ReportWaits for one request, until stop is called.
func watchWait(ctx context.Context, c *Client) (stop func()) {
	w := c.waits
	if w == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(waitPoll, func() {
		if w.busy.Swap(true) {
			return
		}
		for ctx.Err() == nil {
			st, err := Invoke(ctx, c, apiv1.Status, api.Empty{})
			if err == nil && st.Waiting != nil {
				w.report(st.Waiting)
				return
			}
			if err != nil && ctx.Err() == nil { // as for a member, whose refusals would fill the audit log
				return
			}
			_ = clock.Sleep(ctx, clock.Real, 2*waitPoll) // the loop checks ctx
		}
		w.busy.Store(false)
	})
	return func() {
		timer.Stop()
		cancel()
	}
}
