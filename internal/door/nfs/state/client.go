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

// Client is one instance of a client: it ends when either side restarts. Its exported methods are for the compounds of its
// sessions. Safe for concurrent use.
type Client struct {
	t         *Table
	id        nfs4.ClientID
	key       fsapi.ClientID
	boot      uint64 // its verifier
	principal uint32
	name      string
	since     time.Time

	ctx    context.Context // ends with it
	cancel context.CancelFunc
	active sync.WaitGroup // compounds and goroutines; none is added once it has ended
	gone   chan struct{}  // closed when it has ended and has nothing left

	created nfs4.CreateSessionRes // the last one; guarded by Table.mu

	// These are set before it has a session.
	after    <-chan struct{} // is closed when its earlier self is gone; nil: it had none
	former   []vfs.HostID    // vfs.Enrollment.FormerHosts
	returned bool            // it came with a session that this door does not know

	mu          sync.Mutex // guards what follows
	ended       bool
	renewed     time.Time
	wanted      bool // since then
	compounds   int  // under way
	reclaimed   bool // it has sent RECLAIM_COMPLETE
	sessions    []*Session
	used        map[use]bool
	volumes     map[fsapi.VolumeID]*enrollment
	files       map[fsal.Inode]*file
	states      map[serial]state
	last        serial
	ranges      int // that it has locked
	delegations int // revoked ones included
	revoked     map[*delegation]time.Time
	recalls     map[*delegation]time.Time
	waiters     map[waiter]wait
}

// use is an export, and a volume in it.
type use struct {
	path   string
	volume fsapi.VolumeID
}

func newClient(ctx context.Context, t *Table, id nfs4.ClientID, key fsapi.ClientID, boot uint64, from Caller) *Client {
	now := t.o.Clock.Now()
	c := &Client{
		t: t, id: id, key: key, boot: boot, principal: from.Uid, name: vfs.AddressOf(from.Addr),
		gone: make(chan struct{}), since: now, renewed: now,
		used: map[use]bool{}, volumes: map[fsapi.VolumeID]*enrollment{}, files: map[fsal.Inode]*file{},
		states:  map[serial]state{},
		revoked: map[*delegation]time.Time{}, recalls: map[*delegation]time.Time{}, waiters: map[waiter]wait{},
	}
	c.ctx, c.cancel = context.WithCancel(ctx)
	return c
}

// ID is the client as volumes know it.
func (c *Client) ID() fsapi.ClientID { return c.key }

// Context ends with the client. Its calls must use it: its locks are released only when they have ended.
func (c *Client) Context() context.Context { return c.ctx }

// busy reports whether the client has sessions or state.
func (c *Client) busy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.sessions) > 0 || len(c.states) > 0
}

// goLocked runs fn beside the client's compounds; false if the client has ended. REQUIRES c.mu.
func (c *Client) goLocked(fn func()) bool {
	if !c.ended {
		c.active.Go(fn)
	}
	return !c.ended
}

// close refuses further calls, interrupts those under way, and returns the sessions that there were.
func (c *Client) close() (sessions []*Session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cancel()
	sessions, c.sessions = c.sessions, nil
	c.ended = true
	return sessions
}

// release gives back all that a closed client has.
func (c *Client) release(how ending) {
	c.active.Wait()
	if c.after != nil {
		<-c.after
	}
	ctx := c.t.ctx
	for _, e := range c.volumes { // first: what others get, the client must not reclaim (RFC 8881, 8.4.3)
		if e.holder == nil {
			continue
		}
		mayReclaim := how == abandon && e.guards > 0
		if mayReclaim || e.holder.Withdraw(ctx) != nil {
			e.holder.Abandon()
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
