package session

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file decides which sessions are notified of a change. Invariant: a client is notified of every change to an
// inode that it may have cached.
//
// A selective client (message.Hello.SelectiveNotices) gets its own changes, and other changes only for the inodes that it
// tracks: those named in any of its calls or replies. It gets all changes, as other clients always do,
//
//   - while a call runs whose reply may name an untracked inode;
//   - for catchUpPeriod after it has come from another server or session, or after its tracking was reset, because its
//     kernel keeps cached entries a little longer.

// catchUpPeriod is far longer than a selective client keeps cached entries after a ChangeUnknown.
const catchUpPeriod = 10 * time.Second

// Inodes are tracked as bitmaps over runs of consecutive numbers, as a directory's inodes often are. One run of one
// session takes up to about 100 bytes.
const (
	runBits        = 6
	maxSessionRuns = 1 << 14 // runs that a session may add before its tracking is reset
	maxServerRuns  = 1 << 19 // runs of all sessions; beyond it each may add only its share
)

// inodeRun identifies the inodes whose numbers differ only in their lowest runBits.
type inodeRun uint64

func runOf(ino fsapi.Ino) (r inodeRun, bit uint64) {
	return inodeRun(ino >> runBits), 1 << (ino % (1 << runBits))
}

// runBitmap has a bit for each inode of a run that a subscriber tracks.
type runBitmap struct {
	sub  *subscriber
	bits uint64
}

// subscribers distributes the changes of an open volume to its sessions. Safe for concurrent use.
type subscribers struct {
	fs   vfs.FS
	stop func() // cancels fs.Watch; guarded by volumeSessions.joining

	mu         sync.Mutex
	all        map[fsapi.SessionID]*subscriber // guarded by mu
	unfiltered map[*subscriber]struct{}        // may currently need all changes; guarded by mu
	confined   map[*subscriber]struct{}        // guarded by mu
	runs       map[inodeRun][]runBitmap        // sorted by subscriber.number; guarded by mu
	members    int                             // guarded by mu
	lastNumber uint64                          // guarded by mu
	changeSeq  uint64                          // counts changes; guarded by mu
}

// subscriber is one session's subscription.
type subscriber struct {
	s         *session
	set       *subscribers
	number    uint64
	selective bool

	// The fields below are guarded by subscribers.mu.
	runs         []inodeRun // in which it tracks an inode
	baseRuns     int        // len(runs) after the last reset, which keeps open files
	revealing    int        // in-flight calls that may reveal inodes
	catchUpEnd   time.Time
	lastSeq      uint64 // changeSeq of the last change delivered
	unsubscribed bool
}

// subscribe delivers changes to the session until unsubscribe. A reconnected client may have cached any inode.
func (l *subscriber) subscribe(s *session, selective, reconnected bool) {
	p := s.volState
	p.joining.Lock()
	defer p.joining.Unlock()
	if p.subscribers == nil || p.subscribers.fs != s.vol.FS { // the volume may have been opened again
		p.subscribers = &subscribers{
			fs: s.vol.FS, all: map[fsapi.SessionID]*subscriber{}, unfiltered: map[*subscriber]struct{}{}, confined: map[*subscriber]struct{}{}, runs: map[inodeRun][]runBitmap{},
		}
	}
	a := p.subscribers
	if a.stop == nil {
		a.stop = a.fs.Watch(a.onChange)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lastNumber++
	l.s, l.set, l.number, l.selective = s, a, a.lastNumber, selective
	a.unfiltered[l] = struct{}{}
	if reconnected {
		l.catchUpEnd = s.srv.o.Clock.Now().Add(catchUpPeriod)
	}
	if s.rec.Confined {
		a.confined[l] = struct{}{}
	}
	a.members++
}

// register makes this the subscriber of its session id. Two racing connections may each have created one.
func (l *subscriber) register() {
	l.set.mu.Lock()
	defer l.set.mu.Unlock()
	l.set.all[l.s.id] = l
}

// unsubscribe is idempotent. The last subscriber stops watching the volume.
func (l *subscriber) unsubscribe() {
	p, a := l.s.volState, l.set
	p.joining.Lock()
	defer p.joining.Unlock()
	a.mu.Lock()
	if l.unsubscribed {
		a.mu.Unlock()
		return
	}
	l.unsubscribed = true
	l.clearLocked()
	if a.all[l.s.id] == l {
		delete(a.all, l.s.id)
	}
	delete(a.unfiltered, l)
	delete(a.confined, l)
	a.members--
	empty := a.members == 0
	a.mu.Unlock()
	if !empty {
		return
	}
	a.stop()
	if a.stop = nil; p.subscribers == a {
		p.subscribers = nil
	}
}

// onChange is the volume's Watch callback.
func (s *subscribers) onChange(c fsapi.Change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changeSeq++
	if id, ok := sessionOf(c.Door); ok && s.all[id] != nil {
		own := s.all[id]
		own.trackLocked(c.Ino, c.Dir, c.FromDir) // before another client can change the new inode
		own.notifyLocked(&c)
	}
	if c.Kind == fsapi.ChangeUnknown || max(c.Ino, c.Dir, c.FromDir) >= fsapi.FirstVirtualIno { // one change stands for a whole snapshot
		for _, l := range s.all {
			l.notifyLocked(&c)
		}
	}
	for l := range s.unfiltered {
		if l.needsAllLocked() {
			l.notifyLocked(&c)
		} else {
			delete(s.unfiltered, l)
		}
	}
	if c.Type == fsapi.TypeDirectory && (c.Kind == fsapi.ChangeRename || c.Kind == fsapi.ChangeAttr) {
		for l := range s.confined { // it may be an ancestor that decides what they may see
			l.notifyLocked(&c)
		}
	}
	for _, ino := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
		if ino != 0 {
			s.notifyTrackersLocked(ino, &c)
		}
	}
}

