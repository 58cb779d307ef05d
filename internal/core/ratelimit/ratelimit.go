// Package ratelimit limits a byte rate that several goroutines share.
//
// It owns only the accounting. It must not know what is transferred, nor priorities: see backend/drive/limit for those.
package ratelimit

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Limiter is a token bucket that holds one second of its rate and may go into debt, so a transfer may have any size.
// Safe for concurrent use.
type Limiter struct {
	clock   clock.Clock
	changed chans.Broadcast

	mu     sync.Mutex
	rate   int64     // guarded by mu
	others int64     // see ShareWith; guarded by mu
	paidAt time.Time // when all charged bytes are paid for; guarded by mu
}

// New returns a Limiter for rate bytes per second. A rate of 0 or less means no limit.
func New(c clock.Clock, rate int64) *Limiter { return &Limiter{clock: c, rate: rate} }

// SetRate changes the rate, forgives the debt and releases all waiters.
func (l *Limiter) SetRate(rate int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rate, l.paidAt = rate, time.Time{}
	l.changed.Notify()
}

// ShareWith divides the rate evenly between l and so many limiters elsewhere. Rate still returns all of it.
func (l *Limiter) ShareWith(others int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.others = others
}

// UsedWithin reports whether bytes were being paid for in the last d, which must exceed a second. Without a limit, none are.
func (l *Limiter) UsedWithin(d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.clock.Now().Sub(l.paidAt) < d
}

// Rate returns the rate in bytes per second.
func (l *Limiter) Rate() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rate
}

// Wait charges n bytes and blocks until they are paid for; 0 bytes never wait for the debt of others. It returns an error
// if ctx has ended, even without a limit.
func (l *Limiter) Wait(ctx context.Context, n int64) error {
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "wait for the rate limit")
	}
	changed := l.changed.Next()
	if delay := l.charge(n); delay > 0 {
		select {
		case <-l.clock.After(delay):
		case <-changed:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the rate limit")
		}
	}
	return nil
}

// Allow charges n bytes unless the debt is a second or more, and reports whether it did. It never blocks. So a burst
// may have two seconds of the rate.
func (l *Limiter) Allow(n int64) bool {
	l.mu.Lock()
	overdrawn := l.paidAt.Sub(l.clock.Now()) >= time.Second
	l.mu.Unlock()
	if !overdrawn {
		l.charge(n)
	}
	return !overdrawn
}

func (l *Limiter) charge(n int64) (delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rate <= 0 || n == 0 {
		return 0
	}
	now := l.clock.Now()
	delay = max(l.paidAt.Sub(now), -time.Second) + time.Duration(float64(n)*float64(1+l.others)/float64(l.rate)*float64(time.Second))
	l.paidAt = now.Add(delay)
	return delay
}
