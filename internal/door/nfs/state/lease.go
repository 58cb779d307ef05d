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

// tend ends what is due, until the table is closed.
func (t *Table) tend() {
	for {
		select {
		case <-t.stop:
			return
		case <-t.wake:
		case <-clock.Aligned(t.o.Clock).After(min(t.o.Lease/8, time.Second)):
		}
		t.mu.Lock()
		now := t.o.Clock.Now()
		maps.DeleteFunc(t.strays, func(_ fsapi.ClientID, s stray) bool { return now.Sub(s.at) > t.o.Grace })
		for _, c := range t.clients {
			if c.due(now) {
				t.expireLocked(c)
			}
		}
		t.mu.Unlock()
	}
}

// expireLocked ends a silent client. REQUIRES t.mu.
func (t *Table) expireLocked(c *Client) {
	if c.guarded() {
		t.o.Log.Warn("nfs: an unresponsive client has lost its locks and delegations", "client", c.name)
	}
	t.endLocked(c, withdraw)
}

// expireUsers ends the clients whose leases have run out and that have state of a file, and waits until they have released
// it. It reports whether there were any.
func (t *Table) expireUsers(ctx context.Context, n fsal.Inode) bool {
	var ended []*Client
	t.mu.Lock()
	for _, c := range t.clients {
		if c.has(n) && c.expired() {
			t.expireLocked(c)
		}
	}
	for _, o := range t.owners {
		if c := o.ending; c != nil && c.has(n) && c.expired() { // also those that tend has found first
			ended = append(ended, c)
		}
	}
	t.mu.Unlock()
	for _, c := range ended {
		select {
		case <-c.gone:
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

// expiredLocked reports whether the lease has run out. It does not while a compound is under way. REQUIRES c.mu.
func (c *Client) expiredLocked() bool {
	return c.compounds == 0 && c.t.o.Clock.Now().Sub(c.renewed) > c.t.o.Lease
}

// renewLocked starts the lease anew. Those who still want something will say so again. REQUIRES c.mu.
func (c *Client) renewLocked() { c.renewed, c.wanted = c.t.o.Clock.Now(), false }

// courtesyOverLocked reports whether a client whose lease has expired must now lose its state. REQUIRES Table.mu
// and c.mu.
func (c *Client) courtesyOverLocked(now time.Time) bool {
	silent := now.Sub(c.renewed)
	switch {
	case c.wanted || len(c.recalls) > 0: // it blocks another client
		return true
	case c.created.Sequence == 0: // it was never confirmed
		return true
	case !c.guardedLocked() && silent > plainLeases*c.t.o.Lease:
		return true
	}
	return silent > courtesy
}

// due reports whether the client is to end. If not, it starts the revocations and withdrawals that are due. REQUIRES Table.mu.
func (c *Client) due(now time.Time) bool {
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
		if e.enrolled && e.guards == 0 && now.Sub(e.idle) > lease {
			e.idle = now
			c.goLocked(func() { c.retire(e) })
		}
	}
	return false
}

// want is vfs.Enrollment.OnConflict.
func (c *Client) want(n fsal.Inode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wanted = true
	if f := c.files[n]; f != nil {
		f.wanted = true
		if f.delegation != nil {
			c.recallLocked(f.delegation)
		}
	}
	if c.expiredLocked() {
		chans.Wake(c.t.wake)
	}
}
