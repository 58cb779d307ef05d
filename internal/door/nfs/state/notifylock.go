package state

import (
	"time"

	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// NFSv4 clients poll for a blocked lock at growing intervals, and CB_NOTIFY_LOCK tells them to retry at once.
// To send it, the server polls the volume until the range is free. It does not queue for the lock itself: if
// the client had given up, that lock would block others needlessly.
const (
	firstPoll         = 4 * time.Millisecond
	slowestPoll       = 200 * time.Millisecond
	waitTime          = time.Minute // a client that is still waiting retries within this time
	maxNotifyOwnerLen = 128         // in bytes; longer lock-owners get no callback
)

// waiter identifies a lock-owner that is waiting for a lock on an inode.
type waiter struct {
	inode fsal.Inode
	owner ownerKey
}

// blockedLock is a waiter's most recent request.
type blockedLock struct {
	span  vfs.Span
	until time.Time
}

// notifyWhenFree sends notice to the client when span may have become free. It is best effort.
func (c *Client) notifyWhenFree(w waiter, io *fsal.File, span vfs.Span, notice nfs4.Callback) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, waits := c.waiters[w]
	if c.removed || notice.Owner.Name == "" || !waits && len(c.waiters) >= maxWaiters || c.callbackSessionLocked() == nil {
		return
	}
	c.waiters[w] = blockedLock{span, c.t.o.Clock.Now().Add(waitTime)}
	if waits {
		return
	}
	io.Ref()
	c.goLocked(func() {
		free := c.poll(w, io)
		c.mu.Lock()
		delete(c.waiters, w)
		c.mu.Unlock()
		io.Unref()
		if free {
			c.sendCallback(notice)
		}
	})
}

// poll returns true once the waiter's range is free or cannot be tested. It returns false if the wait times
// out, the file is closed or the client is removed.
func (c *Client) poll(w waiter, io *fsal.File) bool {
	for pause := firstPoll; ; pause = min(2*pause, slowestPoll) {
		unlocked := c.t.unlocked.Next()
		c.mu.Lock()
		blocked, f := c.waiters[w], c.files[w.inode]
		c.mu.Unlock()
		if f == nil || c.t.o.Clock.Now().After(blocked.until) {
			return false
		}
		if by, err := io.GetLock(c.ctx, blocked.span.Lock(w.owner.lockOwner())); err != nil || by.Type == vfs.LockNone {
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
