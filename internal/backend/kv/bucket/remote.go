package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// bucketClient adds decryption, retries and idempotent conditional writes to an object store.
type bucketClient struct {
	object.Store
	key         []byte
	clock       clock.Clock
	random      func(p []byte)
	retryPolicy backoff.Policy
	outage      outageTracker
	// maxAttempts limits retry; 0 means no limit. It changes only before other goroutines start.
	maxAttempts int
}

func (c *bucketClient) newSalt() (s salt) {
	c.random(s[:])
	return s
}

// loadObject reads, authenticates and decrypts a whole object.
func (c *bucketClient) loadObject(ctx context.Context, key string, sizeHint int64) (header, []byte, object.Object, error) {
	b, o, err := object.ReadAll(ctx, c.Store, key, sizeHint, maxPlaintextBytes)
	if err != nil {
		return header{}, nil, o, err
	}
	h, plain, err := unseal(c.key, b)
	return h, plain, o, c.wrapError(key, err)
}

// wrapError adds the bucket's URL and key to a non-nil error.
func (c *bucketClient) wrapError(key string, err error) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("%s: %s", c.Info().URL, key))
}

// putIf writes an object conditionally. won is false if another writer got there first. After an error the outcome is unknown, and
// repeating the call resolves it: body contains a unique salt, so an identical object must be this writer's.
func (c *bucketClient) putIf(ctx context.Context, key string, body []byte, cond object.Condition) (v object.Version, won bool, err error) {
	v, err = object.PutBytes(ctx, c.Store, key, body, cond)
	if err == nil || !errors.Is(err, fsapi.Precondition) {
		return v, err == nil, err
	}
	existing, o, err := object.ReadAll(ctx, c.Store, key, int64(len(body)), maxPlaintextBytes)
	switch {
	case errors.Is(err, fsapi.NotExist), errors.Is(err, fsapi.TooBig):
		return "", false, nil
	case err != nil:
		return "", false, err
	}
	return o.Version, bytes.Equal(existing, body), nil
}

// isPermanent reports whether a retry cannot help. Timeouts and denied access count as transient.
func isPermanent(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Corrupt, fsapi.Fenced, fsapi.Closed:
		return true
	}
	return false
}

// retry calls attempt with backoff until it succeeds, fails permanently, reaches maxAttempts or ctx ends.
func (c *bucketClient) retry(ctx context.Context, attempt func(context.Context) error) error {
	for n := 0; ; n++ {
		err := attempt(ctx)
		if err == nil {
			c.outage.recordSuccess()
			return nil
		}
		if isPermanent(err) || ctx.Err() != nil || n+1 == c.maxAttempts {
			return err
		}
		c.outage.recordFailure(c.clock.Now(), err)
		if clock.Sleep(ctx, c.clock, c.retryPolicy.Wait(n)) != nil {
			return err
		}
	}
}

// outageTracker records since when writes have been failing, and reports each outage's start and end once.
type outageTracker struct {
	report func(since time.Time, err error) // err is nil at the end

	mu    sync.Mutex
	since time.Time // zero while writes succeed; guarded by mu
	err   error     // guarded by mu
}

func (o *outageTracker) recordFailure(now time.Time, err error) {
	o.mu.Lock()
	first := o.since.IsZero()
	if first {
		o.since = now
	}
	since := o.since
	o.err = err
	o.mu.Unlock()
	if first {
		o.report(since, err)
	}
}

func (o *outageTracker) recordSuccess() {
	o.mu.Lock()
	since := o.since
	o.since, o.err = time.Time{}, nil
	o.mu.Unlock()
	if !since.IsZero() {
		o.report(since, nil)
	}
}

func (o *outageTracker) state() (since time.Time, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.since, o.err
}
