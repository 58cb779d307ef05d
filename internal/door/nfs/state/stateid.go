package state

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// serial tells the stateids of a client apart. A stateid has it after the client's ID.
type serial uint32

// state is what a stateid stands for: an *open, a *lockOwner or a *delegation.
type state interface{ header() *stateID }

// stateID is what all states have. Like all of a file's state, it is changed with file.change and Client.mu held, and read
// with either.
type stateID struct {
	id   nfs4.StateID
	file *file
}

func (s *stateID) header() *stateID { return s }

// advance counts a change of the state. 0 stands for the newest, and is left out.
func (s *stateID) advance() nfs4.StateID {
	s.id.Seq = max(s.id.Seq+1, 1)
	return s.id
}

// ownerKey stands for the name of an owner, which may be long.
type ownerKey [16]byte

// keyOf differs between the instances of a client, so that one that ends releases no lock of the next.
func (c *Client) keyOf(o nfs4.Owner) ownerKey {
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, uint64(c.id)), o.Name...))
	return ownerKey(sum[:])
}

// file is the state that a client has of one file.
type file struct {
	client *Client
	inode  fsal.Inode
	change sync.Mutex
	users  int  // who hold change or wait for it; guarded by Client.mu
	wanted bool // by somebody else, since a delegation was last asked for; guarded by Client.mu

	opens      []*open
	locks      []*lockOwner
	delegation *delegation

	claim vfs.Claim   // that the volume has; guarded by change
	in    *enrollment // guarded by the claim, unless that is zero; guarded by change
}

// enter lets the caller change the client's state of a file, until leave.
func (c *Client) enter(n fsal.Inode) *file {
	c.mu.Lock()
	f := c.files[n]
	if f == nil {
		f = &file{client: c, inode: n}
		c.files[n] = f
	}
	f.users++
	c.mu.Unlock()
	f.change.Lock()
	return f
}

func (f *file) leave() {
	c := f.client
	defer f.change.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	f.users--
	if f.users == 0 && len(f.opens) == 0 && f.delegation == nil && f.in == nil {
		delete(c.files, f.inode)
	}
}

// has reports whether the client has state of a file.
func (c *Client) has(n fsal.Inode) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.files[n] != nil
}

// Holds reports whether the client has a file open, or has a delegation of it.
func (c *Client) Holds(n fsal.Inode) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.files[n]
	return f != nil && (len(f.opens) > 0 || f.delegation != nil)
}

// room refuses a new stateid beyond the limit. Calls under way may pass it by one each.
func (c *Client) room() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.states) >= maxStateIDs {
		return nfs4.ErrNoSpc
	}
	return nil
}

// addLocked gives a state its stateid, which has yet to advance. REQUIRES c.mu.
func (c *Client) addLocked(f *file, s state) {
	for c.last++; c.states[c.last] != nil; {
		c.last++
	}
	h := s.header()
	binary.BigEndian.PutUint64(h.id.Other[:], uint64(c.id))
	binary.BigEndian.PutUint32(h.id.Other[8:], uint32(c.last))
	h.file, c.states[c.last] = f, s
}

func serialOf(id nfs4.StateID) serial { return serial(binary.BigEndian.Uint32(id.Other[8:])) }

// findLocked checks a stateid (RFC 8881, 8.2.4). A revoked delegation comes with its error. REQUIRES c.mu.
func (c *Client) findLocked(id nfs4.StateID) (state, error) {
	s := c.states[serialOf(id)]
	if s == nil || s.header().id.Other != id.Other {
		return nil, nfs4.ErrBadStateID
	}
	if d, ok := s.(*delegation); ok && d.revoked {
		return s, nfs4.ErrDelegRevoked
	}
	switch ahead := int32(id.Seq - s.header().id.Seq); {
	case id.Seq == 0 || ahead == 0:
		return s, nil
	case ahead < 0:
		return nil, nfs4.ErrOldStateID
	}
	return nil, nfs4.ErrBadStateID
}

// find is the state of a stateid, which must be of a type and of a file.
func find[T state](c *Client, id nfs4.StateID, n fsal.Inode) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, err := c.findLocked(id)
	found, ok := s.(T)
	if err == nil && (!ok || s.header().file.inode != n) {
		err = nfs4.ErrBadStateID
	}
	return found, err
}

// Test is the answer of TEST_STATEID for one stateid.
func (c *Client) Test(id nfs4.StateID) nfs4.Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.findLocked(id)
	status, _ := errors.AsType[nfs4.Status](err)
	return status
}

// Free ends a revoked delegation, or a lock owner that has no locks.
func (c *Client) Free(ctx context.Context, id nfs4.StateID) error {
	c.mu.Lock()
	s, err := c.findLocked(id)
	if d, ok := s.(*delegation); ok && d.revoked {
		d.forgetLocked()
		s, err = nil, nil
	}
	c.mu.Unlock()
	if s == nil {
		return err
	}
	f := c.enter(s.header().file.inode)
	defer f.leave()
	l, _ := s.(*lockOwner)
	if l == nil || len(l.held) > 0 {
		return nfs4.ErrLocksHeld
	}
	if !slices.Contains(f.locks, l) { // another call was faster
		return nfs4.ErrBadStateID
	}
	return l.drop(ctx)
}

// setClaim tells the volume what the client holds of a file. REQUIRES f.change.
func (f *file) setClaim(ctx context.Context, claim vfs.Claim, reclaim bool) (err error) {
	c := f.client
	if claim == f.claim {
		return nil
	}
	if f.in == nil {
		if f.in, err = c.guard(ctx, f.inode.Volume); err != nil {
			return err
		}
	}
	if reclaim && !f.in.holder.Reclaiming() {
		err = nfs4.ErrNoGrace
	} else if err = f.in.holder.Claim(ctx, f.inode.Ino, claim, reclaim); err == nil {
		f.claim = claim
	}
	if f.claim == (vfs.Claim{}) {
		c.unguard(f.in)
		f.in = nil
	}
	return err
}
