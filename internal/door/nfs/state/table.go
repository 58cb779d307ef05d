package state

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits of a door and of each client. docs/reference/limits.md lists them.
const (
	maxClients     = 4096
	maxSessions    = 16      // per client
	maxStateIDs    = 1 << 16 // per client
	maxRanges      = 1 << 14 // locked byte ranges per client
	maxDelegations = 4096    // per client
	maxWaiters     = 256     // pending CB_NOTIFY_LOCK callbacks per client

	courtesyTime = 24 * time.Hour // how long an unresponsive client keeps uncontended locks
	idleLeases   = 3              // lease periods until an unresponsive client without locks is removed
	// revokedLeases is the number of lease periods for which SEQUENCE reports a revoked delegation. Without a
	// limit, a client that does not know the delegation would test all its other stateids after every reply,
	// forever.
	revokedLeases = 10
	closeTimeout  = 5 * time.Second
)

// Volumes is the part of export.Volumes that this package needs.
type Volumes interface {
	Numbered(id fsapi.VolumeID) (vfs.FS, error)
	Number(name string) (fsapi.VolumeID, error)
}

// Options configures a Table. All fields except Host are required.
type Options struct {
	Volumes Volumes
	Host    vfs.HostID // below 1<<24
	Lease   time.Duration
	Grace   time.Duration // raised to at least twice the lease
	Clock   clock.Clock
	Log     *slog.Logger
}

// Table holds a server's clients and sessions. Each client owner has at most one confirmed client, whose
// requests wait until the state of its previous incarnation has been released. Table is safe for concurrent
// use.
type Table struct {
	o       Options
	ctx     context.Context // for releasing the state of removed clients, whose own contexts are cancelled
	cancel  context.CancelFunc
	running sync.WaitGroup
	wake    chan struct{} // wakes expireLoop
	stop    chan struct{}

	mu        sync.RWMutex
	clients   map[nfs4.ClientID]*Client          // guarded by mu
	owners    map[fsapi.ClientID]*clientOwner    // guarded by mu
	sessions  map[nfs4.SessionID]*Session        // guarded by mu
	returning map[fsapi.ClientID]returningClient // guarded by mu
	slots     int                                // of all sessions; guarded by mu
	unlocked  chans.Broadcast                    // notified whenever a client releases a lock
}

// clientOwner holds the confirmed and unconfirmed records of one client owner (RFC 8881, 18.35.4), and the
// removed client whose state is still being released.
type clientOwner struct{ confirmed, unconfirmed, releasing *Client }

// returningClient records that a client has presented sessions of other nodes, or from before a restart.
type returningClient struct {
	hosts []vfs.HostID
	at    time.Time
}

// New returns an empty Table, which the caller must close.
func New(o Options) *Table {
	o.Grace = max(o.Grace, 2*o.Lease)
	t := &Table{
		o: o, wake: make(chan struct{}, 1), stop: make(chan struct{}),
		clients: map[nfs4.ClientID]*Client{}, owners: map[fsapi.ClientID]*clientOwner{},
		sessions: map[nfs4.SessionID]*Session{}, returning: map[fsapi.ClientID]returningClient{},
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.running.Go(t.expireLoop)
	return t
}

// Close removes all clients. They may reclaim their state from the next server. No compound may be in flight.
func (t *Table) Close() {
	close(t.stop)
	for _, c := range t.all() {
		t.remove(c, allowReclaim)
	}
	defer time.AfterFunc(closeTimeout, t.cancel).Stop() // the leader may be unreachable
	t.running.Wait()
	t.cancel()
}

func (t *Table) all() []*Client {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return slices.Collect(maps.Values(t.clients))
}

// Mount is an export that a client has used.
type Mount struct{ Client, Path string }

// Mounts returns the sorted mounts of the clients whose leases are valid.
func (t *Table) Mounts() (list []Mount) {
	for _, c := range t.all() {
		c.mu.Lock()
		for u := range c.used {
			if !c.expiredLocked() {
				list = append(list, Mount{c.name, u.path})
			}
		}
		c.mu.Unlock()
	}
	slices.SortFunc(list, func(a, b Mount) int { return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Path, b.Path)) })
	return slices.Compact(list)
}

// Caller identifies the sender of an operation that needs no session.
type Caller struct {
	Addr netip.AddrPort
	Uid  uint32 // the principal
	Back *oncrpc.Backchannel
}

// ownerID hashes a client owner to a non-zero ID. It includes the address, because containers and cloned
// machines often share a host name, and each would look like a restart of the other.
func ownerID(name string, from netip.AddrPort) fsapi.ClientID {
	sum := sha256.Sum256([]byte(vfs.AddressOf(from) + " " + name))
	return fsapi.ClientID(binary.BigEndian.Uint64(sum[:]) | 1)
}

