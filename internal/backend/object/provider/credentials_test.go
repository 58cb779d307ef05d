package provider_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestCredentialsRenewEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issued, lifetime, failure := 0, time.Hour, error(fsapi.Unauthorized)
		c := provider.Credentials[int]{Fetch: func(context.Context) (int, time.Time, error) {
			if failure == nil {
				issued++
			}
			return issued, time.Now().Add(lifetime), failure
		}}
		want := func(what string, after time.Duration, value int, kind error) {
			t.Helper()
			time.Sleep(after)
			got, err := c.Get(t.Context())
			if synctest.Wait(); !errors.Is(err, kind) || err == nil && got != value {
				t.Fatalf("%s: got %d, %v; want %d, %v", what, got, err, value, kind)
			}
		}
		want("a refusal at the start", 0, 0, fsapi.Unauthorized)
		failure = nil
		want("the first", 0, 1, nil)
		want("before the window", 54*time.Minute, 1, nil)
		want("a renewal does not delay the call", 2*time.Minute, 1, nil)
		want("renewed", 0, 2, nil)
		failure = fsapi.Unauthorized
		want("a renewal fails", 56*time.Minute, 2, nil)
		want("still valid", time.Minute, 2, nil)
		want("expired", 4*time.Minute, 0, fsapi.IO)
		failure, lifetime = nil, -time.Hour
		want("this machine's clock is ahead", 0, 3, nil)
		want("that causes no renewal for each call", time.Second, 3, nil)
		c.Expire()
		want("rejected", 0, 4, nil)
	})
}
