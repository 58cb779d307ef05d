package ratelimit

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(clock.Real, 100)
		expect := func(ctx context.Context, name string, n int64, delay time.Duration, want error) {
			start := time.Now()
			if err := l.Wait(ctx, n); !errors.Is(err, want) || time.Since(start) != delay {
				t.Errorf("%s: %v after %v, want %v after %v", name, err, time.Since(start), want, delay)
			}
		}
		ctx := t.Context()
		expect(ctx, "burst", 100, 0, nil)
		expect(ctx, "more than the bucket holds", 500, 5*time.Second, nil)
		time.Sleep(time.Hour)
		expect(ctx, "after a pause", 300, 2*time.Second, nil)

		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		expect(short, "cancelled while waiting", 200, time.Second, fsapi.TimedOut)
		expect(short, "cancelled before", 1000, 0, fsapi.TimedOut)
		expect(ctx, "nothing to pay for", 0, 0, nil)
		expect(ctx, "only the first of these was charged", 100, 2*time.Second, nil)

		l.ShareWith(2)
		expect(ctx, "a third of the rate", 100, 3*time.Second, nil)

		time.AfterFunc(time.Second, func() { l.SetRate(-1) })
		expect(ctx, "released by a new rate", 1000, time.Second, nil)
		expect(ctx, "no limit", 1<<40, 0, nil)
	})
}
