package state

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// delegation lets a client open, cache and lock a file without contacting the server. The volume enforces it
// as part of the file's vfs.Claim. A conflict starts a recall, which ends with DELEGRETURN or with
// revocation.
type delegation struct {
	stateID
	kind   nfs4.DelegationType
	handle []byte // the filehandle for CB_RECALL

	// Client.mu guards these.
	revoking bool
	revoked  bool // the stateid stays until the client frees it, or for revokedLeases
}

// Delegate grants a read or write delegation of a file that the client has open. It returns fsapi.WouldBlock
// if other clients use the file. It returns nfs4.ErrNoSpc if the client is not eligible: for example, if it
// has too many delegations or no backchannel, or already had the file open or delegated.
func (c *Client) Delegate(call *fsal.Call, t *fsal.Target, kind nfs4.DelegationType, reclaim bool) (nfs4.Delegation, error) {
	f := c.lockFile(t.Inode())
	defer f.unlock()
	if d := f.delegation; d != nil && reclaim { // already reclaimed through another open-owner
		return nfs4.Delegation{Type: d.kind, State: d.id}, nil
	}
	c.mu.Lock()
	// Delegate only on the first open. While Linux has a file open for writing, it attributes every change to
	// itself, and keeps its cache until the next lock or the last close. Under a delegation a lock no longer
	// invalidates the cache, so it would read stale data.
	first := len(f.opens) == 1 && f.opens[0].id.Seq == 1
	eligible := first && c.delegations < maxDelegations && len(c.revoked) == 0 && c.callbackSessionLocked() != nil
	may := reclaim || eligible
	f.contended = false
	c.mu.Unlock()
	if !may || f.delegation != nil || c.checkStateLimit() != nil {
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
	if f.contended { // a conflict was reported after setClaim, before there was a delegation to recall
		c.recallLocked(d)
	}
	return nfs4.Delegation{Type: kind, State: id}, nil
}

// CheckDelegation returns an error unless id is the client's delegation stateid for n.
func (c *Client) CheckDelegation(n fsal.Inode, id nfs4.StateID) error {
	_, err := find[*delegation](c, id, n)
	return err
}

// ReturnDelegation implements DELEGRETURN.
func (c *Client) ReturnDelegation(ctx context.Context, n fsal.Inode, id nfs4.StateID) error {
	f := c.lockFile(n)
	defer f.unlock()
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

// recallLocked starts sending CB_RECALL, unless d is already being recalled. REQUIRES c.mu.
func (c *Client) recallLocked(d *delegation) {
	if _, asked := c.recalls[d]; asked {
		return
	}
	c.recalls[d] = c.t.o.Clock.Now()
	m := nfs4.Callback{Op: nfs4.CBRecall, State: d.id, Handle: d.handle}
	c.goLocked(func() {
		// Retry after every failure: the client rejects a recall that overtakes the OPEN reply with the
		// delegation.
		for pause := firstPoll; c.recalling(d) && !c.sendCallback(m); pause = min(2*pause, time.Second) {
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

// forgetLocked frees the stateid of a revoked delegation. REQUIRES Client.mu.
func (d *delegation) forgetLocked() {
	c := d.file.client
	delete(c.states, serialOf(d.id))
	delete(c.revoked, d)
	c.delegations--
}

// revoke takes a recalled delegation from a client that keeps renewing its lease but does not return it.
func (c *Client) revoke(d *delegation) {
	f := c.lockFile(d.file.inode)
	defer f.unlock()
	if f.delegation != d {
		return
	}
	c.mu.Lock()
	d.revoked, f.delegation = true, nil // invalidate the stateid before other clients can get the file
	c.revoked[d] = c.t.o.Clock.Now()
	delete(c.recalls, d)
	c.mu.Unlock()
	c.t.o.Log.Warn("nfs: revoked a delegation that the client did not return in time",
		"client", c.name, "volume", f.inode.Volume, "inode", f.inode.Ino)
	if err := f.setClaim(c.ctx, vfs.Claim{Deny: f.claim.Deny}, false); err != nil {
		c.t.remove(c, forbidReclaim)
	}
}
