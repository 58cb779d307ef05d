package httpdoor

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// abortInterval is how long a revoked request may still write, for example to report the reason. The deadlines
// are reset at this interval, because handlers extend them.
const abortInterval = 100 * time.Millisecond

// revocation is the cause of a context that access.Checker cancelled.
type revocation interface {
	error
	Revoked()
}

// AbortOnRevoke aborts a request when its credential is revoked, even while it is blocked on a slow client. ctx
// must come from access.Checker.Hold, and finish must run before Hold's done function. For a revoked request
// finish panics with http.ErrAbortHandler, so that the client cannot mistake a truncated response for a
// complete one.
func AbortOnRevoke(ctx context.Context, w http.ResponseWriter) (finish func()) {
	revoked := func() bool {
		var r revocation
		return errors.As(context.Cause(ctx), &r)
	}
	finished, stopped := make(chan struct{}), make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		if !revoked() {
			return
		}
		conn, past := http.NewResponseController(w), time.Unix(1, 0)
		tick := time.NewTicker(abortInterval)
		defer tick.Stop()
		for {
			_ = conn.SetReadDeadline(past) // a connection without deadlines ends with the handler
			select {
			case <-finished:
				return
			case <-tick.C:
			}
			_ = conn.SetWriteDeadline(past)
		}
	})
	return func() {
		if !stop() {
			close(finished)
			<-stopped // w must not be used after the handler
		}
		if ctx.Err() != nil && revoked() {
			panic(http.ErrAbortHandler)
		}
	}
}
