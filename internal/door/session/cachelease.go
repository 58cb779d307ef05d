package session

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A cache lease lets a client serve an inode from its cache. Invariant: a mutation returns only after every other
// client with a lease on the inode has acknowledged the invalidation, or its lease has expired.
//
//   - Each change is sent to all clients that may have cached the inode (subscribers.go).
//   - Leases last for CacheLeaseDuration from the start of the client's last call that got a reply on the control
//     connection. Notices use that connection too, so the client has then received all earlier ones.
//   - CacheLeaseDuration is shorter than ReclaimTimeout, so an earlier server's leases expire before a new one makes a change.
//
// A lease has two parts, like the capabilities of CephFS. A change of a name in a directory ends only the part that covers its
// names and times. The permissions stay leased until the directory itself is changed.
//
// The exception is a client whose kernel cannot drop a name until the client's own mutation in that directory is
// answered. That mutation may depend on any other, for example through the recall of a delegation. So the client
// releases the mutations that wait for it meanwhile. Later ones wait until its kernel has caught up.

// CacheLeaseDuration is how long a client may use its cache without a reply from the server.
const CacheLeaseDuration = 2 * time.Second

// driftMargin allows for clocks that run at different rates.
const driftMargin = CacheLeaseDuration / 20

// maxLeases is the number of leased inodes at which all of a client's leases are revoked.
const maxLeases = 1 << 16

// invalidations are the unacknowledged invalidations of all sessions. Safe for concurrent use.
type invalidations struct {
	count atomic.Int32 // len(pending)

	mu      sync.Mutex
	lastID  uint64                   // guarded by mu
	pending map[uint64]*invalidation // guarded by mu
}

// invalidation is a change notice that one client must acknowledge.
type invalidation struct {
	noticeID uint64
	session  fsapi.SessionID
	expiry   time.Time       // of the client's leases; guarded by invalidations.mu
	done     chan struct{}   // closed on acknowledgement or expiry
	blocked  chans.Broadcast // notified on message.Invalidated.KernelBlocked
}

// begin registers an invalidation. Numbers start at random, since a client may acknowledge one of an earlier server.
func (i *invalidations) begin(id fsapi.SessionID, until time.Time) *invalidation {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.pending == nil {
		i.pending, i.lastID = map[uint64]*invalidation{}, rand.Uint64()>>1
	}
	i.lastID++
	c := &invalidation{noticeID: i.lastID, session: id, expiry: until, done: make(chan struct{})}
	i.pending[c.noticeID] = c
	i.count.Add(1)
	return c
}

// end completes an invalidation of a session. It is idempotent.
func (i *invalidations) end(id fsapi.SessionID, number uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.pending[number]; c != nil && c.session == id {
		delete(i.pending, number)
		i.count.Add(-1)
		close(c.done)
	}
}

