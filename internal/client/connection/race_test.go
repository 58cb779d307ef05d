package connection

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// A restarted server waits 3 seconds for its mounts, and a search for it takes 4.
func TestRaceRetriesDuringSearch(t *testing.T) {
	for name, c := range map[string]struct {
		failure error
		lasts   time.Duration
		found   bool
	}{
		"the server restarts":    {syscall.ECONNREFUSED, time.Second, true},
		"the server stays down":  {syscall.ECONNREFUSED, time.Hour, false},
		"another server answers": {errors.New("wrong certificate"), time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				r := race[bool]{timeout: dialTimeout, try: func(ctx context.Context, _ string) (bool, error) {
					if ctx.Err() == nil && time.Since(began) < c.lasts {
						return false, c.failure
					}
					return true, ctx.Err()
				}}
				_, found, failures := r.run(t.Context(), []string{"home"}, func(ctx context.Context, _ func(string)) { <-ctx.Done() })
				switch took := time.Since(began); {
				case found != c.found, found && took > c.lasts+time.Second:
					t.Errorf("found: %v after %v", found, took)
				case !found && !errors.Is(failures["home"], c.failure):
					t.Errorf("the cause is %v, want %v", failures["home"], c.failure)
				}
			})
		})
	}
}
