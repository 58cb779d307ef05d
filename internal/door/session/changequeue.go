package session

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// maxQueuedChanges bounds a changeQueue. On overflow its content is replaced by a ChangeUnknown.
const maxQueuedChanges = 4096

// changeQueue sends change notices to one client, in order. On the control connection, the notices of a call's changes
// precede its reply.
type changeQueue struct {
	s         *session
	quietDoor string        // message.Hello.QuietDoor with the session's prefix; "": none
	urgent    chan struct{} // capacity 1; send now
	lazy      chan struct{} // capacity 1; send after batchDelay

	sending sync.Mutex // held while changes are sent, so that they come in order

	mu            sync.Mutex
	list          []fsapi.Change // guarded by mu
	own           []bool         // parallel to list: this client made the change; guarded by mu
	overflowed    bool           // guarded by mu
	count         uint64         // changes ever queued; guarded by mu
	invalidation  *invalidation  // the client must acknowledge list; nil: it need not; guarded by mu
	dropLeases    bool           // message.Changes.DropLeases; guarded by mu
	revokedReason string         // message.Changes.RevokedReason; guarded by mu
}

func (e *changeQueue) init(s *session, quiet string) {
	e.s, e.urgent, e.lazy = s, make(chan struct{}, 1), make(chan struct{}, 1)
	if quiet != "" {
		e.quietDoor = s.doorPrefix + quiet
	}
}

// enqueue queues a change. If it breaks one of the client's cache leases, the client must acknowledge it.
func (e *changeQueue) enqueue(c fsapi.Change) {
	own := strings.HasPrefix(c.Door, e.s.doorPrefix)
	quiet := c.Door == e.quietDoor && e.quietDoor != ""
	if quiet && (c.Dir == 0 || !e.s.leases.isEnabled()) { // a caching client needs its own changes of names
		return
	}
	c.Door = strings.TrimPrefix(c.Door, e.s.doorPrefix)
	e.mu.Lock()
	defer e.mu.Unlock()
	breaks := false
	if !own {
		var until time.Time
		if until, breaks = e.s.leases.breakLeases(&c, e.s.srv.o.Clock.Now()); breaks {
			e.requireAckLocked(until)
		}
	}
	e.count++
	switch {
	case len(e.list) < maxQueuedChanges:
		e.list, e.own = append(e.list, c), append(e.own, own)
	case !e.overflowed:
		e.overflowed = true
		e.list, e.own = append(e.list[:0], fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: c.Volume}), append(e.own[:0], false)
	}
	switch {
	case quiet: // sent with the reply to the call
	case own || breaks || !e.s.leases.isEnabled():
		e.wake()
	default:
		chans.Wake(e.lazy)
	}
}

// requireAckLocked makes Server.AwaitInvalidations wait for the client, at most until the given time. REQUIRES e.mu.
func (e *changeQueue) requireAckLocked(until time.Time) {
	if r := &e.s.srv.invalidations; e.invalidation == nil {
		e.invalidation = r.begin(e.s.id, until)
	} else {
		r.extend(e.invalidation, until)
	}
}

// revokeLeases makes the client drop everything that it caches under leases.
func (e *changeQueue) revokeLeases() {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := &e.s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	e.requireAckLocked(l.expiry)
	e.dropLeases, l.revocation = true, e.invalidation
	e.wake()
}

// invalidateAll queues a ChangeUnknown. Server.AwaitInvalidations waits for the acknowledgement until both the client's
// leases and until have passed.
func (e *changeQueue) invalidateAll(revoked string, until time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := &e.s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	e.requireAckLocked(l.expiry)
	e.requireAckLocked(until)
	e.list, e.own = append(e.list, fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: e.s.vol.ID}), append(e.own, false)
	e.count++
	e.revokedReason = revoked
	e.wake()
}

func (e *changeQueue) wake() { chans.Wake(e.urgent) }

// flush sends the queued changes, or discards them if the client is disconnected: it drops its caches when it
// reconnects. With replyFollows the notice is buffered until the reply is written.
func (e *changeQueue) flush(replyFollows bool, d dirAttrs) {
	e.sending.Lock()
	defer e.sending.Unlock()
	c := e.s.controlConn()
	e.mu.Lock()
	m := message.Changes{List: e.list, Own: e.own, DropLeases: e.dropLeases, RevokedReason: e.revokedReason}
	if e.invalidation != nil {
		m.NoticeID = e.invalidation.noticeID
	}
	if d.count == e.count {
		m.Dirs = d.list
	}
	e.list, e.own, e.overflowed, e.invalidation, e.dropLeases = nil, nil, false, nil, false
	e.mu.Unlock()
	if len(m.List) == 0 && !m.DropLeases || c == nil {
		return
	}
	if r := e.s.rights.Load(); r.confined {
		e.s.redactChanges(r, &m)
	}
	send := c.Notify
	if replyFollows {
		send = c.NotifyLater
	}
	_ = send(message.NoticeChanges, message.Marshal(&m)) // else the connection has ended
}

// dirAttrs are attributes of directories, valid as long as no further change was queued.
type dirAttrs struct {
	list  []fsapi.Attr
	count uint64 // changeQueue.count before they were read
}

// changedDirAttrs reads the attributes of the directories that a caching client has just changed. Its kernel asks for
// them next.
func (e *changeQueue) changedDirAttrs() (d dirAttrs) {
	if !e.s.leases.isEnabled() {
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
	_ = e.s.withLease(true, func(grant func(...fsapi.Ino)) error {
		for _, ino := range inos {
			if a, err := e.s.fs().Getattr(e.s.ctx, ino); err == nil && (e.s.srv.o.ConfirmLeadership != nil || e.s.vol.Local.IsDurable(ino)) {
				grant(ino)
				d.list = append(d.list, a)
			}
		}
		return nil
	})
	return d
}

// batchDelay returns how long changes that break no lease are batched. It grows with the volume's sessions, so that
// they get about a thousand notices a second in total, but never exceeds the kernel's cache timeout.
func (e *changeQueue) batchDelay() time.Duration {
	return min(max(time.Duration(e.s.volState.sessions.Load())*time.Millisecond, 50*time.Millisecond), time.Second)
}

// run sends changes until the session ends.
func (e *changeQueue) run() {
	for {
		select {
		case <-e.s.ctx.Done():
			return
		case <-e.urgent:
		case <-e.lazy:
			select {
			case <-e.s.ctx.Done():
				return
			case <-e.urgent:
			case <-e.s.srv.o.Clock.After(e.batchDelay()):
			}
		}
		e.flush(false, dirAttrs{})
	}
}
