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

// A selective client (message.Hello.Selective) hears its own changes, and of the others those about inodes that it
// holds. It holds every inode that was in one of its calls or answers, so whatever it may have cached. It hears
// everything, as other clients always do,
//
//   - while a call runs whose answer may name an inode that it does not hold yet;
//   - for catchUp after it has come from another server or session, or has held too much and was told to forget all.
//     Its kernel believes what it knew for a little longer.

// catchUp is far longer than a selective client believes anything after a ChangeUnknown.
const catchUp = 10 * time.Second

// Inodes are held in runs of consecutive numbers, as a directory's often are. One run of one session takes up to
// about 100 bytes.
const (
	runBits     = 6
	sessionRuns = 1 << 14 // that a session may add before it starts again
	serverRuns  = 1 << 19 // of all sessions, beyond which each may add only its share
)

// run is the inodes whose numbers differ only in their lowest runBits.
type run uint64

func runOf(ino fsapi.Ino) (r run, bit uint64) {
	return run(ino >> runBits), 1 << (ino % (1 << runBits))
}

// holding is what one session holds of a run.
type holding struct {
	by   *listener
	bits uint64
}

// audience is the sessions of an open volume. It tells each change to those that must hear it. Safe for concurrent use.
type audience struct {
	fs   vfs.FS
	stop func() // ends the watching; guarded by place.joining

	mu       sync.Mutex
	all      map[fsapi.SessionID]*listener // guarded by mu
	wide     map[*listener]struct{}        // those that may have to hear everything; guarded by mu
	confined map[*listener]struct{}        // guarded by mu
	runs     map[run][]holding             // by listener.number; guarded by mu
	members  int                           // guarded by mu
	joined   uint64                        // counts listeners; guarded by mu
	told     uint64                        // counts changes; guarded by mu
}

// listener is a session in its audience.
type listener struct {
	s         *session
	of        *audience
	number    uint64
	selective bool

	// All below is guarded by audience.mu.
	runs      []run     // in which it holds something
	kept      int       // of runs: those of what it had open when it started again
	revealing int       // calls under way
	until     time.Time // when it has caught up
	told      uint64    // the last change that it got
	left      bool
}

// join has the session hear changes until leave. returns says that its client knows inodes from elsewhere.
func (l *listener) join(s *session, selective, returns bool) {
	p := s.place
	p.joining.Lock()
	defer p.joining.Unlock()
	if p.audience == nil || p.audience.fs != s.vol.FS { // the volume may have been opened again
		p.audience = &audience{
			fs: s.vol.FS, all: map[fsapi.SessionID]*listener{}, wide: map[*listener]struct{}{}, confined: map[*listener]struct{}{}, runs: map[run][]holding{},
		}
	}
	a := p.audience
	if a.stop == nil {
		a.stop = a.fs.Watch(a.changed)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.joined++
	l.s, l.of, l.number, l.selective = s, a, a.joined, selective
	a.wide[l] = struct{}{}
	if returns {
		l.until = s.srv.o.Clock.Now().Add(catchUp)
	}
	if s.rec.Confined {
		a.confined[l] = struct{}{}
	}
	a.members++
}

// begin says that the session is the one of its id: two connections may each have made one.
func (l *listener) begin() {
	l.of.mu.Lock()
	defer l.of.mu.Unlock()
	l.of.all[l.s.id] = l
}

// leave may be called again.
func (l *listener) leave() {
	p, a := l.s.place, l.of
	p.joining.Lock()
	defer p.joining.Unlock()
	a.mu.Lock()
	if l.left {
		a.mu.Unlock()
		return
	}
	l.left = true
	l.clearLocked()
	if a.all[l.s.id] == l {
		delete(a.all, l.s.id)
	}
	delete(a.wide, l)
	delete(a.confined, l)
	a.members--
	empty := a.members == 0
	a.mu.Unlock()
	if !empty {
		return
	}
	a.stop()
	if a.stop = nil; p.audience == a {
		p.audience = nil
	}
}

// changed is called for every change of the volume.
func (a *audience) changed(c fsapi.Change) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.told++
	if id, ok := sessionOf(c.Door); ok && a.all[id] != nil {
		own := a.all[id]
		own.holdLocked(c.Ino, c.Dir, c.FromDir) // before anybody else can change what it has made
		own.tellLocked(&c)
	}
	if c.Kind == fsapi.ChangeUnknown || max(c.Ino, c.Dir, c.FromDir) >= fsapi.VirtualIno { // a snapshot goes with all that is in it
		for _, l := range a.all {
			l.tellLocked(&c)
		}
	}
	for l := range a.wide {
		if l.hearsAllLocked() {
			l.tellLocked(&c)
		} else {
			delete(a.wide, l)
		}
	}
	if c.Type == fsapi.TypeDirectory && (c.Kind == fsapi.ChangeRename || c.Kind == fsapi.ChangeAttr) {
		for l := range a.confined { // it may be above what they hold, and decide what they may see
			l.tellLocked(&c)
		}
	}
	for _, ino := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
		if ino != 0 {
			a.tellHoldersLocked(ino, &c)
		}
	}
}

