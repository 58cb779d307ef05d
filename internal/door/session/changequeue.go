package session

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// maxQueuedChanges bounds a changeQueue. On overflow its content is replaced by a ChangeUnknown.
const maxQueuedChanges = 4096

// contentionWindow is how long after another client's change a directory counts as contended.
const contentionWindow = time.Second

// foreignChange is another client's change of a name.
type foreignChange struct {
	dir fsapi.Ino
	at  time.Time
}

// changeQueue sends change notices to one client, in order. On the control connection, the notices of a call's changes
// precede its reply.
type changeQueue struct {
	s         *session
	quietDoor string        // message.Hello.QuietDoor with the session's prefix; "": none
	urgent    chan struct{} // capacity 1; send now
	lazy      chan struct{} // capacity 1; send after batchDelay

	replies atomic.Int32 // mutations under way whose replies will bring the notices

	sending sync.Mutex // held while changes are sent, so that they come in order

	mu            sync.Mutex
	list          []fsapi.Change // guarded by mu
	own           []bool         // parallel to list: this client made the change; guarded by mu
	overflowed    bool           // guarded by mu
	count         uint64         // changes ever queued; guarded by mu
	invalidation  *invalidation  // the client must acknowledge list; nil: it need not; guarded by mu
	dropLeases    bool           // message.Changes.DropLeases; guarded by mu
	revokedReason string         // message.Changes.RevokedReason; guarded by mu

	foreign [16]foreignChange // the latest, by directory modulo the length; guarded by mu
}

func (q *changeQueue) init(s *session, quiet string) {
	q.s, q.urgent, q.lazy = s, make(chan struct{}, 1), make(chan struct{}, 1)
	if quiet != "" {
		q.quietDoor = s.doorPrefix + quiet
	}
}

// enqueue queues a change. If it breaks one of the client's cache leases, the client must acknowledge it.
func (q *changeQueue) enqueue(c fsapi.Change) {
	own := strings.HasPrefix(c.Door, q.s.doorPrefix)
	quiet := c.Door == q.quietDoor && q.quietDoor != ""
	if own && c.Kind == fsapi.ChangeLeased || quiet && (c.Dir == 0 || !q.s.leases.isEnabled()) { // a caching client needs its own changes of names
		return
	}
	c.Door = strings.TrimPrefix(c.Door, q.s.doorPrefix)
	q.mu.Lock()
	defer q.mu.Unlock()
	breaks := false
	if !own {
		var until time.Time
		now := q.s.srv.o.Clock.Now()
		if until, breaks = q.s.leases.breakLeases(&c, now); breaks {
			q.requireAckLocked(until)
		}
		if c.Dir != 0 {
			q.foreign[c.Dir%fsapi.Ino(len(q.foreign))] = foreignChange{c.Dir, now}
		}
	}
	q.count++
	switch {
	case len(q.list) < maxQueuedChanges:
		q.list, q.own = append(q.list, c), append(q.own, own)
	case !q.overflowed:
		q.overflowed = true
		q.list, q.own = append(q.list[:0], fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: c.Volume}), append(q.own[:0], false)
	}
	switch {
	case quiet: // sent with the reply to the call
	case own && q.replies.Load() > 0: // likewise, unless that takes long
		chans.Wake(q.lazy)
	case own || breaks || !q.s.leases.isEnabled():
		q.wake()
	default:
		chans.Wake(q.lazy)
	}
}

// requireAckLocked makes Server.AwaitInvalidations wait for the client, at most until the given time. REQUIRES q.mu.
func (q *changeQueue) requireAckLocked(until time.Time) {
	if r := &q.s.srv.invalidations; q.invalidation == nil {
		q.invalidation = r.begin(q.s.id, until)
	} else {
		r.extend(q.invalidation, until)
	}
}

// revokeLeases makes the client drop everything that it caches under leases.
func (q *changeQueue) revokeLeases() {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := &q.s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	q.requireAckLocked(l.expiry)
	q.dropLeases, l.revocation = true, q.invalidation
	q.wake()
}

