package provider

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// maxRetryAfter caps the delay that a provider can request.
const maxRetryAfter = 10 * time.Second

// retryAfterError carries the delay that a provider has requested before the next attempt.
type retryAfterError struct {
	error
	wait time.Duration
}

// Unwrap returns the original error.
func (l *retryAfterError) Unwrap() error { return l.error }

// rewriteInterval is the minimum delay after status 429. Cloudflare and Google return that status, without
// Retry-After, for a second write to a key within a second. The jittered delays of all retries may add up to
// less.
const rewriteInterval = time.Second

// WithRetryAfter attaches to err the retry delay that a response requests by status 429 or by Retry-After (RFC
// 9110, section 10.2.3). A date in that header is compared with the server's own clock.
func WithRetryAfter(err error, status int, header http.Header) error {
	text := strings.TrimSpace(header.Get("Retry-After"))
	var wait time.Duration
	if n, perr := strconv.Atoi(text); perr == nil {
		wait = time.Duration(min(n, 3600)) * time.Second
	} else if at, perr := http.ParseTime(text); perr == nil {
		if now, nerr := http.ParseTime(header.Get("Date")); nerr == nil {
			wait = at.Sub(now)
		}
	}
	if status == http.StatusTooManyRequests {
		wait = max(wait, rewriteInterval)
	}
	if wait <= 0 {
		return err
	}
	return &retryAfterError{err, min(wait, maxRetryAfter)}
}

// retryAfter returns the delay that WithRetryAfter attached to err, or 0.
func retryAfter(err error) time.Duration {
	if l, ok := errors.AsType[*retryAfterError](err); ok {
		return l.wait
	}
	return 0
}

// pause sleeps for d, or until ctx ends.
func (s *Store) pause(ctx context.Context, d time.Duration) {
	if d == 0 {
		return
	}
	c := cmp.Or(s.opts.Retry.Clock, clock.Real)
	_ = clock.Sleep(ctx, c, d)
}