func (s *subscribers) notifyTrackersLocked(ino fsapi.Ino, c *fsapi.Change) {
	r, bit := runOf(ino)
	for _, h := range s.runs[r] {
		if h.bits&bit != 0 {
			h.sub.notifyLocked(c)
		}
	}
}

func (l *subscriber) needsAllLocked() bool {
	return !l.selective || l.revealing > 0 || !l.catchUpEnd.IsZero() && l.s.srv.o.Clock.Now().Before(l.catchUpEnd)
}

// notifyLocked queues the current change for the client, at most once.
func (l *subscriber) notifyLocked(c *fsapi.Change) {
	if l.lastSeq != l.set.changeSeq {
		l.lastSeq = l.set.changeSeq
		l.s.changes.enqueue(*c)
	}
}

// revealsInodes reports whether the reply to a call may name an inode that the request did not. The other calls may
// take long, and must not disable the filter meanwhile.
func revealsInodes(op uint16, spec *callSpec) bool {
	switch op {
	case message.OpRead, message.OpLocate, message.OpWrite, message.OpStageWrite, message.OpTruncate, message.OpAllocate, message.OpCopyRange,
		message.OpFlush, message.OpSync, message.OpSyncDir, message.OpSyncfs, message.OpCommit, message.OpCommits, message.OpClose,
		message.OpGetattr, message.OpRenew, message.OpGrantInos, message.OpDeferred:
		return false
	}
	return !spec.ignoresHalt
}

// runCall runs call. If it reveals inodes, the client gets all changes until it tracks them.
func (l *subscriber) runCall(reveals bool, call func()) {
	if !reveals || !l.selective {
		call()
		return
	}
	l.addRevealing(1)
	defer l.addRevealing(-1)
	call()
}

func (l *subscriber) addRevealing(n int) {
	a := l.set
	a.mu.Lock()
	defer a.mu.Unlock()
	if l.revealing += n; l.needsAllLocked() && !l.unsubscribed {
		a.unfiltered[l] = struct{}{}
	} else {
		delete(a.unfiltered, l)
	}
}

// trackMessage tracks every inode that a message names.
func (l *subscriber) trackMessage(m message.Message) {
	if l.selective {
		l.track(message.Inos(m)...)
	}
}

// track subscribes to changes of the inodes, after a reset if too many are tracked. The caller must not hold s.mu.
func (l *subscriber) track(inos ...fsapi.Ino) {
	if !l.selective || len(inos) == 0 {
		return
	}
	a := l.set
	a.mu.Lock()
	full := l.fullLocked()
	if full {
		l.clearLocked()
		l.catchUpEnd, a.unfiltered[l] = l.s.srv.o.Clock.Now().Add(catchUpPeriod), struct{}{}
	}
	l.trackLocked(inos...)
	a.mu.Unlock()
	if full {
		l.finishReset()
	}
}

// finishReset tracks the open files again, and makes the client drop its caches.
func (l *subscriber) finishReset() {
	open := l.s.openInodes()
	a := l.set
	a.mu.Lock()
	defer a.mu.Unlock()
	l.trackLocked(open...)
	l.baseRuns = len(l.runs)
	l.s.changes.enqueue(fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: l.s.vol.ID})
}

func (l *subscriber) fullLocked() bool {
	added := len(l.runs) - l.baseRuns
	return added >= maxSessionRuns || added >= maxServerRuns/maxSessions && l.s.srv.trackedRuns.Load() >= maxServerRuns
}

// findLocked returns the subscriber's index among the bitmaps of a run, or the insertion point.
func (l *subscriber) findLocked(r inodeRun) (at int, found bool) {
	return slices.BinarySearchFunc(l.set.runs[r], l.number, func(h runBitmap, n uint64) int { return cmp.Compare(h.sub.number, n) })
}

func (l *subscriber) trackLocked(inos ...fsapi.Ino) {
	if !l.selective || l.unsubscribed {
		return
	}
	runs := l.set.runs
	for _, ino := range inos {
		if ino == 0 || ino >= fsapi.FirstVirtualIno {
			continue
		}
		r, bit := runOf(ino)
		at, found := l.findLocked(r)
		if !found {
			runs[r], l.runs = slices.Insert(runs[r], at, runBitmap{sub: l}), append(l.runs, r)
			l.s.srv.trackedRuns.Add(1)
		}
		runs[r][at].bits |= bit
	}
}

func (l *subscriber) clearLocked() {
	runs := l.set.runs
	for _, r := range l.runs {
		at, _ := l.findLocked(r)
		if runs[r] = slices.Delete(runs[r], at, at+1); len(runs[r]) == 0 {
			delete(runs, r)
		}
	}
	l.s.srv.trackedRuns.Add(-int64(len(l.runs)))
	l.runs, l.baseRuns = nil, 0
}

func (s *session) openInodes() (inos []fsapi.Ino) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		inos = append(inos, f.Ino())
	}
	for _, d := range s.dirs {
		inos = append(inos, d.ino)
	}
	return inos
}
