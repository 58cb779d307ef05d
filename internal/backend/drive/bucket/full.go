package bucket

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A full bucket is probed for room after a quarter of the time that it has been full, within these bounds.
const (
	minProbePause = time.Second
	maxProbePause = 5 * time.Minute
	maxProbeBytes = 64 << 20
)

// providerCap records that the provider has rejected an upload for lack of space. Providers do not report their
// limit, so the drive counts as full until a blob is deleted or a probe of the rejected size succeeds.
type providerCap struct {
	probes sync.WaitGroup

	mu     sync.Mutex
	since  time.Time          // of the first refusal; zero: not full; guarded by mu
	tried  time.Time          // of the last refusal or probe; guarded by mu
	bytes  int64              // of the last refused upload; guarded by mu
	cancel context.CancelFunc // of the running probe; guarded by mu
}

// noteUpload marks the drive as full if err, the result of an upload of size bytes, indicates that. It returns err.
func (d *Drive) noteUpload(err error, size int64) error {
	if c := &d.cap; fsapi.FailureOf(err) == fsapi.FailureFull {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.tried = d.opts.Clock.Now()
		c.bytes = min(size, maxProbeBytes)
		if c.since.IsZero() {
			c.since = c.tried
		}
	}
	return err
}

func (c *providerCap) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.since = time.Time{}
}

// isFull reports whether the drive counts as full. If a probe is due, it starts one in the background.
func (d *Drive) isFull() bool {
	c := &d.cap
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.since.IsZero() {
		return false
	}
	if pause := min(max(c.tried.Sub(c.since)/4, minProbePause), maxProbePause); c.cancel == nil && d.opts.Clock.Now().Sub(c.tried).Abs() >= pause {
		ctx, cancel := context.WithCancel(context.Background())
		size := c.bytes
		c.cancel = cancel
		c.probes.Go(func() {
			defer cancel()
			err := object.ProbeFreeSpace(ctx, d.store, size)
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.tried, c.cancel = d.opts.Clock.Now(), nil; err == nil {
				c.since = time.Time{}
			}
		})
	}
	return true
}

func (c *providerCap) close() {
	c.mu.Lock()
	if c.since = (time.Time{}); c.cancel != nil {
		c.cancel()
	}
	c.mu.Unlock()
	c.probes.Wait()
}

// lateClaim is the state of a claim (the write of the owner record) that Open had to defer because the bucket
// was full. The claim is made before the first write.
type lateClaim struct {
	pending  atomic.Bool
	previous identity.Owner // the owner record that Open found
	lock     chan struct{}  // a mutex, held during an attempt
}

// claimOrDefer probes and claims the bucket. If the bucket is full and already belongs to this Strake store, it
// defers the claim, so that the drive can still be read.
func (d *Drive) claimOrDefer(ctx context.Context) error {
	o := d.opts
	if o.Owner != nil {
		d.late.previous = *o.Owner // unless a claim is needed
	}
	o.Claiming = func(ctx context.Context, found identity.Owner) error {
		if d.late.previous = found; d.opts.Claiming == nil {
			return nil
		}
		return d.opts.Claiming(ctx, found)
	}
	err := d.claim(ctx, o)
	if fsapi.FailureOf(d.noteUpload(err, 0)) != fsapi.FailureFull || o.Owner == nil || o.TakeOver || d.late.previous.Store != o.Owner.Store {
		return err
	}
	d.late.lock = make(chan struct{}, 1)
	d.late.pending.Store(true)
	return nil
}

// ensureClaimed completes a deferred claim, repeating the owner checks of Open.
func (d *Drive) ensureClaimed(ctx context.Context) error {
	if !d.late.pending.Load() {
		return nil
	}
	select {
	case d.late.lock <- struct{}{}:
		defer func() { <-d.late.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !d.late.pending.Load() {
		return nil
	}
	err := object.ProbeFreeSpace(ctx, d.store, 0)
	if err == nil {
		err = d.claim(ctx, d.opts)
	}
	d.late.pending.Store(err != nil)
	return d.noteUpload(err, 0)
}

// readOwner reads the owner for identity.Ownership. While a claim is deferred, it returns this server as long
// as the previous record is unchanged.
func (d *Drive) readOwner(ctx context.Context) (identity.Owner, error) {
	pending := d.late.pending.Load()
	found, err := currentOwner(ctx, d.store)
	if pending && err == nil && found.Store == d.late.previous.Store && found.Incarnation == d.late.previous.Incarnation {
		return *d.opts.Owner, nil
	}
	return found, err
}

// claimToDelete is like ensureClaimed, but tolerates a full bucket if no other server can be using it.
// Otherwise a full bucket could never be emptied (D7, D17).
func (d *Drive) claimToDelete(ctx context.Context) error {
	err := d.ensureClaimed(ctx)
	if fsapi.FailureOf(err) != fsapi.FailureFull {
		return err
	}
	if d.late.previous.Incarnation == d.opts.Owner.Incarnation || d.opts.SoleServer != nil && d.opts.SoleServer(ctx, d) {
		return nil
	}
	return fsapi.Wrap(fsapi.NoSpace, err, "another data directory has used the bucket last, and there is no room to claim it: raise the provider's limit")
}
