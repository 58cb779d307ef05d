package session

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// maxEvents is how many changes wait for a client. One that takes them too slowly hears that it missed some.
const maxEvents = 4096

// events tells a client what changes. What a call changes, its client hears before the answer on the same connection.
type events struct {
	s     *session
	quiet string        // the door here whose changes the client need not hear; "": it wants all
	more  chan struct{} // of one: something waits
	idle  chan struct{} // of one: something waits that the client does not miss

	sending sync.Mutex // held while changes are sent, so that they come in order

	mu      sync.Mutex
	list    []fsapi.Change // guarded by mu
	own     []bool         // of list: the client did it; guarded by mu
	lost    bool           // more came than may wait; guarded by mu
	count   uint64         // of all that came; guarded by mu
	recall  *recall        // who made a change in list waits until the client has heard of it; nil: nobody does; guarded by mu
	forgets bool           // the client is to forget what it has leases for; guarded by mu
	revoked string         // message.Changes.Revoked; guarded by mu
}

func (e *events) init(s *session, quiet string) {
	e.s, e.more, e.idle = s, make(chan struct{}, 1), make(chan struct{}, 1)
	if quiet != "" {
		e.quiet = s.door + quiet
	}
}

// changed is called for every change that the client is to hear: see audience.go.
func (e *events) changed(c fsapi.Change) {
	own := strings.HasPrefix(c.Door, e.s.door)
	quiet := c.Door == e.quiet && e.quiet != ""
	if quiet && (c.Dir == 0 || !e.s.leases.given()) { // it keeps names in mind
		return
	}
	c.Door = strings.TrimPrefix(c.Door, e.s.door)
	e.mu.Lock()
	defer e.mu.Unlock()
	breaks := false
	if !own {
		var until time.Time
		if until, breaks = e.s.leases.breaks(&c, e.s.srv.o.Clock.Now()); breaks {
			e.recallLocked(until)
		}
	}
	e.count++
	switch {
	case len(e.list) < maxEvents:
		e.list, e.own = append(e.list, c), append(e.own, own)
	case !e.lost:
		e.lost = true
		e.list, e.own = append(e.list[:0], fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: c.Volume}), append(e.own[:0], false)
	}
	switch {
	case quiet: // the answer to its call tells it
	case own || breaks || !e.s.leases.given():
		e.wake()
	default:
		signal(e.idle)
	}
}

// recallLocked lets Server.Settle wait for the client. REQUIRES e.mu.
func (e *events) recallLocked(until time.Time) {
	if r := &e.s.srv.recalls; e.recall == nil {
		e.recall = r.begin(e.s.id, until)
	} else {
		r.extend(e.recall, until)
	}
}

// forget tells the client to forget what it has leases for.
func (e *events) forget() {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := &e.s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	e.recallLocked(l.until)
	e.forgets, l.forgets = true, e.recall
	e.wake()
}

// dropAll tells the client that anything may have changed. Server.Settle waits for it until its leases have expired, and
// at least until a time.
func (e *events) dropAll(revoked string, until time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := &e.s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	e.recallLocked(l.until)
	e.recallLocked(until)
	e.list, e.own = append(e.list, fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: e.s.vol.ID}), append(e.own, false)
	e.count++
	e.revoked = revoked
	e.wake()
}

func (e *events) wake() { signal(e.more) }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// flush sends what waits. While the client is not connected it waits on: who connects again takes it that
// anything may have happened. later says that an answer follows.
func (e *events) flush(later bool, d dirs) {
	e.sending.Lock()
	defer e.sending.Unlock()
	e.s.mu.Lock()
	c := e.s.conns[0]
	e.s.mu.Unlock()
	e.mu.Lock()
	m := message.Changes{List: e.list, Own: e.own, Forget: e.forgets, Revoked: e.revoked}
	if e.recall != nil {
		m.Number = e.recall.number
	}
	if d.count == e.count {
		m.Dirs = d.list
	}
	e.list, e.own, e.lost, e.recall, e.forgets = nil, nil, false, nil, false
	e.mu.Unlock()
	if len(m.List) == 0 && !m.Forget || c == nil {
		return
	}
	if r := e.s.rights.Load(); r.confined {
		e.s.censor(r, &m)
	}
	send := c.Notify
	if later {
		send = c.NotifyLater
	}
	_ = send(message.NoticeChanges, message.Marshal(&m)) // else the connection has ended
}

// dirs is how directories are.
type dirs struct {
	list  []fsapi.Attr
	count uint64 // of events before that
}

// dirs is how the directories are in which the client did something that it has not heard of, if it takes leases: the kernel asks for
// that next.
func (e *events) dirs() (d dirs) {
	if !e.s.leases.given() {
		return d
	}
	var inos []fsapi.Ino
	e.mu.Lock()
	d.count = e.count
	for n, c := range e.list {
		if e.own[n] && c.Dir != 0 && !slices.Contains(inos, c.Dir) {
			inos = append(inos, c.Dir)
		}
	}
	e.mu.Unlock()
	if len(inos) == 0 {
		return d
	}
	_ = e.s.lease(true, func(on func(...fsapi.Ino)) error {
		for _, ino := range inos {
			if a, err := e.s.fs().Getattr(e.s.ctx, ino); err == nil && (e.s.srv.o.Confirm != nil || e.s.vol.Local.Durable(ino)) {
				on(ino)
				d.list = append(d.list, a)
			}
		}
		return nil
	})
	return d
}

// gathering is for how long changes wait for others that the client knows nothing of. A change may be told to all clients of its
// volume: with thousands of them a message for each would be most of what the server does. So they get about a thousand messages a
// second together, and none waits for longer than its kernel believes what it knows. What the client asks for meanwhile is answered
// after them.
func (e *events) gathering() time.Duration {
	return min(max(time.Duration(e.s.place.sessions.Load())*time.Millisecond, 50*time.Millisecond), time.Second)
}

// run sends changes until the session ends.
func (e *events) run() {
	for {
		select {
		case <-e.s.ctx.Done():
			return
		case <-e.more:
		case <-e.idle:
			select {
			case <-e.s.ctx.Done():
				return
			case <-e.more:
			case <-e.s.srv.o.Clock.After(e.gathering()):
			}
		}
		e.flush(false, dirs{})
	}
}
