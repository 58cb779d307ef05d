package provider

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// renewWindow is how long before their expiry credentials are renewed, at most. It covers the difference between
	// clocks, and a short outage of the token service.
	renewWindow = 5 * time.Minute
	// renewInterval separates the attempts of an early renewal.
	renewInterval = 5 * time.Second
	// fetchPause separates any two renewals, since a service may reject all new credentials too.
	fetchPause = 500 * time.Millisecond
	// assumedLifetime is that of new credentials that have no expiry, or have expired by this machine's clock.
	assumedLifetime = time.Minute
)

// Credentials caches credentials of type T, and renews them before they expire. It is safe for concurrent use.
type Credentials[T any] struct {
	// Fetch obtains credentials, past any cache, with their expiry or the zero time. It runs on a goroutine of its own, one
	// call at a time, for at most DefaultTimeout.
	Fetch func(context.Context) (T, time.Time, error)

	mu sync.Mutex
	// All below is guarded by mu. The times have monotonic readings, so setting the clock does not move them.
	value            T
	renewAt, expires time.Time     // renewAt is zero until there is a value
	renewed          time.Time     // when the latest Fetch after the first value has ended
	err              error         // of the latest Fetch
	fetching         chan struct{} // closed when the running Fetch ends; nil: none runs
}

// Get returns valid credentials. It waits for Fetch only if there are none. Until Fetch has succeeded once, its error is
// returned as it is; later it is an outage.
func (c *Credentials[T]) Get(ctx context.Context) (value T, err error) {
	c.mu.Lock()
	now := time.Now()
	valid := now.Before(c.expires)
	if c.fetching == nil && (!valid || now.After(c.renewAt)) {
		c.fetching = make(chan struct{})
		go c.renew(fetchPause - now.Sub(c.renewed))
	}
	value, done := c.value, c.fetching
	c.mu.Unlock()
	if valid {
		return value, nil
	}
	select {
	case <-done:
	case <-ctx.Done():
		return value, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value, c.err
}

// Expire makes the next Get wait for new credentials. Call it when the service has rejected them.
func (c *Credentials[T]) Expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expires = time.Time{}
}

func (c *Credentials[T]) renew(pause time.Duration) {
	time.Sleep(pause)
	ctx, cancel := context.WithTimeout(context.Background(), DefaultTimeout)
	defer cancel()
	value, expires, err := c.Fetch(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if !c.renewAt.IsZero() {
		c.renewed = now
	}
	switch {
	case err == nil:
		lifetime := cmp.Or(max(expires.Sub(now), 0), assumedLifetime)
		c.value, c.expires = value, now.Add(lifetime)
		c.renewAt = c.expires.Add(-min(renewWindow, lifetime/2))
	case !c.renewAt.IsZero():
		c.renewAt, err = now.Add(renewInterval), RenewalError(err)
	}
	close(c.fetching)
	c.err, c.fetching = err, nil
}

// RenewalError returns the error for credentials that have worked, and cannot be renewed now: an outage. It keeps only the
// text of err, whose status and code say nothing about the bucket.
func RenewalError(err error) error {
	return fsapi.Errorf(fsapi.IO, "cannot renew the credentials: %v", Brief(err, err.Error(), ""))
}

// LoginError classifies a failed request for a token, given its response or nil. Only the token service's own refusal is
// fsapi.Unauthorized, and not if it may end when the clock is corrected.
func LoginError(err error, resp *http.Response) error {
	err = Brief(err, err.Error(), "")
	switch {
	case resp == nil || !IsRefusal(resp.StatusCode) || IsHTML(resp.Header):
		return fsapi.Wrap(fsapi.IO, err, "the token service is unavailable")
	case ClockSkew(resp.Header) != 0:
		return fsapi.Wrap(fsapi.IO, err, ClockText(ClockSkew(resp.Header)))
	}
	return fsapi.Wrap(fsapi.Unauthorized, err, "credentials")
}
