package access

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// UserCredential returns the credential of an authenticated user or of iam.Nobody. It follows changes of
// policies and groups, and fails when iam.Table.Current does.
func UserCredential(users *iam.Table, who *iam.Identity) Credential {
	var last atomic.Pointer[Grant]
	last.Store(&Grant{User: who, Origin: who.Origin(), Issuer: who.Issuer()})
	return func() (*Grant, error) {
		g := last.Load()
		now, err := users.Current(g.User)
		if err != nil {
			return nil, err
		}
		if now != g.User {
			g = &Grant{User: now, Origin: g.Origin, Issuer: g.Issuer}
			last.Store(g)
		}
		return g, nil
	}
}

// Intervals of holds.
const (
	// recheckInterval bounds how long a hold outlives a right that ends without Revoke, as by expiry.
	recheckInterval = time.Second
	// revokeTimeout bounds how long Revoke waits for cancelled holds.
	revokeTimeout = 30 * time.Second
)

// holds registers the requests, streams and sessions in progress. It upholds the invariant of revocation: once
// Revoke has returned nil, no other work is still using a revoked right. The zero value is ready for use.
type holds struct {
	mu  sync.Mutex
	all map[*hold]struct{} // guarded by mu

	after func(context.Context) error // see AfterRevoke
}

// hold is the registration of one request, stream or session.
type hold struct {
	who      *Principal
	allowed  func(context.Context, *Grant) error // nil: any grant will do
	ctx      context.Context
	cancel   context.CancelCauseFunc
	outer    *hold         // the hold of the context that this one was made in; nil: none
	state    atomic.Int32  // holdActive, holdSpared or holdRevoked
	released chan struct{} // closed by done
}

// The states of a hold. It leaves holdActive once.
const (
	holdActive = iota
	holdSpared // it called Revoke itself
	holdRevoked
)

type holdKey struct{}

// Hold registers something that goes on after its principal was checked: a request, a stream, a
// session, a lock. The returned context is cancelled when the credential ends, with its error as the
// cause. Call done, once or more, when nothing more is served; Revoke waits for that.
func (c *Checker) Hold(ctx context.Context, who *Principal) (held context.Context, done func()) {
	return c.HoldWhile(ctx, who, nil)
}

// HoldWhile is like Hold, but also cancels the context when allowed returns fsapi.Access or fsapi.Unauthorized.
// It is for work that no View checks step by step. allowed is called with the current grant in every Revoke and
// once a second, possibly concurrently, but not at the start.
func (c *Checker) HoldWhile(ctx context.Context, who *Principal, allowed func(context.Context, *Grant) error) (held context.Context, done func()) {
	h := &hold{who: who, allowed: allowed, released: make(chan struct{})}
	h.outer, _ = ctx.Value(holdKey{}).(*hold)
	h.ctx, h.cancel = context.WithCancelCause(context.WithValue(ctx, holdKey{}, h))
	c.holds.mu.Lock()
	if c.holds.all == nil {
		c.holds.all = map[*hold]struct{}{}
	}
	c.holds.all[h] = struct{}{}
	c.holds.mu.Unlock()
	if _, err := who.Credential(); err != nil { // a Revoke may have run between authentication and the registration
		h.revoke(err)
	}
	timer := time.AfterFunc(recheckInterval, h.watch)
	return h.ctx, sync.OnceFunc(func() {
		timer.Stop()
		c.holds.mu.Lock()
		delete(c.holds.all, h)
		c.holds.mu.Unlock()
		h.cancel(nil)
		close(h.released)
	})
}

// watch checks a long-lived hold until it ends.
func (h *hold) watch() {
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	for !h.check() {
		select {
		case <-tick.C:
		case <-h.ctx.Done():
			return
		}
	}
}

// check cancels the hold if its right has ended, and reports whether it is revoked.
func (h *hold) check() bool {
	g, err := h.who.Credential()
	if err == nil && h.allowed != nil {
		if err = h.allowed(h.ctx, g); !errors.Is(err, fsapi.Access) && !errors.Is(err, fsapi.Unauthorized) {
			err = nil
		}
	}
	if err != nil {
		h.revoke(err)
	}
	return h.state.Load() == holdRevoked
}

// revokedError is the cause of a context whose hold was revoked.
type revokedError struct{ error }

func (r revokedError) Unwrap() error { return r.error }

// Revoked marks the error for packages that cannot import this one.
func (revokedError) Revoked() {}

func (h *hold) revoke(why error) {
	if h.state.CompareAndSwap(holdActive, holdRevoked) {
		h.cancel(revokedError{why})
	}
}

// Revoked returns the reason why the hold of ctx was revoked, or nil if it was not.
func Revoked(ctx context.Context) error {
	if r, ok := errors.AsType[revokedError](context.Cause(ctx)); ok {
		return r.error
	}
	return nil
}

// Revoke runs change, which may remove rights, then cancels every hold that has lost its right and waits for
// those holds to end. It does so even if change fails, since a part of it may have taken effect. The holds of
// ctx are spared, so that a request can revoke its own credential and still get a reply.
//
// It returns fsapi.TimedOut if a hold does not end in time. The change is in force even then.
func (c *Checker) Revoke(ctx context.Context, change func() error) error {
	for h, _ := ctx.Value(holdKey{}).(*hold); h != nil; h = h.outer {
		h.state.CompareAndSwap(holdActive, holdSpared)
	}
	failed := change()
	ended := c.holds.check()
	if failed == nil && c.holds.after != nil {
		failed = c.holds.after(ctx)
	}
	timeout := time.NewTimer(revokeTimeout)
	defer timeout.Stop()
	for _, h := range ended {
		select {
		case <-h.released:
		case <-ctx.Done():
			return errors.Join(failed, ctx.Err())
		case <-timeout.C:
			return errors.Join(failed, fsapi.Errorf(fsapi.TimedOut,
				"the change is in force, but a request that began before it has not ended after %v: "+
					"'strake status' shows whether a drive is stalled", revokeTimeout))
		}
	}
	return failed
}

// AfterRevoke makes Revoke call wait after each change, to wait for other servers. Call it before
// the checker is shared.
func (c *Checker) AfterRevoke(wait func(context.Context) error) { c.holds.after = wait }

// Recheck cancels the holds that have lost their right, as after another server changed credentials.
// It does not wait for them.
func (c *Checker) Recheck() { c.holds.check() }

// check rechecks all holds, and returns those that are revoked but still running.
func (hs *holds) check() []*hold {
	hs.mu.Lock()
	all := slices.Collect(maps.Keys(hs.all))
	hs.mu.Unlock()
	return slices.DeleteFunc(all, func(h *hold) bool { return !h.check() })
}
