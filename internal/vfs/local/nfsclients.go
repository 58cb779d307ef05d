package local

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// maxNFSClients is how many records of NFSv4 clients a volume keeps.
	maxNFSClients = 16384
	// maxClientName bounds Enrollment.Name, in bytes.
	maxClientName = 255
	// lockConflictInterval is how often a door is reminded that its client blocks a waiter: the client's lease may have
	// expired since.
	lockConflictInterval = 5 * time.Second
)

// NFSClients tracks the NFSv4 clients that hold, or may reclaim, locks, share reservations and delegations in a volume.
// Safe for concurrent use.
//
// A stored record gives the right to reclaim after a restart. So a client's state stays either held or reserved for it,
// until its record is deleted or reaches phaseLate.
type NFSClients struct {
	fs *FS
	// clientMu serializes the changes of each client's records. It is held while they are stored, but never while a
	// door is called.
	clientMu keymutex.Mutex

	mu      *sync.Mutex                       // LockTable.mu
	clients map[fsapi.ClientID][]*clientEntry // one for each host; guarded by mu
	count   int                               // of records; guarded by mu
}

// clientEntry is a clientRecord with its state in memory. Guarded by NFSClients.mu; changing Phase or DisconnectedAt
// also needs clientMu.
type clientEntry struct {
	clientRecord
	lostAt  time.Time       // DisconnectedAt, or the value that is about to be stored there
	live    *clientHandle   // nil: no door has the client
	evicted <-chan struct{} // closed when the evicted handle's door has released its locks; nil without an eviction
	grace   *gracePeriod    // nil: none; a record that is not live has one
}

var _ vfs.Enroller = (*FS)(nil)

func (nc *NFSClients) init(fs *FS) {
	nc.fs, nc.mu, nc.clients = fs, &fs.locks.mu, map[fsapi.ClientID][]*clientEntry{}
}

// NFSClients returns the volume's table of NFSv4 clients.
func (fs *FS) NFSClients() *NFSClients { return &fs.nfsClients }

func clientKey(client fsapi.ClientID) string { return strconv.FormatUint(uint64(client), 16) }

// addLocked adds a record to memory. REQUIRES nc.mu.
func (nc *NFSClients) addLocked(r clientRecord) *clientEntry {
	en := &clientEntry{clientRecord: r}
	nc.clients[r.Client] = append(nc.clients[r.Client], en)
	nc.count++
	return en
}

// removeLocked removes an entry from memory and invalidates its handle. REQUIRES nc.mu.
func (nc *NFSClients) removeLocked(en *clientEntry) {
	nc.endGraceLocked(en)
	en.live = nil
	list := nc.clients[en.Client]
	i := slices.Index(list, en)
	if i < 0 {
		return
	}
	nc.count--
	if nc.clients[en.Client] = slices.Delete(list, i, i+1); len(list) == 1 {
		delete(nc.clients, en.Client)
	}
}

// deleteRecords deletes records durably, and then from memory. REQUIRES their client's key in nc.clientMu.
func (nc *NFSClients) deleteRecords(list ...*clientEntry) error {
	if err := nc.storeRecords(nil, list); err != nil {
		return err
	}
	nc.mu.Lock()
	defer nc.mu.Unlock()
	for _, en := range list {
		nc.removeLocked(en)
	}
	return nil
}

// evictAndLock returns the client's entries at e.Host and e.FormerHosts, after evicting their handles except those that keep
// selects. On success the caller holds the client's key in nc.clientMu until it calls unlock.
func (nc *NFSClients) evictAndLock(ctx context.Context, e *vfs.Enrollment, keep func(*clientEntry) bool) (list []*clientEntry, unlock func(), err error) {
	for {
		if unlock, err = nc.clientMu.LockContext(ctx, clientKey(e.Client)); err != nil {
			return nil, nil, fsapi.Wrap(fsapi.KindOf(err), err, "wait for the client's record")
		}
		list, evicting := nc.startEvictions(e, keep)
		if evicting == nil {
			return list, unlock, nil
		}
		unlock()
		if err := awaitEviction(ctx, evicting); err != nil {
			return nil, nil, err
		}
	}
}

