package provider

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Counts add up the requests of one Store, or of several (Options.Counts). The zero value is ready. Safe for concurrent use.
type Counts struct {
	// IsBackground, if not nil, reports whether no client waits for a transfer. It must not change after the
	// first use.
	IsBackground func(context.Context) bool

	puts, gets, heads, lists, deletes, retries, sent, read, readInBackground atomic.Int64

	free atomic.Int64 // parts that are not billed; never reported
}

// Requests returns the totals.
func (c *Counts) Requests() object.Requests {
	return object.Requests{
		Puts: c.puts.Load(), Gets: c.gets.Load(), Heads: c.heads.Load(), Lists: c.lists.Load(), Deletes: c.deletes.Load(),
		Retries: c.retries.Load(), Sent: c.sent.Load(), ReadInBackground: c.readInBackground.Load(), Read: c.read.Load(),
	}
}

// AddGet counts a GET of a small object that no Store has counted, such as that of another machine.
func (c *Counts) AddGet() { c.gets.Add(1) }

func (c *Counts) addRead(ctx context.Context, n int) {
	c.read.Add(int64(n))
	if c.IsBackground != nil && c.IsBackground(ctx) {
		c.readInBackground.Add(int64(n))
	}
}

// enter registers a running call, unless the store is closed or ctx has ended. On success the caller must call
// leave.
func (s *Store) enter(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return fsapi.Errorf(fsapi.Closed, "the store is closed")
	}
	s.calls++
	return nil
}

func (s *Store) enterKey(ctx context.Context, key string) error {
	if err := object.CheckKey(key); err != nil {
		return err
	}
	return s.enter(ctx)
}

func (s *Store) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls--
	if s.closed && s.calls == 0 {
		close(s.idle)
	}
}

// request runs a request that transfers no object data, with retries.
func (s *Store) request(ctx context.Context, counter *atomic.Int64, call func(context.Context) error) error {
	return s.retry(ctx, func() error { return s.requestOnce(ctx, counter, call) })
}

// requestOnce makes and counts one attempt of such a request, with a timeout.
func (s *Store) requestOnce(ctx context.Context, counter *atomic.Int64, call func(context.Context) error) error {
	attemptCtx, cancel := context.WithTimeout(ctx, s.timeout(0))
	defer cancel()
	counter.Add(1)
	return s.attemptError(ctx, attemptCtx, 0, call(attemptCtx))
}

// retryable reports whether another attempt within seconds may do better. A missing bucket is more often a wrong name,
// which should be reported at once. A directory on a soft mount reports a lost reply as a media error.
func retryable(err error) bool {
	if _, final := errors.AsType[finalError](err); final {
		return false
	}
	return fsapi.FailureOf(err) == fsapi.FailureUnavailable && fsapi.KindOf(err) != fsapi.NoDevice || fsapi.IsMediaError(err)
}

// retry calls attempt according to Options.Retry. attempt must apply its own timeout.
func (s *Store) retry(ctx context.Context, attempt func() error) error {
	return s.retryPaced(ctx, nil, attempt)
}

// retryPaced is like retry, for a request whose body goes through pacer, which may be nil. Under a rate limit
// it bounds only the number of attempts, because the first alone may exceed the policy's total time.
func (s *Store) retryPaced(ctx context.Context, pacer Pacer, attempt func() error) error {
	policy := s.opts.Retry
	if pacer != nil && pacer.Piece() > 0 {
		policy.Total = 0
	}
	var wait time.Duration
	return policy.Do(ctx, retryable, func(n int) error {
		if n > 0 {
			s.pause(ctx, wait)
			s.counts.retries.Add(1)
		}
		err := attempt()
		wait = retryAfter(err)
		return err
	})
}

// timeout returns the time allowed for an attempt whose response has size bytes.
func (s *Store) timeout(size int64) time.Duration {
	return s.opts.Timeout + time.Duration(size/minRate)*time.Second
}

// attemptError distinguishes cancellation by the caller (ctx) from the timeout of one attempt (attemptCtx).
// Other errors are returned unchanged.
func (s *Store) attemptError(ctx, attemptCtx context.Context, size int64, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case attemptCtx.Err() != nil:
		return fsapi.Errorf(fsapi.TimedOut, "no answer within %v", s.timeout(size)) // err only says that the request was cancelled
	}
	return err
}

// fail adds the store, the operation and the key to err. A bare io.EOF, which reports a short Get, passes
// through. A wrapped io.EOF comes from a broken connection, and is flattened to text so that callers cannot
// mistake it for the end of the object.
func (s *Store) fail(verb, key string, err error) error {
	if err == nil || err == io.EOF { //nolint:errorlint // see above
		return err
	}
	if key != "" {
		verb += " " + key
	}
	if errors.Is(err, io.EOF) {
		return fsapi.Errorf(fsapi.KindOf(err), "%s: %s: %v", s.label, verb, err)
	}
	return fsapi.Errorf(fsapi.KindOf(err), "%s: %s: %w", s.label, verb, err)
}