func (a *audience) tellHoldersLocked(ino fsapi.Ino, c *fsapi.Change) {
	r, bit := runOf(ino)
	for _, h := range a.runs[r] {
		if h.bits&bit != 0 {
			h.by.tellLocked(c)
		}
	}
}

func (l *listener) hearsAllLocked() bool {
	return !l.selective || l.revealing > 0 || !l.until.IsZero() && l.s.srv.o.Clock.Now().Before(l.until)
}

// tellLocked tells the current change once.
func (l *listener) tellLocked(c *fsapi.Change) {
	if l.told != l.of.told {
		l.told = l.of.told
		l.s.events.changed(*c)
	}
}

// reveals reports whether the answer to a call may name an inode that the call did not. Those that cannot may take
// long, and must not make their client hear everything meanwhile.
func reveals(op uint16, row *call) bool {
	switch op {
	case message.OpRead, message.OpLocate, message.OpWrite, message.OpHold, message.OpTruncate, message.OpAllocate, message.OpCopyRange,
		message.OpFlush, message.OpSync, message.OpSyncDir, message.OpSyncfs, message.OpCommit, message.OpCommits, message.OpClose,
		message.OpGetattr, message.OpRenew, message.OpNumbers, message.OpDeferred:
		return false
	}
	return !row.aside
}

// around runs a call. Where that reveals inodes, the client hears everything until it holds them.
func (l *listener) around(reveals bool, call func()) {
	if !reveals || !l.selective {
		call()
		return
	}
	l.reveal(1)
	defer l.reveal(-1)
	call()
}

func (l *listener) reveal(n int) {
	a := l.of
	a.mu.Lock()
	defer a.mu.Unlock()
	if l.revealing += n; l.hearsAllLocked() && !l.left {
		a.wide[l] = struct{}{}
	} else {
		delete(a.wide, l)
	}
}

// holdAll has the session hold the inodes that a message names.
func (l *listener) holdAll(m message.Message) {
	if l.selective {
		l.hold(message.Inos(m)...)
	}
}

// hold has the session hear of inodes from now on. The caller holds no lock of the session.
func (l *listener) hold(inos ...fsapi.Ino) {
	if !l.selective || len(inos) == 0 {
		return
	}
	a := l.of
	a.mu.Lock()
	full := l.fullLocked()
	if full {
		l.clearLocked()
		l.until, a.wide[l] = l.s.srv.o.Clock.Now().Add(catchUp), struct{}{}
	}
	l.holdLocked(inos...)
	a.mu.Unlock()
	if full {
		l.startAgain()
	}
}

// startAgain has the client forget all but what it has open.
func (l *listener) startAgain() {
	open := l.s.openInodes()
	a := l.of
	a.mu.Lock()
	defer a.mu.Unlock()
	l.holdLocked(open...)
	l.kept = len(l.runs)
	l.s.events.changed(fsapi.Change{Kind: fsapi.ChangeUnknown, Volume: l.s.vol.ID})
}

func (l *listener) fullLocked() bool {
	added := len(l.runs) - l.kept
	return added >= sessionRuns || added >= serverRuns/maxSessions && l.s.srv.runs.Load() >= serverRuns
}

// findLocked is where the listener is among those that hold something of a run, or belongs.
func (l *listener) findLocked(r run) (at int, there bool) {
	return slices.BinarySearchFunc(l.of.runs[r], l.number, func(h holding, n uint64) int { return cmp.Compare(h.by.number, n) })
}

func (l *listener) holdLocked(inos ...fsapi.Ino) {
	if !l.selective || l.left {
		return
	}
	runs := l.of.runs
	for _, ino := range inos {
		if ino == 0 || ino >= fsapi.VirtualIno {
			continue
		}
		r, bit := runOf(ino)
		at, there := l.findLocked(r)
		if !there {
			runs[r], l.runs = slices.Insert(runs[r], at, holding{by: l}), append(l.runs, r)
			l.s.srv.runs.Add(1)
		}
		runs[r][at].bits |= bit
	}
}

func (l *listener) clearLocked() {
	runs := l.of.runs
	for _, r := range l.runs {
		at, _ := l.findLocked(r)
		if runs[r] = slices.Delete(runs[r], at, at+1); len(runs[r]) == 0 {
			delete(runs, r)
		}
	}
	l.s.srv.runs.Add(-int64(len(l.runs)))
	l.runs, l.kept = nil, 0
}

// openInodes are the files and directories that the session has open.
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
