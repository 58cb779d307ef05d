package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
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

// sealedFormat describes objects that are authenticated and decrypted whole.
func sealedFormat[T any](key []byte, sizeHint int64, decode func(header, []byte) (T, error)) twin.Format[T] {
	return twin.Format[T]{SizeHint: sizeHint, MaxSize: maxPlaintextBytes, Decode: func(b []byte) (v T, err error) {
		h, plain, err := unseal(key, b)
		if err != nil {
			return v, err
		}
		return decode(h, plain)
	}}
}

// readOne reads a single copy of an object, for polls that must cost one request.
func readOne[T any](ctx context.Context, c *bucketClient, key string, f twin.Format[T]) (v T, err error) {
	b, _, err := object.ReadAll(ctx, c.Store, key, f.SizeHint, f.MaxSize)
	if err != nil {
		return v, err
	}
	v, err = f.Decode(b)
	return v, c.wrapError(key, err)
}

// errLost is the error for a manifest or table that has no intact copy.
func (c *bucketClient) errLost(key string, cause error) error {
	return fsapi.Errorf(fsapi.Corrupt, "%s: %s has no intact copy (%v): put it back from the bucket's old versions, "+
		"or restore the metadata from another drive or a backup with 'strake meta restore', under a new prefix", c.Info().URL, key, cause)
}

// wrapError adds the bucket's URL and key to a non-nil error.
func (c *bucketClient) wrapError(key string, err error) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("%s: %s", c.Info().URL, key))
}

// create writes one copy if it is absent. won is false if another writer got there first. After an error the outcome is unknown, and
// repeating the call resolves it: body contains a unique salt, so an identical object must be this writer's.
func (c *bucketClient) create(ctx context.Context, key string, body []byte) (won bool, err error) {
	_, err = object.PutBytes(ctx, c.Store, key, body, object.IfAbsent())
	if !errors.Is(err, fsapi.Precondition) {
		return err == nil, err
	}
	existing, _, err := object.ReadAll(ctx, c.Store, key, int64(len(body)), maxPlaintextBytes)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.TooBig) {
		return false, nil
	}
	return bytes.Equal(existing, body), err
}

// createBoth repeats create until it has won both copies or lost one. It sends them concurrently, so that the twin adds no
// round trip. After an error the outcome is unknown.
func (c *bucketClient) createBoth(ctx context.Context, key string, body []byte) (bool, error) {
	var won [2]bool
	err := c.retry(ctx, func(ctx context.Context) error {
		var errs [2]error
		var puts sync.WaitGroup
		for i, key := range twin.Keys(key) {
			if !won[i] {
				puts.Go(func() { won[i], errs[i] = c.create(ctx, key, body) })
			}
		}
		puts.Wait()
		return cmp.Or(errs[:]...)
	})
	return won[0] && won[1], err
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
		again, err := trackAttempt(ctx, attempt)
		if err == nil {
			c.outage.recordSuccess()
			return nil
		}
		if isPermanent(err) || ctx.Err() != nil || n+1 == c.maxAttempts {
			return err
		}
		c.outage.recordFailure(c.clock.Now(), err)
		select {
		case <-c.clock.After(c.retryPolicy.Wait(n)):
		case <-again:
		case <-ctx.Done():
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
