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

// serial numbers a client's stateids. The "other" field of a stateid is the client ID followed by the serial.
type serial uint32

// state is the object behind a stateid: an *open, a *lockOwner or a *delegation.
type state interface{ header() *stateID }

// stateID is embedded in every state. As with all of a file's state, writing it needs both file.change and
// Client.mu, and reading it needs either.
type stateID struct {
	id   nfs4.StateID
	file *file
}

func (s *stateID) header() *stateID { return s }

// advance increments the seqid and returns the new stateid. It skips 0, which clients send to mean "most
// recent".
func (s *stateID) advance() nfs4.StateID {
	s.id.Seq = max(s.id.Seq+1, 1)
	return s.id
}

// ownerKey is a fixed-size hash of an open-owner or lock-owner.
type ownerKey [16]byte

// keyOf hashes o with the client ID, so that removing one incarnation of a client releases no lock of the
// next.
func (c *Client) keyOf(o nfs4.Owner) ownerKey {
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(nil, uint64(c.id)), o.Name...))
	return ownerKey(sum[:])
}

// file is one client's state for one inode.
type file struct {
	client    *Client
	inode     fsal.Inode
	change    sync.Mutex // serializes changes to this state
	users     int        // goroutines that hold or wait for change; guarded by Client.mu
	contended bool       // a conflict was reported since Delegate last started; guarded by Client.mu

	opens      []*open
	locks      []*lockOwner
	delegation *delegation

	claim      vfs.Claim   // the claim as the volume has it; guarded by change
	enrollment *enrollment // referenced while claim is not zero; guarded by change
}

// lockFile returns the client's state for n with file.change held, creating it if necessary.
func (c *Client) lockFile(n fsal.Inode) *file {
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

// unlock releases file.change, and deletes the entry if it is empty and unused.
func (f *file) unlock() {
	c := f.client
	defer f.change.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	f.users--
	if f.users == 0 && len(f.opens) == 0 && f.delegation == nil && f.enrollment == nil {
		delete(c.files, f.inode)
	}
}

// hasState reports whether the client has any state for n.
func (c *Client) hasState(n fsal.Inode) bool {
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

// checkStateLimit fails if the client has maxStateIDs stateids. Concurrent calls may exceed the limit by one
// each.
func (c *Client) checkStateLimit() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.states) >= maxStateIDs {
		return nfs4.ErrNoSpc
	}
	return nil
}

// addLocked assigns s an unused stateid with seqid 0. The caller must advance it. REQUIRES c.mu.
func (c *Client) addLocked(f *file, s state) {
	for c.lastSerial++; c.states[c.lastSerial] != nil; {
		c.lastSerial++
	}
	h := s.header()
	binary.BigEndian.PutUint64(h.id.Other[:], uint64(c.id))
	binary.BigEndian.PutUint32(h.id.Other[8:], uint32(c.lastSerial))
	h.file, c.states[c.lastSerial] = f, s
}

func serialOf(id nfs4.StateID) serial { return serial(binary.BigEndian.Uint32(id.Other[8:])) }

// findLocked validates a stateid (RFC 8881, 8.2.4). For a revoked delegation it returns both the state and an
// error. REQUIRES c.mu.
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

// find validates a stateid, which must have type T and belong to inode n.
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

// Test implements TEST_STATEID for one stateid.
func (c *Client) Test(id nfs4.StateID) nfs4.Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.findLocked(id)
	status, _ := errors.AsType[nfs4.Status](err)
	return status
}

// Free implements FREE_STATEID, for a revoked delegation or a lock-owner without locks.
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
	f := c.lockFile(s.header().file.inode)
	defer f.unlock()
	l, _ := s.(*lockOwner)
	if l == nil || len(l.held) > 0 {
		return nfs4.ErrLocksHeld
	}
	if !slices.Contains(f.locks, l) { // freed by a concurrent call
		return nfs4.ErrBadStateID
	}
	return l.drop(ctx)
}

// setClaim replaces the client's share reservation and delegation of the file in the volume. It keeps the
// client enrolled while the claim is not zero. REQUIRES f.change.
func (f *file) setClaim(ctx context.Context, claim vfs.Claim, reclaim bool) (err error) {
	c := f.client
	if claim == f.claim {
		return nil
	}
	if f.enrollment == nil {
		if f.enrollment, err = c.refEnrollment(ctx, f.inode.Volume); err != nil {
			return err
		}
	}
	if reclaim && !f.enrollment.record.Reclaiming() {
		err = nfs4.ErrNoGrace
	} else if err = f.enrollment.record.Claim(ctx, f.inode.Ino, claim, reclaim); err == nil {
		f.claim = claim
	}
	if f.claim == (vfs.Claim{}) {
		c.unrefEnrollment(f.enrollment)
		f.enrollment = nil
	}
	return err
}
