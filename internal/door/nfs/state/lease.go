package state

import (
	"context"
	"maps"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
)

// expireLoop periodically removes expired clients and starts overdue revocations, until the table is closed.
func (t *Table) expireLoop() {
	for {
		select {
		case <-t.stop:
			return
		case <-t.wake:
		case <-clock.Aligned(t.o.Clock).After(min(t.o.Lease/8, time.Second)):
		}
		t.mu.Lock()
		now := t.o.Clock.Now()
		maps.DeleteFunc(t.returning, func(_ fsapi.ClientID, s returningClient) bool { return now.Sub(s.at) > t.o.Grace })
		for _, c := range t.clients {
			if c.checkTimeouts(now) {
				t.expireLocked(c)
			}
		}
		t.mu.Unlock()
	}
}

// expireLocked removes a client whose lease has expired. It cannot reclaim its state. REQUIRES t.mu.
func (t *Table) expireLocked(c *Client) {
	if c.hasLocks() {
		t.o.Log.Warn("nfs: an unresponsive client has lost its locks and delegations", "client", c.name)
	}
	t.removeLocked(c, forbidReclaim)
}

// expireHolders removes the clients that have state on n and an expired lease, and waits until their state is
// released. It reports whether there were any.
func (t *Table) expireHolders(ctx context.Context, n fsal.Inode) bool {
	var ended []*Client
	t.mu.Lock()
	for _, c := range t.clients {
		if c.hasState(n) && c.expired() {
			t.expireLocked(c)
		}
	}
	for _, o := range t.owners {
		if c := o.releasing; c != nil && c.hasState(n) && c.expired() { // includes clients that expireLoop removed first
			ended = append(ended, c)
		}
	}
	t.mu.Unlock()
	for _, c := range ended {
		select {
		case <-c.released:
		case <-ctx.Done():
			return false
		}
	}
	return len(ended) > 0
}

func (c *Client) expired() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.expiredLocked()
}

// expiredLocked reports whether the lease has expired. A compound in flight keeps it valid. REQUIRES c.mu.
func (c *Client) expiredLocked() bool {
	return c.compounds == 0 && c.t.o.Clock.Now().Sub(c.renewed) > c.t.o.Lease
}

// renewLocked renews the lease and clears the conflict flag. A conflict that persists is reported again.
// REQUIRES c.mu.
func (c *Client) renewLocked() { c.renewed, c.contended = c.t.o.Clock.Now(), false }

// courtesyOverLocked reports whether a client whose lease has expired must now lose its state. REQUIRES Table.mu
// and c.mu.
func (c *Client) courtesyOverLocked(now time.Time) bool {
	silent := now.Sub(c.renewed)
	switch {
	case c.contended || len(c.recalls) > 0: // it blocks another client
		return true
	case c.lastCreateSession.Sequence == 0: // it was never confirmed
		return true
	case !c.hasLocksLocked() && silent > idleLeases*c.t.o.Lease:
		return true
	}
	return silent > courtesyTime
}

// checkTimeouts reports whether the client must be removed. If not, it starts any overdue revocations and
// withdrawals. REQUIRES Table.mu.
func (c *Client) checkTimeouts(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	lease := c.t.o.Lease
	if c.expiredLocked() && c.courtesyOverLocked(now) {
		return true
	}
	for d, since := range c.recalls {
		if now.Sub(since) > lease && !d.revoking {
			d.revoking = c.goLocked(func() { c.revoke(d) })
		}
	}
	for d, since := range c.revoked {
		if c.renewed.Sub(since) > revokedLeases*lease {
			d.forgetLocked()
		}
	}
	for _, e := range c.volumes {
		if e.enrolled && e.refs == 0 && now.Sub(e.idleSince) > lease {
			e.idleSince = now
			c.goLocked(func() { c.withdrawIfUnused(e) })
		}
	}
	return false
}

// onConflict implements vfs.Enrollment.OnConflict. It recalls the client's delegation of n, and triggers the
// client's removal if its lease has expired.
func (c *Client) onConflict(n fsal.Inode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.contended = true
	if f := c.files[n]; f != nil {
		f.contended = true
		if f.delegation != nil {
			c.recallLocked(f.delegation)
		}
	}
	if c.expiredLocked() {
		chans.Wake(c.t.wake)
	}
}
