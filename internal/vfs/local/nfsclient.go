package local

import (
	"context"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// clientHandle implements vfs.NFSClient: a door's handle on one NFSv4 client in this volume. It acquires claims (share
// reservations and delegations) only while it is the live handle of its entry.
type clientHandle struct {
	table      *NFSClients
	entry      *clientEntry
	owner      claimOwner
	onConflict atomic.Pointer[func(fsapi.Ino)] // callers may hold any lock

	// Guarded by table.mu.
	evict   func()
	resumed bool            // its session has reconnected, and reclaims without a grace period
	evicted <-chan struct{} // see evictLocked; nil: it was not called
}

// attachLocked creates the live handle of an entry. REQUIRES nc.mu.
func (nc *NFSClients) attachLocked(en *clientEntry, e *vfs.Enrollment, resumed bool) *clientHandle {
	h := &clientHandle{table: nc, entry: en, evict: e.Evict, resumed: resumed}
	h.onConflict.Store(new(e.OnConflict))
	h.owner.client, h.owner.recallTimeout, h.owner.onConflict, h.owner.evict = en.Client, en.Grace, h.notifyConflict, h.onRecallTimeout
	h.owner.session = e.Session
	en.live = h
	return h
}

// Reclaiming implements vfs.NFSClient.
func (h *clientHandle) Reclaiming() bool {
	h.table.mu.Lock()
	defer h.table.mu.Unlock()
	return h.entry.live == h && h.entry.mayReclaimLocked()
}

// checkUpgradeLocked returns an error unless the client may acquire or upgrade a claim now. REQUIRES table.mu, until
// the claim is granted.
func (h *clientHandle) checkUpgradeLocked(ino fsapi.Ino, reclaim bool) error {
	fs := h.table.fs
	switch {
	case h.entry.live != h:
		return errEvicted()
	case reclaim && !h.resumed && !h.entry.mayReclaimLocked():
		return vfs.ErrNoGrace
	case reclaim:
		return nil
	case fs.Migrating():
		return errMigrating()
	case fs.locks.isReserved(ino):
		return vfs.ErrGrace
	}
	return nil
}

// Withdraw implements vfs.NFSClient.
func (h *clientHandle) Withdraw(context.Context) error {
	if err := h.deleteRecord(); err != nil {
		return err
	}
	h.dropClaims()
	return nil
}

// deleteRecord deletes the client's record if h is still its live handle.
func (h *clientHandle) deleteRecord() error {
	defer h.table.clientMu.Lock(clientKey(h.entry.Client))()
	h.table.mu.Lock()
	live := h.entry.live == h
	h.table.mu.Unlock()
	if !live {
		return nil
	}
	return h.table.deleteRecords(h.entry)
}

// Abandon implements vfs.NFSClient.
func (h *clientHandle) Abandon() {
	h.table.mu.Lock()
	if h.entry.live == h {
		h.table.abandonLocked(h.entry)
	}
	h.table.mu.Unlock()
	h.dropClaims()
}

func (h *clientHandle) dropClaims() { h.table.fs.claims.releaseOwner(&h.owner) }

// notifyConflict calls Enrollment.OnConflict.
func (h *clientHandle) notifyConflict(ino fsapi.Ino) {
	if onConflict := *h.onConflict.Load(); onConflict != nil {
		onConflict(ino)
	}
}

// evictLocked calls Enrollment.Evict once, in the background, then releases the claims and closes the returned channel.
// REQUIRES table.mu, and that h is no longer live.
func (h *clientHandle) evictLocked() <-chan struct{} {
	if h.evicted != nil {
		return h.evicted
	}
	done, evict := make(chan struct{}), h.evict
	h.evicted = done
	go func() {
		defer close(done)
		if evict != nil {
			evict()
		}
		h.dropClaims()
	}()
	return done
}

// revoke takes away the client's locks, claims and right to reclaim. If its record cannot be deleted, it gets a grace
// period instead. The channel is closed when its door has released the locks.
func (h *clientHandle) revoke() (<-chan struct{}, error) {
	err := h.deleteRecord()
	h.Abandon()
	h.table.mu.Lock()
	defer h.table.mu.Unlock()
	return h.evictLocked(), err
}

// onRecallTimeout revokes the state of a client that has ignored a recall.
func (h *clientHandle) onRecallTimeout() {
	if _, err := h.revoke(); err != nil {
		h.table.fs.o.Log.Warn("cannot store that an NFSv4 client has lost its delegations", "volume", h.table.fs.vol, "err", err)
	}
}