// invalidateAll queues a ChangeUnknown. Server.AwaitInvalidations waits for the acknowledgement until both the client's
// leases and until have passed.
func (q *changeQueue) invalidateAll(revoked string, until time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := &q.s.leases
	l.mu.Lock()
	defer l.mu.Unlock()
	q.requireAckLocked(l.expiry)
	q.requireAckLocked(until)
	q.list, q.own = append(q.list, fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: q.s.vol.ID}), append(q.own, false)
	q.count++
	q.revokedReason = revoked
	q.wake()
}

func (q *changeQueue) wake() { chans.Wake(q.urgent) }

// flush sends the queued changes, or discards them if the client is disconnected: it drops its caches when it
// reconnects. With replyFollows the notice is buffered until the reply is written.
func (q *changeQueue) flush(replyFollows bool, d dirAttrs) {
	q.sending.Lock()
	defer q.sending.Unlock()
	c := q.s.controlConn()
	q.mu.Lock()
	m := message.Changes{List: q.list, Own: q.own, DropLeases: q.dropLeases, RevokedReason: q.revokedReason}
	if q.invalidation != nil {
		m.NoticeID = q.invalidation.noticeID
	}
	if d.count == q.count {
		m.Dirs = d.list
	}
	q.list, q.own, q.overflowed, q.invalidation, q.dropLeases = nil, nil, false, nil, false
	q.mu.Unlock()
	if len(m.List) == 0 && !m.DropLeases || c == nil {
		return
	}
	if r := q.s.rights.Load(); r.confined {
		q.s.redactChanges(r, &m)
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
// them next. It leaves out contended directories: the next writer would have to wait until this client gives up the lease.
func (q *changeQueue) changedDirAttrs() (d dirAttrs) {
	if !q.s.leases.isEnabled() {
		return d
	}
	var inos []fsapi.Ino
	q.mu.Lock()
	d.count = q.count
	for n, c := range q.list {
		if q.own[n] && c.Dir != 0 && !slices.Contains(inos, c.Dir) && !q.contendedLocked(c.Dir) {
			inos = append(inos, c.Dir)
		}
	}
	q.mu.Unlock()
	if len(inos) == 0 {
		return d
	}
	_ = q.s.withLease(true, func(grant func(...fsapi.Ino)) error {
		for _, ino := range inos {
			if a, err := q.s.fs().Getattr(q.s.ctx, ino); err == nil && (q.s.srv.o.ConfirmLeadership != nil || q.s.vol.Local.IsDurable(ino)) {
				grant(ino)
				d.list = append(d.list, a)
			}
		}
		return nil
	})
	return d
}

func (q *changeQueue) contended(dir fsapi.Ino) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.contendedLocked(dir)
}

// contendedLocked reports whether another client has lately changed a name in dir. It may miss that. REQUIRES q.mu.
func (q *changeQueue) contendedLocked(dir fsapi.Ino) bool {
	last := &q.foreign[dir%fsapi.Ino(len(q.foreign))]
	return last.dir == dir && q.s.srv.o.Clock.Now().Sub(last.at) < contentionWindow
}

// batchDelay returns how long changes that break no lease are batched. It grows with the volume's sessions, so that
// they get about a thousand notices a second in total, but never exceeds the kernel's cache timeout.
func (q *changeQueue) batchDelay() time.Duration {
	return min(max(time.Duration(q.s.volState.sessions.Load())*time.Millisecond, 50*time.Millisecond), time.Second)
}

// run sends changes until the session ends.
func (q *changeQueue) run() {
	for {
		select {
		case <-q.s.ctx.Done():
			return
		case <-q.urgent:
		case <-q.lazy:
			select {
			case <-q.s.ctx.Done():
				return
			case <-q.urgent:
			case <-q.s.srv.o.Clock.After(q.batchDelay()):
			}
		}
		q.flush(false, dirAttrs{})
	}
}