// ExchangeID implements EXCHANGE_ID. The caller fills in the server owner and scope. The context of a new
// client is derived from ctx.
func (t *Table) ExchangeID(ctx context.Context, from Caller, a *nfs4.ExchangeIDArgs) (nfs4.ExchangeIDRes, error) {
	key := ownerID(a.Owner, from.Addr)
	t.mu.Lock()
	defer t.mu.Unlock()
	var known *Client
	if o := t.owners[key]; o != nil {
		known = o.confirmed
	}
	// A client that returns from another node needs a new client ID to reclaim the state that it had there.
	// It has forgotten any state that it left here.
	if known != nil && len(t.returning[key].hosts) > 0 && !known.hasLocks() {
		t.removeLocked(known, forbidReclaim)
		known = nil
	}
	update := a.Flags&nfs4.ExchangeUpdate != 0
	switch {
	case known == nil && update:
		return nfs4.ExchangeIDRes{}, nfs4.ErrNoEnt
	case known == nil:
	case known.verifier == a.Verifier && known.principal == from.Uid:
		return nfs4.ExchangeIDRes{Client: known.id, Sequence: known.lastCreateSession.Sequence + 1, Flags: nfs4.ExchangeConfirmed}, nil
	case update && known.verifier != a.Verifier:
		return nfs4.ExchangeIDRes{}, nfs4.ErrNotSame
	case update:
		return nfs4.ExchangeIDRes{}, nfs4.ErrPerm
	case known.principal != from.Uid && known.busy() && !known.expired():
		return nfs4.ExchangeIDRes{}, nfs4.ErrClidInUse
	case known.principal != from.Uid:
		t.removeLocked(known, forbidReclaim)
	}
	if o := t.owners[key]; o != nil && o.unconfirmed != nil {
		t.removeLocked(o.unconfirmed, forbidReclaim)
	}
	if len(t.clients) >= maxClients && !t.evictOneLocked() {
		return nfs4.ExchangeIDRes{}, nfs4.ErrDelay
	}
	c := newClient(ctx, t, t.newIDLocked(), key, a.Verifier, from)
	if t.owners[key] == nil {
		t.owners[key] = &clientOwner{}
	}
	t.clients[c.id], t.owners[key].unconfirmed = c, c
	return nfs4.ExchangeIDRes{Client: c.id, Sequence: 1}, nil
}

// newIDLocked returns an unused client ID. It is random, because knowing it is enough to use the client's
// open files. REQUIRES t.mu.
func (t *Table) newIDLocked() nfs4.ClientID {
	for {
		// The top bits 01 keep its stateids distinct from the special ones.
		if id := nfs4.ClientID(rand.Uint64()>>2 | 1<<62); t.clients[id] == nil {
			return id
		}
	}
}

// evictOneLocked removes an unconfirmed client, or else an expired one, and reports whether it found any.
// REQUIRES t.mu.
func (t *Table) evictOneLocked() bool {
	var victim *Client
	for _, c := range t.clients {
		if t.owners[c.key].unconfirmed == c {
			victim = c
			break
		}
		if c.expired() {
			victim = c
		}
	}
	if victim != nil {
		t.removeLocked(victim, forbidReclaim)
	}
	return victim != nil
}

// confirmLocked makes c its owner's confirmed client, and removes the previous incarnation. REQUIRES t.mu.
func (t *Table) confirmLocked(c *Client) {
	o := t.owners[c.key]
	if o.confirmed == c {
		return
	}
	if o.confirmed != nil {
		t.removeLocked(o.confirmed, forbidReclaim)
	}
	if o.releasing != nil {
		c.predecessor = o.releasing.released
	}
	o.confirmed, o.unconfirmed = c, nil
	var s returningClient
	s, c.returned = t.returning[c.key]
	c.formerHosts = s.hosts
	delete(t.returning, c.key)
}

// DestroyClientID implements DESTROY_CLIENTID. The client must have no sessions and no state.
func (t *Table) DestroyClientID(id nfs4.ClientID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch c := t.clients[id]; {
	case c == nil:
		return nfs4.ErrStaleClientID
	case c.busy():
		return nfs4.ErrClientIDBusy
	default:
		t.removeLocked(c, forbidReclaim)
		return nil
	}
}

// removalMode says whether a removed client may reclaim its locks, share reservations and delegations.
type removalMode bool

const (
	forbidReclaim removalMode = false // delete its recovery records
	allowReclaim  removalMode = true  // keep them, and start a grace period
)

// remove removes c, unless that has already happened. The returned channel is closed once its state is
// released.
func (t *Table) remove(c *Client, how removalMode) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(c, how)
	return c.released
}

// removeLocked removes c and its sessions from the table, and releases its state in the background. REQUIRES
// t.mu.
func (t *Table) removeLocked(c *Client, how removalMode) {
	if t.clients[c.id] != c {
		return
	}
	delete(t.clients, c.id)
	for _, s := range c.close() {
		t.forgetLocked(s)
	}
	o := t.owners[c.key]
	if o.confirmed != c {
		o.unconfirmed = nil
		t.pruneOwnerLocked(c.key)
		close(c.released) // an unconfirmed client has no state
		return
	}
	o.confirmed, o.releasing = nil, c
	t.running.Go(func() {
		c.release(how)
		t.mu.Lock()
		defer t.mu.Unlock()
		if o.releasing == c {
			o.releasing = nil
			t.pruneOwnerLocked(c.key)
		}
		close(c.released)
	})
}

// pruneOwnerLocked deletes a client owner that has no records left. REQUIRES t.mu.
func (t *Table) pruneOwnerLocked(key fsapi.ClientID) {
	if *t.owners[key] == (clientOwner{}) {
		delete(t.owners, key)
	}
}
