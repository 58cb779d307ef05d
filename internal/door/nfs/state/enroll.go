package state

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// enrollment tracks a client's recovery record in one volume. The record must exist whenever the client has a
// lock, share reservation or delegation there, so each lock-owner and claim holds a reference. After one
// lease period without references, the record is withdrawn.
type enrollment struct {
	change sync.Mutex
	record vfs.NFSClient // nil if not enrolled; guarded by change, and constant while a reference is held

	// Client.mu guards these.
	enrolled  bool
	refs      int       // lock-owners and claims that need the record
	idleSince time.Time // when refs dropped to 0
}

func (c *Client) enrollmentFor(volume fsapi.VolumeID) vfs.Enrollment {
	return vfs.Enrollment{
		Client: c.key, Host: c.t.o.Host, BootVerifier: c.verifier, FormerHosts: c.formerHosts, Name: c.name,
		Grace: c.t.o.Grace, Recovering: !c.hasReclaimed(),
		OnConflict:  func(ino fsapi.Ino) { c.onConflict(fsal.Inode{Volume: volume, Ino: ino}) },
		Evict:       func() { <-c.t.remove(c, allowReclaim) },
		CancelCalls: func() { c.t.remove(c, allowReclaim) },
	}
}

// refEnrollment enrolls the client in a volume if necessary, and keeps it enrolled until unrefEnrollment.
func (c *Client) refEnrollment(ctx context.Context, volume fsapi.VolumeID) (*enrollment, error) {
	c.mu.Lock()
	e := c.volumes[volume]
	if e == nil {
		e = &enrollment{}
		c.volumes[volume] = e
	}
	e.refs++
	c.mu.Unlock()
	if err := c.enroll(ctx, volume, e); err != nil {
		c.unrefEnrollment(e)
		return nil, err
	}
	return e, nil
}

func (c *Client) enroll(ctx context.Context, volume fsapi.VolumeID, e *enrollment) error {
	e.change.Lock()
	defer e.change.Unlock()
	if e.record != nil {
		return nil
	}
	fs, err := c.t.o.Volumes.Numbered(volume)
	if err != nil {
		return fsal.Stale(err)
	}
	info := c.enrollmentFor(volume)
	if !info.Recovering {
		info.FormerHosts = nil // the client may have mounted from those nodes again, and must not be evicted there
	}
	if e.record, err = vfs.Enroll(ctx, fs, info); err != nil {
		e.record = nil
		return err
	}
	c.mu.Lock()
	e.enrolled = true
	c.mu.Unlock()
	if !info.Recovering && e.record.Reclaiming() {
		return vfs.ReclaimComplete(ctx, fs, info)
	}
	return nil
}

func (c *Client) unrefEnrollment(e *enrollment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.refs--
	if e.refs == 0 {
		e.idleSince = c.t.o.Clock.Now()
	}
}

func (c *Client) hasLocks() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hasLocksLocked()
}

// hasLocksLocked reports whether the client has lock-owners, share reservations or delegations. REQUIRES
// c.mu.
func (c *Client) hasLocksLocked() bool {
	for _, e := range c.volumes {
		if e.refs > 0 {
			return true
		}
	}
	return false
}

// withdrawIfUnused deletes a recovery record without references, so that it causes no grace period after a
// restart.
func (c *Client) withdrawIfUnused(e *enrollment) {
	e.change.Lock()
	defer e.change.Unlock()
	c.mu.Lock()
	unused := e.enrolled && e.refs == 0
	if unused {
		e.enrolled = false
	}
	c.mu.Unlock()
	if !unused {
		return
	}
	if err := e.record.Withdraw(c.t.ctx); err != nil { // the record may be gone anyway, so it cannot be reused
		e.record.Abandon()
	}
	e.record = nil
}

func (c *Client) hasReclaimed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reclaimed
}

// MayAcquire returns NFS4ERR_GRACE for new state before RECLAIM_COMPLETE, and NFS4ERR_NO_GRACE for a reclaim
// after it.
func (c *Client) MayAcquire(reclaim bool) error {
	switch done := c.hasReclaimed(); {
	case reclaim && done:
		return nfs4.ErrNoGrace
	case !reclaim && !done:
		return nfs4.ErrGrace
	}
	return nil
}

// ReclaimComplete implements RECLAIM_COMPLETE. It ends the client's grace period in the metadata groups of
// the default volume and of the volumes used so far. RecordUse does so for other volumes on first access.
func (c *Client) ReclaimComplete(ctx context.Context) error {
	if c.hasReclaimed() {
		return nfs4.ErrCompleteAlready
	}
	first, err := c.t.o.Volumes.Number("")
	if err != nil {
		return err
	}
	volumes := map[fsapi.VolumeID]bool{first: true}
	c.mu.Lock()
	for u := range c.used {
		volumes[u.volume] = true
	}
	c.mu.Unlock()
	for volume := range volumes {
		if err := c.completeIn(ctx, volume); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reclaimed = true
	return nil
}

func (c *Client) completeIn(ctx context.Context, volume fsapi.VolumeID) error {
	fs, err := c.t.o.Volumes.Numbered(volume)
	if err != nil {
		return nil // the volume was deleted, along with its locks
	}
	return vfs.ReclaimComplete(ctx, fs, c.enrollmentFor(volume))
}

// RecordUse records that the client has accessed a volume through the export at path. If the client has just
// finished recovering without touching that volume, RecordUse ends its grace period there.
func (c *Client) RecordUse(ctx context.Context, path string, volume fsapi.VolumeID) {
	c.mu.Lock()
	first := !c.used[exportUse{path, volume}]
	if first {
		c.used[exportUse{path, volume}] = true
	}
	late := first && c.reclaimed && c.returned && c.t.o.Clock.Now().Sub(c.since) < c.t.o.Grace
	c.mu.Unlock()
	if late {
		_ = c.completeIn(ctx, volume) // on failure, the grace period times out
	}
}
