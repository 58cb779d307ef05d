package state

import (
	"time"

	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// A client does not wait at the server for a lock: it asks again and again, at growing intervals. CB_NOTIFY_LOCK tells it
// when to ask. The door finds that out by asking the volume, as a lock that it took for a client that has given up would
// exclude others for nothing.
const (
	firstPoll   = 4 * time.Millisecond
	slowestPoll = 200 * time.Millisecond
	waitTime    = time.Minute // a client that still waits has asked again by then
	maxNotified = 128         // bytes of an owner's name
)

// waiter is an owner that waits for a lock of a file.
type waiter struct {
	inode fsal.Inode
	owner ownerKey
}

// wait is what a waiter asked for last.
type wait struct {
	span  vfs.Span
	until time.Time
}

// await has the client called when a range may be free.
func (c *Client) await(w waiter, io *fsal.File, span vfs.Span, notice nfs4.Callback) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, waits := c.waiters[w]
	if c.ended || notice.Owner.Name == "" || !waits && len(c.waiters) >= maxWaiters || c.callableLocked() == nil {
		return
	}
	c.waiters[w] = wait{span, c.t.o.Clock.Now().Add(waitTime)}
	if waits {
		return
	}
	io.Hold()
	c.goLocked(func() {
		free := c.poll(w, io)
		c.mu.Lock()
		delete(c.waiters, w)
		c.mu.Unlock()
		io.Put()
		if free {
			c.call(notice)
		}
	})
}

// poll returns when the range that a waiter wants is free; false if it gives up.
func (c *Client) poll(w waiter, io *fsal.File) bool {
	for pause := firstPoll; ; pause = min(2*pause, slowestPoll) {
		unlocked := c.t.unlocked.Next()
		c.mu.Lock()
		now, f := c.waiters[w], c.files[w.inode]
		c.mu.Unlock()
		if f == nil || c.t.o.Clock.Now().After(now.until) {
			return false
		}
		if by, err := io.GetLock(c.ctx, now.span.Lock(w.owner.lockOwner())); err != nil || by.Type == vfs.LockNone {
			return true
		}
		select {
		case <-unlocked:
		case <-c.t.o.Clock.After(pause):
		case <-c.ctx.Done():
			return false
		}
	}
}