// startEvictions is one attempt of evictAndLock. evicting is an unfinished eviction, or nil.
func (nc *NFSClients) startEvictions(e *vfs.Enrollment, keep func(*clientEntry) bool) (list []*clientEntry, evicting <-chan struct{}) {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	for _, en := range nc.clients[e.Client] {
		if en.Host != e.Host && !slices.Contains(e.FormerHosts, en.Host) {
			continue
		}
		list = append(list, en)
		if h := en.live; h != nil && !keep(en) {
			nc.abandonLocked(en)
			en.evicted = h.evictLocked()
		}
		if en.isEvictingLocked() {
			evicting = en.evicted
		}
	}
	return list, evicting
}

func (en *clientEntry) isEvictingLocked() bool {
	select {
	case <-en.evicted:
		return false
	default:
		return en.evicted != nil
	}
}

func awaitEviction(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a door to release a client's locks")
	}
}

// abandonLocked detaches an entry's handle and starts its grace period. REQUIRES nc.mu.
func (nc *NFSClients) abandonLocked(en *clientEntry) {
	en.live = nil
	nc.beginGraceLocked(en)
}

// Enroll implements vfs.Enroller. It durably registers a client, after evicting its earlier handles at the same or a
// former host.
func (fs *FS) Enroll(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error) {
	hs := &fs.nfsClients
	if fs.Migrating() {
		return nil, errMigrating()
	}
	old, unlock, err := hs.evictAndLock(ctx, &e, func(*clientEntry) bool { return false })
	if err != nil {
		return nil, err
	}
	defer unlock()
	return hs.enroll(&e, old, false)
}

// enroll replaces the entries old, which have no handles, with a live one. REQUIRES the client's key in nc.clientMu.
func (nc *NFSClients) enroll(e *vfs.Enrollment, old []*clientEntry, resumed bool) (vfs.NFSClient, error) {
	if e.Client == 0 || len(e.Name) > maxClientName || e.Grace <= 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a client needs an id, a grace period, and a name of at most %d bytes", maxClientName)
	}
	r := clientRecord{Client: e.Client, Host: e.Host, BootVerifier: e.BootVerifier, Name: e.Name, Grace: min(e.Grace, maxGrace)}
	nc.mu.Lock()
	full := len(old) == 0 && nc.count >= maxNFSClients
	if slices.ContainsFunc(old, func(en *clientEntry) bool { return en.BootVerifier == e.BootVerifier && en.mayReclaimLocked() }) {
		r.Phase, r.DisconnectedAt = phaseReclaiming, slices.MinFunc(old, func(a, b *clientEntry) int { return a.lostAt.Compare(b.lostAt) }).lostAt
	} else if e.Recovering {
		r.Phase = phaseLate
	}
	nc.mu.Unlock()
	if full {
		return nil, fsapi.Errorf(fsapi.NoSpace, "%d NFSv4 clients have locks in this volume, which is the maximum", maxNFSClients)
	}
	err := nc.storeRecords(&r, old)
	nc.mu.Lock()
	defer nc.mu.Unlock()
	if err != nil {
		// It may be stored all the same, and must then expire like the records that it replaces.
		if r.Phase == phaseReclaiming && !slices.ContainsFunc(old, func(en *clientEntry) bool { return en.Host == e.Host }) {
			nc.beginGraceLocked(nc.addLocked(r))
		}
		return nil, err
	}
	en := nc.addLocked(r)
	if r.Phase == phaseReclaiming {
		nc.beginGraceLocked(en)
	}
	for _, was := range old {
		nc.removeLocked(was)
	}
	if len(old) > 0 && len(nc.clients[e.Client]) == 1 {
		nc.fs.locks.revokeClient(e.Client) // a door that has abandoned the client may not have released them yet
	}
	return nc.attachLocked(en, e, resumed), nil
}

