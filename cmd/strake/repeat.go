package main

import (
	"context"
	"errors"
	"io"
	"regexp"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/inert"
)

// maxRepeatPause is the longest pause of repeatUntilDone.
const maxRepeatPause = time.Minute

// repeatAdvice matches the server's advice to repeat the command, which does not apply with --wait.
var repeatAdvice = regexp.MustCompile(`(\. 'strake drive list' .*)?: (then )?run this command again.*`)

// repeatUntilDone implements --wait for a request that starts moving data, and must be repeated after the move to
// complete. step repeats the request and describes the remaining work, or returns "" when there is none. Each new
// description is printed to w. The pauses grow, because each request scans the store.
func repeatUntilDone(ctx context.Context, w io.Writer, step func() (left string, err error)) error {
	begun, shown := time.Now(), ""
	for clock.Sleep(ctx, clock.Real, min(jobPoll+time.Since(begun)/8, maxRepeatPause)) == nil {
		left, err := step()
		if err != nil && ctx.Err() != nil {
			break
		}
		if err != nil || left == "" {
			return err
		}
		if left = repeatAdvice.ReplaceAllString(left, ""); left != shown {
			shown = left
			inert.Fprintf(w, "waiting: %s\n", inert.Lines(left))
		}
	}
	return errors.New("the data keeps moving in the background: run this command again to complete it")
}
