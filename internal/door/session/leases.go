package session

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Clients answer from memory what they asked for with a lease. A change by somebody else is answered only when they have
// heard of it, or can believe nothing any more: their leases end by time.
//
//   - Each change is told to all clients that may know of what changed (audience.go). One that has a lease on what changed answers that it has heard of it.
//   - A client believes what it knows for Term, from when it made the last call that was answered over the connection
//     that brings changes. So all changes that were told before such an answer are known then.
//   - Term is shorter than ReclaimTimeout: when a new server answers its first change, no lease of an earlier one is left.

// Term is for how long a client believes what it has a lease for.
const Term = 2 * time.Second

// slack is for clocks that do not run equally fast.
const slack = Term / 20

// maxLeases is how many inodes a client may have leases for. Then it must forget them all.
const maxLeases = 1 << 16

// recalls are the changes that clients have not heard of yet. Safe for concurrent use.
type recalls struct {
	count atomic.Int32 // of open

	mu   sync.Mutex
	last uint64             // guarded by mu
	open map[uint64]*recall // guarded by mu
}

// recall is one of them.
type recall struct {
	number uint64
	of     fsapi.SessionID
	until  time.Time     // when the client believes nothing any more; guarded by recalls.mu
	heard  chan struct{} // closed when the client has heard of it, or until is over
}

// begin makes a recall of a session. The numbers of two servers differ: a client may answer the last one late.
func (r *recalls) begin(of fsapi.SessionID, until time.Time) *recall {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open == nil {
		r.open, r.last = map[uint64]*recall{}, rand.Uint64()>>1
	}
	r.last++
	c := &recall{number: r.last, of: of, until: until, heard: make(chan struct{})}
	r.open[c.number] = c
	r.count.Add(1)
	return c
}

// end ends a recall of a session, unless it has ended.
func (r *recalls) end(of fsapi.SessionID, number uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.open[number]; c != nil && c.of == of {
		delete(r.open, number)
		r.count.Add(-1)
		close(c.heard)
	}
}

// Settle returns when all clients have heard of the changes that happened before the call, or believe nothing any more. Who
// changed something answers after it.
func (srv *Server) Settle(ctx context.Context) {
	r := &srv.recalls
	if r.count.Load() == 0 {
		return
	}
	r.mu.Lock()
	open := make([]*recall, 0, len(r.open))
	for _, c := range r.open {
		open = append(open, c)
	}
	r.mu.Unlock()
	for _, c := range open {
		for !c.over() {
			left := r.left(c, srv.o.Clock.Now())
			if left <= 0 {
				r.end(c.of, c.number)
				break
			}
			select {
			case <-c.heard:
			case <-srv.o.Clock.After(left):
			case <-ctx.Done():
				return
			}
		}
	}
}

func (c *recall) over() bool { return closed(c.heard) }

// left is how long the client may yet believe what it knows.
func (r *recalls) left(c *recall, now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return c.until.Sub(now)
}

// extend adds a change to a recall that was not sent yet.
func (r *recalls) extend(c *recall, until time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if until.After(c.until) {
		c.until = until
	}
}

// leases are those of one client.
type leases struct {
	mu     sync.Mutex
	on     bool                   // the client takes leases; guarded by mu
	until  time.Time              // when it believes nothing any more; guarded by mu
	asking int                    // answers under way that may give a lease on anything; guarded by mu
	of     map[fsapi.Ino]struct{} // guarded by mu
	old    map[fsapi.Ino]struct{} // what it is to forget; guarded by mu
	// named had leases that a change of content or attributes ended. The client's kernel may still have their names, so
	// their removal or renaming is waited for, too. Guarded by mu.
	named   map[fsapi.Ino]struct{}
	forgets *recall // it has heard of that; guarded by mu
}

// renew notes that an answer goes out over the connection that brings changes. Changes that are to be sent before it come
// after this call.
func (l *leases) renew(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until = now.Add(Term + slack)
}

// lease has run tell something that the client will believe. It gets a function that says about which inodes.
func (s *session) lease(wanted bool, run func(on func(...fsapi.Ino)) error) error {
	l := &s.leases
	l.mu.Lock()
	on := l.on && wanted
	if on {
		l.asking++
	}
	l.mu.Unlock()
	var inos []fsapi.Ino
	err := run(func(i ...fsapi.Ino) {
		s.listener.hold(i...)
		inos = append(inos, i...)
	})
	if !on {
		return err
	}
	l.mu.Lock()
	l.asking--
	for _, ino := range inos {
		l.of[ino] = struct{}{}
	}
	l.mu.Unlock()
	if l.full() {
		s.events.forget()
	}
	return err
}

// breaks reports whether the client may believe something of the inodes that somebody else's change is about, and until when.
// Once it has heard of the change it does not.
func (l *leases) breaks(c *fsapi.Change, now time.Time) (until time.Time, breaks bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	breaks = l.asking > 0 || c.Kind == fsapi.ChangeUnknown
	if _, is := l.of[c.Ino]; is && c.Dir == 0 {
		if l.named == nil || len(l.named) >= maxLeases {
			l.named = map[fsapi.Ino]struct{}{}
		}
		l.named[c.Ino] = struct{}{}
	} else if _, was := l.named[c.Ino]; was && c.Dir != 0 {
		delete(l.named, c.Ino)
		breaks = true
	}
	for _, ino := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
		_, is := l.of[ino]
		_, was := l.old[ino]
		breaks = breaks || is || was
		delete(l.of, ino)
	}
	return l.until, breaks && l.on && l.until.After(now)
}

// full reports whether the client has leases for so much that it must forget everything. It may believe the old ones until it has heard
// of that.
func (l *leases) full() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.of) < maxLeases || l.forgets != nil && !l.forgets.over() {
		return false
	}
	l.old, l.of = l.of, map[fsapi.Ino]struct{}{}
	return true
}

// given reports whether the client takes leases.
func (l *leases) given() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.on
}

// greet takes what a client says of leases.
func (l *leases) greet(on bool, now time.Time) (term uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.on, l.until = on, now.Add(Term+slack)
	if l.of == nil {
		l.of = map[fsapi.Ino]struct{}{}
	}
	if !on {
		return 0
	}
	return uint32(Term / time.Millisecond)
}