// Resume is Enroll for a door that kept the client's state while its session was disconnected. It ends the grace
// period, unless the client itself was still reclaiming. The caller then reclaims the client's locks and claims before
// other calls are served. It is idempotent, and returns fsapi.Stale if the client was evicted. migrated means that the
// volume came from another store, and so has no records.
func (nc *NFSClients) Resume(ctx context.Context, e vfs.Enrollment, migrated bool) (vfs.NFSClient, error) {
	unlock, err := nc.clientMu.LockContext(ctx, clientKey(e.Client))
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "wait for the client's record")
	}
	defer unlock()
	h, found := nc.resumeEntry(&e)
	switch {
	case h != nil:
		return h, nil
	case migrated && !found:
		return nc.enroll(&e, nil, true)
	}
	return nil, errEvicted()
}

// resumeEntry returns a handle if the client's entry can be resumed, and whether there is an entry. REQUIRES the
// client's key in nc.clientMu.
func (nc *NFSClients) resumeEntry(e *vfs.Enrollment) (h *clientHandle, found bool) {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	i := slices.IndexFunc(nc.clients[e.Client], func(en *clientEntry) bool { return en.Host == e.Host })
	if i < 0 {
		return nil, false
	}
	en := nc.clients[e.Client][i]
	switch {
	case en.BootVerifier != e.BootVerifier || en.evicted != nil || en.grace != nil && en.grace.expired:
		return nil, true
	case en.live != nil && en.live.owner.session != e.Session:
		return nil, true
	case en.live != nil:
		en.live.onConflict.Store(new(e.OnConflict))
		en.live.evict, en.live.resumed = e.Evict, true
		return en.live, true
	case en.Phase != phaseReclaiming:
		nc.endGraceLocked(en)
	}
	return nc.attachLocked(en, e, true), true
}

// ReclaimComplete implements vfs.Enroller.
func (fs *FS) ReclaimComplete(ctx context.Context, e vfs.Enrollment) error {
	if err := fs.nfsClients.completeReclaim(ctx, &e); err != nil || fs.o.OpenVolumes == nil {
		return err
	}
	for _, other := range fs.o.OpenVolumes() {
		if err := other.nfsClients.completeReclaim(ctx, &e); err != nil && !other.closed.Load() {
			return err
		}
	}
	return nil
}

// completeReclaim is ReclaimComplete in one volume.
func (nc *NFSClients) completeReclaim(ctx context.Context, e *vfs.Enrollment) error {
	nc.mu.Lock()
	known := len(nc.clients[e.Client]) > 0
	nc.mu.Unlock()
	if !known {
		return nil
	}
	var own *clientEntry
	list, unlock, err := nc.evictAndLock(ctx, e, func(en *clientEntry) bool { return en.Host == e.Host && en.BootVerifier == e.BootVerifier })
	if err != nil {
		return err
	}
	defer unlock()
	nc.mu.Lock()
	if i := slices.IndexFunc(list, func(en *clientEntry) bool { return en.live != nil }); i >= 0 {
		own = list[i]
		list = slices.Delete(list, i, i+1)
	}
	nc.mu.Unlock()
	if err := nc.deleteRecords(list...); err != nil || own == nil {
		return err
	}
	return nc.finishReclaim(own, phaseComplete)
}

// notifyBlockersLocked notifies the doors of the clients whose locks conflict with l, and reports whether there are
// any. REQUIRES nc.mu.
func (nc *NFSClients) notifyBlockersLocked(il *inodeLocks, l *vfs.Lock) bool {
	if il.clients == nil || l.Flock && !l.OfBothKinds() {
		return false
	}
	var notified []fsapi.ClientID
	for _, o := range il.appendBlockers(l, nil) {
		client := il.clients[o]
		if client == 0 || slices.Contains(notified, client) {
			continue
		}
		notified = append(notified, client)
		for _, en := range nc.clients[client] {
			if en.live != nil {
				go en.live.notifyConflict(il.ino) // the door may be calling the lock table under its own lock
			}
		}
	}
	return len(notified) > 0
}

func errEvicted() error {
	return fsapi.Errorf(fsapi.Stale, "the client has lost its locks in this volume")
}

func errMigrating() error {
	return fsapi.Errorf(fsapi.Closed, "the volume is moving: try again in a few seconds")
}