// acknowledge applies a client's acknowledgement. It ignores unknown numbers.
func (i *invalidations) acknowledge(id fsapi.SessionID, m message.Invalidated) {
	if !m.KernelBlocked {
		i.end(id, m.NoticeID)
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if c := i.pending[m.NoticeID]; c != nil && c.session == id {
		c.blocked.Notify()
	}
}

// AwaitInvalidations blocks until every client has acknowledged all earlier invalidations or its lease has expired, or
// until ctx ends. Call it before replying to a mutation.
func (srv *Server) AwaitInvalidations(ctx context.Context) {
	r := &srv.invalidations
	if r.count.Load() == 0 {
		return
	}
	r.mu.Lock()
	pending := make(map[*invalidation]<-chan struct{}, len(r.pending))
	for _, c := range r.pending {
		pending[c] = c.blocked.Next()
	}
	r.mu.Unlock()
	for c, blocked := range pending {
		for !c.isDone() && !chans.IsClosed(blocked) {
			left := r.timeLeft(c, srv.o.Clock.Now())
			if left <= 0 {
				r.end(c.session, c.noticeID)
				break
			}
			select {
			case <-c.done:
			case <-blocked:
			case <-srv.o.Clock.After(left):
			case <-ctx.Done():
				return
			}
		}
	}
}

func (i *invalidation) isDone() bool { return chans.IsClosed(i.done) }

func (i *invalidations) timeLeft(c *invalidation, now time.Time) time.Duration {
	i.mu.Lock()
	defer i.mu.Unlock()
	return c.expiry.Sub(now)
}

// extend postpones the expiry of an invalidation that was not sent yet.
func (i *invalidations) extend(c *invalidation, until time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if until.After(c.expiry) {
		c.expiry = until
	}
}

// leaseScope is how much of an inode a cache lease covers.
type leaseScope uint8

const (
	leaseNothing     leaseScope = iota
	leasePermissions            // the mode, the owner and the extended attributes
	leaseAll
)

// cacheLeases are the cache leases of one client.
type cacheLeases struct {
	mu       sync.Mutex
	enabled  bool                     // the client takes leases; guarded by mu
	expiry   time.Time                // guarded by mu
	granting int                      // in-flight calls that may grant a lease on any inode; guarded by mu
	inodes   map[fsapi.Ino]leaseScope // guarded by mu
	revoked  map[fsapi.Ino]leaseScope // the inodes before the last overflow; guarded by mu
	// namesCached lost their leases by a change of content or attributes. The client's kernel may still cache their
	// names, so their removal or renaming needs an acknowledgement too. Guarded by mu.
	namesCached map[fsapi.Ino]struct{}
	revocation  *invalidation // done when the client has dropped revoked; guarded by mu
}

// renew extends the leases. Call it before flushing the notices that precede a reply on the control connection.
func (l *cacheLeases) renew(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expiry = now.Add(CacheLeaseDuration + driftMargin)
}

// withLease calls fn and, if wanted, grants the client a cache lease on each inode that fn reports.
func (s *session) withLease(wanted bool, fn func(grant func(...fsapi.Ino)) error) error {
	if !wanted {
		return s.withLeaseOf(leaseNothing, fn)
	}
	return s.withLeaseOf(leaseAll, fn)
}

// scopeOf returns the lease that a call asks for.
func scopeOf(q *message.Inode) leaseScope {
	switch {
	case q.WantLease:
		return leaseAll
	case q.WantPermissionLease:
		return leasePermissions
	}
	return leaseNothing
}

// withLeaseOf is withLease for any scope.
func (s *session) withLeaseOf(scope leaseScope, fn func(grant func(...fsapi.Ino)) error) error {
	l := &s.leases
	l.mu.Lock()
	leasing := l.enabled && scope != leaseNothing
	if leasing {
		l.granting++
	}
	l.mu.Unlock()
	var inos []fsapi.Ino
	err := fn(func(i ...fsapi.Ino) {
		s.subscriber.track(i...)
		inos = append(inos, i...)
	})
	if !leasing {
		return err
	}
	l.mu.Lock()
	l.granting--
	for _, ino := range inos {
		if ino != 0 {
			l.inodes[ino] = max(l.inodes[ino], scope)
		}
	}
	l.mu.Unlock()
	if l.revokeIfFull() {
		s.changes.revokeLeases()
	}
	return err
}

// breakLeases ends the leases that another client's change affects. It reports whether the client must acknowledge the
// change, and when its leases expire.
func (l *cacheLeases) breakLeases(c *fsapi.Change, now time.Time) (until time.Time, breaks bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	breaks = l.granting > 0 || c.Kind == fsapi.ChangeUnknown
	if _, is := l.inodes[c.Ino]; is && c.Dir == 0 {
		if l.namesCached == nil || len(l.namesCached) >= maxLeases {
			l.namesCached = map[fsapi.Ino]struct{}{}
		}
		l.namesCached[c.Ino] = struct{}{}
	} else if _, was := l.namesCached[c.Ino]; was && c.Dir != 0 {
		delete(l.namesCached, c.Ino)
		breaks = true
	}
	for _, ino := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
		kept := leasePermissions
		if ino == c.Ino {
			kept = leaseNothing
		}
		if l.inodes[ino] > kept {
			if l.inodes[ino], breaks = kept, true; kept == leaseNothing {
				delete(l.inodes, ino)
			}
		}
		breaks = breaks || l.revoked[ino] > kept
	}
	return l.expiry, breaks && l.enabled && l.expiry.After(now)
}

// revokeIfFull moves all leases to l.revoked if there are too many, and reports whether it did. They stay valid until
// the client acknowledges that.
func (l *cacheLeases) revokeIfFull() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.inodes) < maxLeases || l.revocation != nil && !l.revocation.isDone() {
		return false
	}
	l.revoked, l.inodes = l.inodes, map[fsapi.Ino]leaseScope{}
	return true
}

func (l *cacheLeases) isEnabled() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.enabled
}

// negotiate records whether the client takes leases, and returns their duration in milliseconds, or 0.
func (l *cacheLeases) negotiate(on bool, now time.Time) (millis uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enabled, l.expiry = on, now.Add(CacheLeaseDuration+driftMargin)
	if l.inodes == nil {
		l.inodes = map[fsapi.Ino]leaseScope{}
	}
	if !on {
		return 0
	}
	return uint32(CacheLeaseDuration / time.Millisecond)
}
