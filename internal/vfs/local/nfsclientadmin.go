package local

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// HeldClaim describes an NFSv4 client's share reservation and delegation on a file, for the admin API.
type HeldClaim struct {
	vfs.Claim
	Ino        fsapi.Ino
	Host       vfs.HostID
	ClientName string // Enrollment.Name
	// Recall asks the client to return its delegation, and does not wait. The volume then delegates nothing for 30 seconds:
	// a busy client would always have another one.
	Recall func()
}

// forEach calls fn for every record, under hs.mu.
func (hs *NFSClients) forEach(fn func(*clientEntry)) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	for _, list := range hs.clients {
		for _, en := range list {
			fn(en)
		}
	}
}

// Claims lists all share reservations and delegations.
func (hs *NFSClients) Claims() (list []HeldClaim) {
	handles := map[*claimOwner]*clientHandle{}
	hs.forEach(func(en *clientEntry) {
		if en.live != nil {
			handles[&en.live.owner] = en.live
		}
	})
	for _, c := range hs.fs.claims.list() {
		if h := handles[c.owner]; h != nil {
			list = append(list, HeldClaim{Claim: c.Claim, Ino: c.ino, Host: h.entry.Host, ClientName: h.entry.Name, Recall: func() {
				hs.fs.claims.lastDrain.Store(new(hs.fs.now()))
				h.notifyConflict(c.ino)
			}})
		}
	}
	return list
}

// LockOwnerName returns the name of the NFSv4 client behind an owner of byte-range locks, or "" for other owners.
func (hs *NFSClients) LockOwnerName(ino fsapi.Ino, o vfs.LockOwner) string {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if il := hs.fs.locks.inodes[ino]; il != nil {
		if list := hs.clients[il.clients[o]]; len(list) > 0 {
			return list[len(list)-1].Name
		}
	}
	return ""
}

// NamesInGrace returns the names of the clients whose grace periods block new locks.
func (hs *NFSClients) NamesInGrace() (names []string) {
	hs.forEach(func(en *clientEntry) {
		if en.grace != nil && en.grace.reservation != nil {
			names = append(names, en.Name)
		}
	})
	return names
}

// RevokeByName revokes the locks, claims and grace periods of all clients with that name. It returns how many locks and claims
// they had, and whether there was such a client.
func (hs *NFSClients) RevokeByName(ctx context.Context, name string) (freed int, known bool, err error) {
	var list []*clientEntry
	hs.forEach(func(en *clientEntry) {
		if en.Name == name {
			list = append(list, en)
		}
	})
	if len(list) == 0 {
		return 0, false, nil
	}
	for _, c := range hs.Claims() {
		if c.ClientName == name {
			freed++
		}
	}
	for ino, locks := range hs.fs.Locks().Held() {
		freed += len(slices.DeleteFunc(locks, func(l vfs.Lock) bool { return l.Flock || hs.LockOwnerName(ino, l.Owner) != name }))
	}
	for _, en := range list {
		err = errors.Join(err, hs.revokeEntry(ctx, en))
	}
	return freed, true, err
}

// revokeEntry deletes a client's record, and waits until its door has released its locks.
func (hs *NFSClients) revokeEntry(ctx context.Context, en *clientEntry) error {
	unlock := hs.clientMu.Lock(clientKey(en.Client))
	hs.mu.Lock()
	h, current := en.live, slices.Contains(hs.clients[en.Client], en)
	hs.mu.Unlock()
	var err error
	if current && h == nil {
		err = hs.deleteRecords(en)
	}
	unlock()
	if h == nil {
		return err
	}
	done, err := h.revoke()
	return errors.Join(err, awaitEviction(ctx, done))
}

// EvictAll notifies the doors of all clients that the volume is gone. It does not wait for them.
func (hs *NFSClients) EvictAll() {
	hs.forEach(func(en *clientEntry) {
		if h := en.live; h != nil {
			hs.abandonLocked(en)
			en.evicted = h.evictLocked()
		}
	})
}
