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

// ReportWaits arranges for report to be called if a change takes long because the server waits for storage. It
// is called at most once, in another goroutine. c must be retrying, allowed to read the status, and not yet in
// use.
func ReportWaits(c *Client, report func(*api.Waiting)) { c.waits = &waitReporter{report: report} }

// watchWait polls the status for ReportWaits during one request, until stop is called.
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
			if err != nil && ctx.Err() == nil { // stop polling: denied requests would fill the audit log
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
