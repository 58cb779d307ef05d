package access

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Times of a Lease.
const (
	// leaseTerm is how long credentials are trusted after a refresh began.
	leaseTerm = 1500 * time.Millisecond
	// leaseRenewal is the age at which a lease in use is renewed, so that callers need not wait.
	leaseRenewal = 900 * time.Millisecond
	// refreshTimeout bounds a refresh, and so the wait of a caller.
	refreshTimeout = 10 * time.Second
	// LeaseWait is how long the writer waits after a revocation is durable: by then no Lease trusts
	// older credentials.
	LeaseWait = 2 * time.Second
)

// Lease bounds how long a read-only server trusts its copy of the credentials. The writing server does not know
// of such readers and cannot notify them, so it waits for LeaseWait after a revocation instead.
//
// The copy is refreshed only while credentials are in use. Lease uses the monotonic clock, and is safe for
// concurrent use.
type Lease struct {
	ctx     context.Context
	refresh func(context.Context) error
	renewed func()

	mu      sync.Mutex
	since   time.Time // when the last successful refresh began; guarded by mu
	running *renewal  // nil: none; guarded by mu
	failed  *renewal  // the last one, if it failed; guarded by mu
}

// renewal is one refresh. ended and err are set before done is closed.
type renewal struct {
	began, ended time.Time
	err          error
	done         chan struct{}
}

// NewLease makes a lease that has run out. refresh returns when the copy has every change that was
// durable when it was called. renewed runs after each success, and may use the lease. Both run in a
// goroutine of their own, which ends with ctx.
func NewLease(ctx context.Context, refresh func(context.Context) error, renewed func()) *Lease {
	return &Lease{ctx: ctx, refresh: refresh, renewed: renewed}
}

// Check returns nil if the copy may be trusted, after waiting for a refresh if it is too old. It returns
// fsapi.TimedOut while refreshes fail. A nil Lease is always valid.
func (l *Lease) Check() error {
	if l == nil {
		return nil
	}
	oldest := time.Now().Add(-leaseTerm)
	for {
		r, trusted := l.next(oldest)
		if trusted {
			return nil
		}
		if <-r.done; r.err != nil {
			return fsapi.Errorf(fsapi.TimedOut,
				"this read-only server cannot check whether the credential was revoked (%v): try again, or ask the server that writes",
				r.err)
		}
	}
}

// next starts a refresh if one is due. trusted is true if a refresh that began after oldest has succeeded.
// Otherwise r is the running refresh, or the one that has just failed.
func (l *Lease) next(oldest time.Time) (r *renewal, trusted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pausing := l.failed != nil && time.Since(l.failed.ended) < leaseRenewal
	if l.running == nil && !pausing && time.Since(l.since) >= leaseRenewal {
		l.running = &renewal{began: time.Now(), done: make(chan struct{})}
		go l.renew(l.running)
	}
	if l.running == nil {
		return l.failed, l.since.After(oldest)
	}
	return l.running, l.since.After(oldest)
}

func (l *Lease) renew(r *renewal) {
	ctx, cancel := context.WithTimeout(l.ctx, refreshTimeout)
	defer cancel()
	r.err = l.refresh(ctx)
	r.ended = time.Now()
	l.mu.Lock()
	l.running = nil
	if r.err == nil {
		l.since, l.failed = r.began, nil
	} else {
		l.failed = r
	}
	l.mu.Unlock()
	close(r.done)
	if r.err == nil {
		l.renewed()
	}
}
