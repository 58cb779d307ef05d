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

// Limits of a door and of each client. docs/guides/nfs.md lists them.
const (
	maxClients     = 4096
	maxSessions    = 16      // of a client
	maxStateIDs    = 1 << 16 // of a client
	maxRanges      = 1 << 14 // locked by a client
	maxDelegations = 4096    // of a client
	maxWaiters     = 256     // locks for which a client is called back

	courtesy    = 24 * time.Hour // for which a silent client keeps locks that nobody wants
	plainLeases = 3              // after which a silent client without locks is forgotten
	// revokedLeases is for how long a client is told to free a revoked delegation. One that has never heard of it, or has
	// dropped it, would check all of its others after each reply, for ever.
	revokedLeases = 10
	closeTime     = 5 * time.Second
)

// Volumes finds volumes, as export.Volumes does.
type Volumes interface {
	Numbered(id fsapi.VolumeID) (vfs.FS, error)
	Number(name string) (fsapi.VolumeID, error)
}

// Options of New. All but Host must be set.
type Options struct {
	Volumes Volumes
	Host    vfs.HostID // below 1<<24
	Lease   time.Duration
	Grace   time.Duration // twice the lease is taken if that is more
	Clock   clock.Clock
	Log     *slog.Logger
}

// Table has the clients of a door. Safe for concurrent use.
type Table struct {
	o       Options
	ctx     context.Context // of releasing what clients had; it outlasts them
	cancel  context.CancelFunc
	running sync.WaitGroup
	wake    chan struct{} // of one: a lease may have to end
	stop    chan struct{}

	mu       sync.RWMutex
	clients  map[nfs4.ClientID]*Client   // guarded by mu
	owners   map[fsapi.ClientID]*owner   // guarded by mu
	sessions map[nfs4.SessionID]*Session // guarded by mu
	strays   map[fsapi.ClientID]stray    // guarded by mu
	slots    int                         // of all sessions; guarded by mu
	unlocked chans.Broadcast             // notified when a client unlocks something
}

// owner is the records of one client owner, as the cases of RFC 8881, 18.35.4 have them.
type owner struct{ confirmed, unconfirmed, ending *Client }

// stray is a client that came with sessions of other doors, or of this one's past.
type stray struct {
	hosts []vfs.HostID
	at    time.Time
}

