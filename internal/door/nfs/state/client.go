package state

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// Client is the state of one client ID. It lasts until the lease is revoked or either side restarts. Its
// exported methods are for compounds that hold a slot of one of its sessions. It is safe for concurrent use.
type Client struct {
	t         *Table
	id        nfs4.ClientID
	key       fsapi.ClientID // identifies the client owner, across restarts
	verifier  uint64         // co_verifier, which changes when the client restarts
	principal uint32
	name      string // the client's address, for display
	since     time.Time

	ctx      context.Context // cancelled when the client is removed
	cancel   context.CancelFunc
	active   sync.WaitGroup // running compounds and goroutines; none is added after removal
	released chan struct{}  // closed once the client is removed and all its state is released

	lastCreateSession nfs4.CreateSessionRes // reply cache for CREATE_SESSION; guarded by Table.mu

	// These are set at confirmation, before the first session can be used.
	predecessor <-chan struct{} // the released channel of the previous incarnation, or nil
	formerHosts []vfs.HostID    // vfs.Enrollment.FormerHosts
	returned    bool            // the client has presented a session that this server does not know

	mu          sync.Mutex // guards the fields below
	removed     bool
	renewed     time.Time
	contended   bool // another client has conflicted with its state since the last renewal
	compounds   int  // number in flight
	reclaimed   bool // the client has sent RECLAIM_COMPLETE
	sessions    []*Session
	used        map[exportUse]bool
	volumes     map[fsapi.VolumeID]*enrollment
	files       map[fsal.Inode]*file
	states      map[serial]state
	lastSerial  serial
	ranges      int                       // number of locked byte ranges
	delegations int                       // including revoked ones
	revoked     map[*delegation]time.Time // time of revocation
	recalls     map[*delegation]time.Time // time of recall
	waiters     map[waiter]blockedLock
}

// exportUse identifies an export and a volume that a client has accessed through it.
type exportUse struct {
	path   string
	volume fsapi.VolumeID
}

func newClient(ctx context.Context, t *Table, id nfs4.ClientID, key fsapi.ClientID, boot uint64, from Caller) *Client {
	now := t.o.Clock.Now()
	c := &Client{
		t: t, id: id, key: key, verifier: boot, principal: from.Uid, name: vfs.AddressOf(from.Addr),
		released: make(chan struct{}), since: now, renewed: now,
		used: map[exportUse]bool{}, volumes: map[fsapi.VolumeID]*enrollment{}, files: map[fsal.Inode]*file{},
		states:  map[serial]state{},
		revoked: map[*delegation]time.Time{}, recalls: map[*delegation]time.Time{}, waiters: map[waiter]blockedLock{},
	}
	c.ctx, c.cancel = context.WithCancel(ctx)
	return c
}

// ID returns the identity by which volumes know the client. It is the same after a restart of either side.
func (c *Client) ID() fsapi.ClientID { return c.key }

// Context returns a context that is cancelled when the client is removed. All calls on its behalf must use
// it, because its locks are released only after those calls have returned.
func (c *Client) Context() context.Context { return c.ctx }

// busy reports whether the client has sessions or state.
func (c *Client) busy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.sessions) > 0 || len(c.states) > 0
}

// goLocked starts fn in a goroutine that release waits for. It returns false without doing so if the client
// has been removed. REQUIRES c.mu.
func (c *Client) goLocked(fn func()) bool {
	if !c.removed {
		c.active.Go(fn)
	}
	return !c.removed
}

// close rejects further calls, cancels those in flight, and returns the client's sessions.
func (c *Client) close() (sessions []*Session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cancel()
	sessions, c.sessions = c.sessions, nil
	c.removed = true
	return sessions
}

// release waits for the calls of a closed client, and then releases all its state.
func (c *Client) release(how removalMode) {
	c.active.Wait()
	if c.predecessor != nil {
		<-c.predecessor
	}
	ctx := c.t.ctx
	// Deal with the recovery records before unlocking: the client must never be able to reclaim a lock that
	// another client has held in the meantime (RFC 8881, 8.4.3).
	for _, e := range c.volumes {
		if e.record == nil {
			continue
		}
		mayReclaim := how == allowReclaim && e.refs > 0
		if mayReclaim || e.record.Withdraw(ctx) != nil {
			e.record.Abandon()
		}
	}
	for _, f := range c.files {
		for _, l := range f.locks {
			_ = l.unlockAll(ctx) // it fails only if the volume or its session has ended
			l.release(ctx)
		}
		for _, o := range f.opens {
			o.io.Release(ctx)
		}
	}
	c.t.unlocked.Notify()
}
