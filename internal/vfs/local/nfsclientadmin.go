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

// forEach calls fn for every record, under nc.mu.
func (nc *NFSClients) forEach(fn func(*clientEntry)) {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	for _, list := range nc.clients {
		for _, en := range list {
			fn(en)
		}
	}
}

// Claims lists all share reservations and delegations.
func (nc *NFSClients) Claims() (list []HeldClaim) {
	handles := map[*claimOwner]*clientHandle{}
	nc.forEach(func(en *clientEntry) {
		if en.live != nil {
			handles[&en.live.owner] = en.live
		}
	})
	for _, c := range nc.fs.claims.list() {
		if h := handles[c.owner]; h != nil {
			list = append(list, HeldClaim{Claim: c.Claim, Ino: c.ino, Host: h.entry.Host, ClientName: h.entry.Name, Recall: func() {
				nc.fs.claims.lastDrain.Store(new(nc.fs.now()))
				h.notifyConflict(c.ino)
			}})
		}
	}
	return list
}

// LockOwnerName returns the name of the NFSv4 client behind an owner of byte-range locks, or "" for other owners.
func (nc *NFSClients) LockOwnerName(ino fsapi.Ino, o vfs.LockOwner) string {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	if il := nc.fs.locks.inodes[ino]; il != nil {
		if list := nc.clients[il.clients[o]]; len(list) > 0 {
			return list[len(list)-1].Name
		}
	}
	return ""
}

// NamesInGrace returns the names of the clients whose grace periods block new locks.
func (nc *NFSClients) NamesInGrace() (names []string) {
	nc.forEach(func(en *clientEntry) {
		if en.grace != nil && en.grace.reservation != nil {
			names = append(names, en.Name)
		}
	})
	return names
}

// RevokeByName revokes the locks, claims and grace periods of all clients with that name. It returns how many locks and claims
// they had, and whether there was such a client.
func (nc *NFSClients) RevokeByName(ctx context.Context, name string) (freed int, known bool, err error) {
	var list []*clientEntry
	nc.forEach(func(en *clientEntry) {
		if en.Name == name {
			list = append(list, en)
		}
	})
	if len(list) == 0 {
		return 0, false, nil
	}
	for _, c := range nc.Claims() {
		if c.ClientName == name {
			freed++
		}
	}
	for ino, locks := range nc.fs.Locks().Held() {
		freed += len(slices.DeleteFunc(locks, func(l vfs.Lock) bool { return l.Flock || nc.LockOwnerName(ino, l.Owner) != name }))
	}
	for _, en := range list {
		err = errors.Join(err, nc.revokeEntry(ctx, en))
	}
	return freed, true, err
}

// revokeEntry deletes a client's record, and waits until its door has released its locks.
func (nc *NFSClients) revokeEntry(ctx context.Context, en *clientEntry) error {
	unlock := nc.clientMu.Lock(clientKey(en.Client))
	nc.mu.Lock()
	h, current := en.live, slices.Contains(nc.clients[en.Client], en)
	nc.mu.Unlock()
	var err error
	if current && h == nil {
		err = nc.deleteRecords(en)
	}
	unlock()
	if h == nil {
		return err
	}
	done, err := h.revoke()
	return errors.Join(err, awaitEviction(ctx, done))
}

// EvictAll notifies the doors of all clients that the volume is gone. It does not wait for them.
func (nc *NFSClients) EvictAll() {
	nc.forEach(func(en *clientEntry) {
		if h := en.live; h != nil {
			nc.abandonLocked(en)
			en.evicted = h.evictLocked()
		}
	})
}