// New makes an empty Table. Close ends it.
func New(o Options) *Table {
	o.Grace = max(o.Grace, 2*o.Lease)
	t := &Table{
		o: o, wake: make(chan struct{}, 1), stop: make(chan struct{}),
		clients: map[nfs4.ClientID]*Client{}, owners: map[fsapi.ClientID]*owner{},
		sessions: map[nfs4.SessionID]*Session{}, strays: map[fsapi.ClientID]stray{},
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.running.Go(t.tend)
	return t
}

// Close ends all clients. Those with locks or claims may reclaim them at the next door. No compound may be under way.
func (t *Table) Close() {
	close(t.stop)
	for _, c := range t.all() {
		t.end(c, abandon)
	}
	defer time.AfterFunc(closeTime, t.cancel).Stop() // the leader may be unreachable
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

// Mounts are those of the clients whose leases last, sorted.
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

// Caller is who sends a request that needs no session.
type Caller struct {
	Addr netip.AddrPort
	Uid  uint32 // the principal
	Back *oncrpc.Back
}

// identify is the number of a client owner. It includes the address: containers and cloned machines often have the same
// host name, and would take each other for restarts of one client.
func identify(name string, from netip.AddrPort) fsapi.ClientID {
	sum := sha256.Sum256([]byte(vfs.AddressOf(from) + " " + name))
	return fsapi.ClientID(binary.BigEndian.Uint64(sum[:]) | 1)
}

// ExchangeID finds or makes the record of a client. The result lacks what names the server. A new client's calls end with ctx.
func (t *Table) ExchangeID(ctx context.Context, from Caller, a *nfs4.ExchangeIDArgs) (nfs4.ExchangeIDRes, error) {
	key := identify(a.Owner, from.Addr)
	t.mu.Lock()
	defer t.mu.Unlock()
	var known *Client
	if o := t.owners[key]; o != nil {
		known = o.confirmed
	}
	// A client that is back from another door must be able to reclaim what it had there. What it left here, it has forgotten.
	if known != nil && len(t.strays[key].hosts) > 0 && !known.guarded() {
		t.endLocked(known, withdraw)
		known = nil
	}
	update := a.Flags&nfs4.ExchangeUpdate != 0
	switch {
	case known == nil && update:
		return nfs4.ExchangeIDRes{}, nfs4.ErrNoEnt
	case known == nil:
	case known.boot == a.Verifier && known.principal == from.Uid:
		return nfs4.ExchangeIDRes{Client: known.id, Sequence: known.created.Sequence + 1, Flags: nfs4.ExchangeConfirmed}, nil
	case update && known.boot != a.Verifier:
		return nfs4.ExchangeIDRes{}, nfs4.ErrNotSame
	case update:
		return nfs4.ExchangeIDRes{}, nfs4.ErrPerm
	case known.principal != from.Uid && known.busy() && !known.expired():
		return nfs4.ExchangeIDRes{}, nfs4.ErrClidInUse
	case known.principal != from.Uid:
		t.endLocked(known, withdraw)
	}
	if o := t.owners[key]; o != nil && o.unconfirmed != nil {
		t.endLocked(o.unconfirmed, withdraw)
	}
	if len(t.clients) >= maxClients && !t.makeRoomLocked() {
		return nfs4.ExchangeIDRes{}, nfs4.ErrDelay
	}
	c := newClient(ctx, t, t.newIDLocked(), key, a.Verifier, from)
	if t.owners[key] == nil {
		t.owners[key] = &owner{}
	}
	t.clients[c.id], t.owners[key].unconfirmed = c, c
	return nfs4.ExchangeIDRes{Client: c.id, Sequence: 1}, nil
}

// newIDLocked is a client ID that nobody can guess: it is all that one needs to use the files that the client has open.
// REQUIRES t.mu.
func (t *Table) newIDLocked() nfs4.ClientID {
	for {
		if id := nfs4.ClientID(rand.Uint64()>>2 | 1<<62); t.clients[id] == nil { // no stateid that begins with it is special
			return id
		}
	}
}

// makeRoomLocked ends a client that is unconfirmed, or else one whose lease has run out. REQUIRES t.mu.
func (t *Table) makeRoomLocked() bool {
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
		t.endLocked(victim, withdraw)
	}
	return victim != nil
}

// confirmLocked makes a client the confirmed one of its owner, in the place of its earlier self. REQUIRES t.mu.
func (t *Table) confirmLocked(c *Client) {
	o := t.owners[c.key]
	if o.confirmed == c {
		return
	}
	if o.confirmed != nil {
		t.endLocked(o.confirmed, withdraw)
	}
	if o.ending != nil {
		c.after = o.ending.gone
	}
	o.confirmed, o.unconfirmed = c, nil
	var s stray
	s, c.returned = t.strays[c.key]
	c.former = s.hosts
	delete(t.strays, c.key)
}

// DestroyClientID ends a client that has no sessions and no state.
func (t *Table) DestroyClientID(id nfs4.ClientID) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch c := t.clients[id]; {
	case c == nil:
		return nfs4.ErrStaleClientID
	case c.busy():
		return nfs4.ErrClientIDBusy
	default:
		t.endLocked(c, withdraw)
		return nil
	}
}

// ending says what becomes of the locks and claims of a client that ends.
type ending bool

const (
	withdraw ending = false // they are lost
	abandon  ending = true  // it may reclaim them
)

// end ends a client, once. The channel is closed when all that it had is released.
func (t *Table) end(c *Client, how ending) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endLocked(c, how)
	return c.gone
}

// endLocked is end. REQUIRES t.mu.
func (t *Table) endLocked(c *Client, how ending) {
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
		t.tidyLocked(c.key)
		close(c.gone) // it has nothing
		return
	}
	o.confirmed, o.ending = nil, c
	t.running.Go(func() {
		c.release(how)
		t.mu.Lock()
		defer t.mu.Unlock()
		if o.ending == c {
			o.ending = nil
			t.tidyLocked(c.key)
		}
		close(c.gone)
	})
}

// tidyLocked forgets an owner without records. REQUIRES t.mu.
func (t *Table) tidyLocked(key fsapi.ClientID) {
	if *t.owners[key] == (owner{}) {
		delete(t.owners, key)
	}
}
