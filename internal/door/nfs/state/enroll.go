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

// enrollment is a client in one volume.
type enrollment struct {
	change sync.Mutex
	holder vfs.NFSClient // nil: it is not enrolled; guarded by change, and unchanged while there are guards

	// Client.mu guards these.
	enrolled bool
	guards   int       // lock owners and claims that rest on it
	idle     time.Time // since when there is none
}

func (c *Client) describe(volume fsapi.VolumeID) vfs.Enrollment {
	return vfs.Enrollment{
		Client: c.key, Host: c.t.o.Host, BootVerifier: c.boot, FormerHosts: c.former, Name: c.name,
		Grace: c.t.o.Grace, Recovering: !c.hasReclaimed(),
		OnConflict:  func(ino fsapi.Ino) { c.want(fsal.Inode{Volume: volume, Ino: ino}) },
		Evict:       func() { <-c.t.end(c, abandon) },
		CancelCalls: func() { c.t.end(c, abandon) },
	}
}

// guard keeps the client enrolled in a volume until unguard.
func (c *Client) guard(ctx context.Context, volume fsapi.VolumeID) (*enrollment, error) {
	c.mu.Lock()
	e := c.volumes[volume]
	if e == nil {
		e = &enrollment{}
		c.volumes[volume] = e
	}
	e.guards++
	c.mu.Unlock()
	if err := c.enroll(ctx, volume, e); err != nil {
		c.unguard(e)
		return nil, err
	}
	return e, nil
}

func (c *Client) enroll(ctx context.Context, volume fsapi.VolumeID, e *enrollment) error {
	e.change.Lock()
	defer e.change.Unlock()
	if e.holder != nil {
		return nil
	}
	fs, err := c.t.o.Volumes.Numbered(volume)
	if err != nil {
		return fsal.Stale(err)
	}
	who := c.describe(volume)
	if !who.Recovering {
		who.FormerHosts = nil // it may have mounted there again
	}
	if e.holder, err = vfs.Enroll(ctx, fs, who); err != nil {
		e.holder = nil
		return err
	}
	c.mu.Lock()
	e.enrolled = true
	c.mu.Unlock()
	if !who.Recovering && e.holder.Reclaiming() {
		return vfs.ReclaimComplete(ctx, fs, who)
	}
	return nil
}

func (c *Client) unguard(e *enrollment) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e.guards--
	if e.guards == 0 {
		e.idle = c.t.o.Clock.Now()
	}
}

func (c *Client) guarded() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.guardedLocked()
}

// guardedLocked reports whether the client has locks or claims. REQUIRES c.mu.
func (c *Client) guardedLocked() bool {
	for _, e := range c.volumes {
		if e.guards > 0 {
			return true
		}
	}
	return false
}

// retire deletes a record on which nothing rests, so that a restart needs no grace period for it.
func (c *Client) retire(e *enrollment) {
	e.change.Lock()
	defer e.change.Unlock()
	c.mu.Lock()
	unused := e.enrolled && e.guards == 0
	if unused {
		e.enrolled = false
	}
	c.mu.Unlock()
	if !unused {
		return
	}
	if err := e.holder.Withdraw(c.t.ctx); err != nil { // the record may be gone: nothing must rest on it again
		e.holder.Abandon()
	}
	e.holder = nil
}

func (c *Client) hasReclaimed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reclaimed
}

// MayAcquire refuses new state before RECLAIM_COMPLETE, and a reclaim after it.
func (c *Client) MayAcquire(reclaim bool) error {
	switch done := c.hasReclaimed(); {
	case reclaim && done:
		return nfs4.ErrNoGrace
	case !reclaim && !done:
		return nfs4.ErrGrace
	}
	return nil
}

// ReclaimComplete ends the client's grace periods in the metadata group of the default volume, and in those of the volumes
// that it has used. Use does it for the others.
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
		return nil // it was deleted, with its locks
	}
	return vfs.ReclaimComplete(ctx, fs, c.describe(volume))
}

// Use notes that the client uses a volume through an export.
func (c *Client) Use(ctx context.Context, path string, volume fsapi.VolumeID) {
	c.mu.Lock()
	first := !c.used[use{path, volume}]
	if first {
		c.used[use{path, volume}] = true
	}
	late := first && c.reclaimed && c.returned && c.t.o.Clock.Now().Sub(c.since) < c.t.o.Grace
	c.mu.Unlock()
	if late {
		_ = c.completeIn(ctx, volume) // otherwise the grace period ends by itself
	}
}
