package state

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// delegation lets a client open, cache and lock a file by itself.
type delegation struct {
	stateID
	kind   nfs4.DelegationType
	handle []byte // by which the client knows the file

	// Client.mu guards these.
	revoking bool
	revoked  bool // the stateid stays until the client frees it, or for revokedLeases
}

// Delegate gives the client a delegation of a file that it has open, unless it has one. kind is DelegateRead or DelegateWrite.
// fsapi.WouldBlock: others use the file. nfs4.ErrNoSpc: the client has too many, cannot be called, or had the file open before.
func (c *Client) Delegate(call *fsal.Call, t *fsal.Target, kind nfs4.DelegationType, reclaim bool) (nfs4.Delegation, error) {
	f := c.enter(t.Inode())
	defer f.leave()
	if d := f.delegation; d != nil && reclaim { // by another of its open-owners
		return nfs4.Delegation{Type: d.kind, State: d.id}, nil
	}
	c.mu.Lock()
	// While Linux has a file open for writing, it takes any change for its own, and keeps its cache until the next lock or the
	// last close. Under a delegation a lock drops nothing, so it would read old data there.
	first := len(f.opens) == 1 && f.opens[0].id.Seq == 1
	eligible := first && c.delegations < maxDelegations && len(c.revoked) == 0 && c.callableLocked() != nil
	may := reclaim || eligible
	f.wanted = false
	c.mu.Unlock()
	if !may || f.delegation != nil || c.room() != nil {
		return nfs4.Delegation{}, nfs4.ErrNoSpc
	}
	claim := vfs.Claim{Deny: f.claim.Deny, Delegation: vfs.LockRead}
	if kind == nfs4.DelegateWrite {
		claim.Delegation = vfs.LockWrite
	}
	if err := f.setClaim(call, claim, reclaim); err != nil {
		return nfs4.Delegation{}, err
	}
	d := &delegation{kind: kind, handle: call.Filehandle(t)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addLocked(f, d)
	f.delegation = d
	c.delegations++
	id := d.advance()
	if f.wanted {
		c.recallLocked(d)
	}
	return nfs4.Delegation{Type: kind, State: id}, nil
}

// CheckDelegation refuses a stateid that is not of the client's delegation of a file.
func (c *Client) CheckDelegation(n fsal.Inode, id nfs4.StateID) error {
	_, err := find[*delegation](c, id, n)
	return err
}

// ReturnDelegation ends a delegation.
func (c *Client) ReturnDelegation(ctx context.Context, n fsal.Inode, id nfs4.StateID) error {
	f := c.enter(n)
	defer f.leave()
	d, err := find[*delegation](c, id, n)
	if err == nil {
		err = f.setClaim(ctx, vfs.Claim{Deny: f.claim.Deny}, false)
	}
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	f.delegation = nil
	c.delegations--
	delete(c.states, serialOf(id))
	delete(c.recalls, d)
	return nil
}

// recallLocked asks for a delegation back, unless that was done. REQUIRES c.mu.
func (c *Client) recallLocked(d *delegation) {
	if _, asked := c.recalls[d]; asked {
		return
	}
	c.recalls[d] = c.t.o.Clock.Now()
	m := nfs4.Callback{Op: nfs4.CBRecall, State: d.id, Handle: d.handle}
	c.goLocked(func() {
		// The client refuses a recall that has overtaken the reply with the delegation, so every failure is tried again.
		for pause := firstPoll; c.recalling(d) && !c.call(m); pause = min(2*pause, time.Second) {
			if clock.Sleep(c.ctx, c.t.o.Clock, pause) != nil {
				return
			}
		}
	})
}

func (c *Client) recalling(d *delegation) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, asked := c.recalls[d]
	return asked
}

// forgetLocked ends the stateid of a revoked delegation. REQUIRES Client.mu.
func (d *delegation) forgetLocked() {
	c := d.file.client
	delete(c.states, serialOf(d.id))
	delete(c.revoked, d)
	c.delegations--
}

// revoke takes a delegation from a client that renews its lease, but does not return it.
func (c *Client) revoke(d *delegation) {
	f := c.enter(d.file.inode)
	defer f.leave()
	if f.delegation != d {
		return
	}
	c.mu.Lock()
	d.revoked, f.delegation = true, nil // first: nothing may rest on it once others have the file
	c.revoked[d] = c.t.o.Clock.Now()
	delete(c.recalls, d)
	c.mu.Unlock()
	c.t.o.Log.Warn("nfs: a client did not return a delegation in time, and has lost it",
		"client", c.name, "volume", f.inode.Volume, "inode", f.inode.Ino)
	if err := f.setClaim(c.ctx, vfs.Claim{Deny: f.claim.Deny}, false); err != nil {
		c.t.end(c, withdraw)
	}
}
