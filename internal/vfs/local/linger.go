package local

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Opening a file by its name takes two calls, Lookup and Open, and a rename may replace the file between them. Without a
// trash, the old inode would be gone by the second call although the name never was. So a replaced file lingers: it stays
// as an orphan for Options.Linger, as if it were open, and can still be opened for reading. A client that serves an open
// file from its cache uses that time to open it at the server. The trash keeps a replaced file anyway; it lingers
// there only in that OpenReplaced tells it from a deleted one.

// DefaultLinger is a value for Options.Linger that covers slow networks and busy machines.
const DefaultLinger = 5 * time.Second

// maxLingering bounds the files that linger. Beyond it the oldest go early.
const maxLingering = 4096

// lingerQueue holds replaced files open. Safe for concurrent use. Its mutex is taken below node.ns and above nothing.
type lingerQueue struct {
	mu    sync.Mutex
	queue []lingeringFile     // oldest first; guarded by mu
	inos  map[fsapi.Ino]*node // the files of queue; guarded by mu
}

// lingeringFile is an entry of lingerQueue.
type lingeringFile struct {
	ino   fsapi.Ino
	n     *node // held open; nil: the trash keeps the file
	until time.Time
	close func(*node)
}

// lingers reports whether an inode lingers if it loses its last link.
func (m *mutation) lingers(u *inodeUse) bool {
	return u.replaced && !u.created && u.in.Type == fsapi.TypeRegular && m.fs.o.Linger > 0
}

// lingerReplaced queues the files that the transaction replaces, once it has passed its checks.
func (m *mutation) lingerReplaced() {
	r := &m.fs.reclaimer
	for _, u := range m.uses {
		if !m.lingers(u) || u.in.Nlink > 0 || r.lingering.has(u.ino) { // the transaction may run again
			continue
		}
		e := lingeringFile{ino: u.ino, until: r.now().Add(r.o.Linger)}
		if u.keep == meta.UnlinkToOrphan {
			e.n, e.close = u.n, m.fs.closeNode
			u.n.pin()
			u.n.mu.Lock()
			u.n.opens++
			u.n.mu.Unlock()
		}
		if r.lingering.add(e) {
			r.wakeReclaim()
		}
	}
}

// add queues e and reports whether to wake the reclaimer: it has no timer yet, or the queue is too long.
func (l *lingerQueue) add(e lingeringFile) (wake bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.inos == nil {
		l.inos = map[fsapi.Ino]*node{}
	}
	l.queue, l.inos[e.ino] = append(l.queue, e), e.n
	return len(l.queue) == 1 || len(l.queue) > maxLingering
}

func (l *lingerQueue) has(ino fsapi.Ino) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.inos[ino]
	return ok
}

// isLastReference reports whether n exists only because it lingers. Writers treat such a file as deleted and look the
// name up again, so that their data is not lost.
func (l *lingerQueue) isLastReference(n *node) bool {
	n.mu.RLock()
	unlinked := n.in.Nlink == 0 && n.opens == 1
	n.mu.RUnlock()
	if !unlinked {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.inos[n.ino] == n
}

// closeExpired closes the oldest files while they are expired or exceed maxLingering. It returns the next deadline, or
// zero if no file is left.
func (l *lingerQueue) closeExpired(expired func(until time.Time) bool) (next time.Time) {
	l.mu.Lock()
	var ended []lingeringFile
	for len(l.queue) > 0 && (len(l.queue) > maxLingering || expired(l.queue[0].until)) {
		if l.queue[0].n != nil {
			ended = append(ended, l.queue[0])
		}
		delete(l.inos, l.queue[0].ino)
		l.queue[0], l.queue = lingeringFile{}, l.queue[1:]
	}
	if len(l.queue) > 0 {
		next = l.queue[0].until
	}
	l.mu.Unlock()
	for _, e := range ended {
		e.close(e.n)
		e.n.unpin()
	}
	return next
}

// expireLingering closes the files that are due. The result fires when the next one is; nil: none is left.
func (r *reclaimer) expireLingering() <-chan time.Time {
	now := r.now()
	next := r.lingering.closeExpired(func(until time.Time) bool {
		return !until.After(now) || until.Sub(now) > 2*r.o.Linger // the clock was set back
	})
	if next.IsZero() {
		return nil
	}
	return r.o.Clock.After(next.Sub(now))
}
