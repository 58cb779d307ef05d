//go:build linux

package fuse

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// kernel is what the invalidator tells (fs/fuse/inode.c, fuse_reverse_inval_*).
type kernel interface {
	// InodeNotify drops cached attributes, and with off ≥ 0 the pages of the
	// range; length ≤ 0 is to the end.
	InodeNotify(node uint64, off, length int64) fuse.Status
	// StoreNotify puts bytes into the pages of a file, and raises its size to their end.
	StoreNotify(node uint64, off int64, data []byte) fuse.Status
	// EntryNotify drops a name, be it known to exist or not to exist.
	EntryNotify(parent uint64, name string) fuse.Status
	// DeleteNotify says that a directory was removed, also where it is in use.
	DeleteNotify(parent, child uint64, name string) fuse.Status
	// EpochNotify makes every name be looked up again before it is used. A kernel before Linux 6.16 cannot; there the
	// timeouts bound how long it errs.
	EpochNotify() fuse.Status
}

const (
	// maxPending bounds the invalidations not yet sent (K3), about 100 bytes each.
	maxPending = 1 << 17
	// repeatAfter is when an invalidation that met a reply under way is sent
	// again: long after the kernel has taken the reply in.
	repeatAfter = 50 * time.Millisecond
	// openWait bounds how long OPEN waits for invalidations (K2).
	openWait = 100 * time.Millisecond
	// stuckAfter is how long one invalidation may take before changes and locks stop waiting for the rest (K4, K5). It
	// waits for reads of its pages, and so perhaps for a drive that hangs.
	stuckAfter = 2 * time.Second
)

// span is what to drop of an inode: its attributes, and the pages of
// [off, end) where end > 0. Offsets are bytes.
type span struct{ off, end int64 }

const toEnd = 1<<63 - 1

// join is the smallest span that covers both.
func (s span) join(t span) span {
	switch {
	case s.end == 0:
		return t
	case t.end == 0:
		return s
	}
	return span{min(s.off, t.off), max(s.end, t.end)}
}

// entry is a name in a directory.
type entry struct {
	dir  fsapi.Ino
	name string
}

// drops is a set of things to invalidate. names maps to the directory that was
// removed, or to 0.
type drops struct {
	inodes  map[fsapi.Ino]span
	names   map[entry]fsapi.Ino
	rebound map[entry]bool // those of names that now lead to another file: see renameLog
	doors   []string       // that changed something which the kernel may know
	all     bool           // some were lost (K3)
}

func newDrops() drops {
	return drops{inodes: map[fsapi.Ino]span{}, names: map[entry]fsapi.Ino{}, rebound: map[entry]bool{}}
}

func (d *drops) size() int { return len(d.inodes) + len(d.names) }

// due reports whether there is something to send.
func (d *drops) due() bool { return d.size() > 0 || d.all }

func (d *drops) inode(i fsapi.Ino, s span) {
	if i != 0 {
		d.inodes[i] = d.inodes[i].join(s)
	}
}

func (d *drops) name(dir fsapi.Ino, name string, removedDir fsapi.Ino) {
	d.names[entry{dir, name}] = removedDir
	d.inode(dir, span{0, toEnd}) // attributes, and the listing, whose pages it caches
}

// add takes in what c changed.
func (d *drops) add(c *fsapi.Change) {
	if (c.Kind == fsapi.ChangeCreate || c.Kind == fsapi.ChangeRename) && c.Type != fsapi.TypeDirectory {
		d.rebound[entry{c.Dir, c.Name}] = true
	}
	switch c.Kind {
	case fsapi.ChangeContent:
		s := span{c.Off, toEnd}
		if c.Len >= 0 {
			s.end = c.Off + max(c.Len, 1)
		}
		d.inode(c.Ino, s)
	case fsapi.ChangeCreate:
		d.name(c.Dir, c.Name, 0)
		d.inode(c.Ino, span{})
	case fsapi.ChangeRemove:
		removed := fsapi.Ino(0)
		if c.Type == fsapi.TypeDirectory {
			removed = c.Ino
		}
		d.name(c.Dir, c.Name, removed)
		d.inode(c.Ino, span{})
	case fsapi.ChangeRename:
		d.name(c.FromDir, c.From, 0)
		d.name(c.Dir, c.Name, 0)
		d.inode(c.Ino, span{})
	default:
		d.inode(c.Ino, span{})
	}
}

// invalidator collects what other doors changed and tells the kernel, from a
// goroutine of its own. Safe for concurrent use.
type invalidator struct {
	k       kernel
	door    string // ours: the kernel knows already
	max     int    // bound of drops waiting
	after   func(time.Duration) <-chan time.Time
	now     func() time.Time
	open    func() []fsapi.Ino // the files that are open
	past    *history
	absent  absent
	renames renameLog

	// replying counts the replies under way that the kernel will cache.
	replying atomic.Int64
	// waiting is whether anything is outstanding, and lost whether anything
	// ever was: what OPEN looks at first.
	waiting, lost atomic.Bool
	heard         atomic.Bool // another door has ever changed something
	wrote         atomic.Bool // written has grown since raw.syncWritable looked

	mu        sync.Mutex
	pending   drops           // not yet taken up
	sending   drops           // taken up by the goroutine
	repeat    drops           // to be sent again once
	lostSince time.Time       // when the first was ever lost; zero for never
	sent      chans.Broadcast // notified when sending is done
	delivered uint64          // batches that were sent
	busy      bool            // the next batch is being sent
	since     time.Time       // when the kernel was called; zero: no call is under way
	locking   fsapi.Ino       // the directory whose lock that call needs; 0: none
	waiters   int             // changes of other doors that wait for a batch
	holds     []*hold         // requests that wait for other mounts
	// written has the files whose size the kernel may have wrong, with the end of what other doors changed.
	written map[fsapi.Ino]int64
	forgot  bool // written lacks some

	wake chan struct{} // capacity 1
	stop chan struct{}
	done chan struct{} // closed when the goroutine has ended
}

func newInvalidator(k kernel, door string) *invalidator {
	return &invalidator{
		k: k, door: door, max: maxPending, after: time.After, now: time.Now,
		open: func() []fsapi.Ino { return nil }, past: newHistory(), written: map[fsapi.Ino]int64{},
		pending: newDrops(), sending: newDrops(), repeat: newDrops(),
		wake: make(chan struct{}, 1),
		stop: make(chan struct{}), done: make(chan struct{}),
	}
}

// begin and end enclose making a reply that the kernel will cache.
func (v *invalidator) begin() { v.replying.Add(1) }
func (v *invalidator) end()   { v.replying.Add(-1) }

// changed takes in a change; it neither blocks nor calls out, as vfs.FS.Watch
// demands.
func (v *invalidator) changed(c fsapi.Change) {
	if c.Door == v.door {
		return
	}
	raced := v.past.change(&c) || v.replying.Load() > 0
	known := c.Kind == fsapi.ChangeUnknown || v.past.knows(c.Ino) || v.past.knows(c.Dir) || v.past.knows(c.FromDir)
	v.mu.Lock()
	v.waiting.Store(true)
	v.heard.Store(true)
	if known && !slices.Contains(v.pending.doors, c.Door) {
		v.pending.doors = append(v.pending.doors, c.Door)
	}
	switch {
	case c.Kind != fsapi.ChangeUnknown && v.pending.size() < v.max:
		v.pending.add(&c)
		for _, dir := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
			for _, name := range v.absent.take(dir) {
				if _, ok := v.pending.names[entry{dir, name}]; !ok {
					v.pending.name(dir, name, 0)
				}
			}
		}
		if raced {
			v.repeat.add(&c)
		}
	case !v.pending.all:
		v.pending.all, v.forgot = true, true
		if v.lostSince.IsZero() {
			v.lostSince = v.now()
			v.lost.Store(true)
		}
	}
	v.mu.Unlock()
	v.kick()
}

// kick wakes the goroutine.
func (v *invalidator) kick() { chans.Wake(v.wake) }

// run sends what comes until stop is closed.
func (v *invalidator) run() {
	defer close(v.done)
	var again <-chan time.Time
	for {
		select {
		case <-v.stop:
			return
		case <-v.wake:
		case <-again:
			again = nil
			v.takeRepeats()
		}
		if v.deliver() && again == nil {
			again = v.after(repeatAfter)
		}
	}
}

// takeRepeats moves what is to be sent again among what is to be sent.
func (v *invalidator) takeRepeats() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for i, s := range v.repeat.inodes {
		v.pending.inode(i, s)
	}
	for e, c := range v.repeat.names {
		v.pending.name(e.dir, e.name, c)
	}
	v.repeat = newDrops()
	v.waiting.Store(v.pending.due())
}

// deliver sends everything pending and reports whether some is to be repeated.
func (v *invalidator) deliver() (repeat bool) {
	v.mu.Lock()
	v.sending, v.pending, v.busy = v.pending, newDrops(), true
	v.mu.Unlock()

	if v.sending.all {
		v.k.EpochNotify()
		for _, i := range v.open() { // the others are checked when they are opened
			v.sendInode(i, span{0, toEnd})
		}
	}
	// Inodes first: names wait for the kernel's lock on the directory.
	for i, s := range v.sending.inodes {
		v.sendInode(i, s)
	}
	for e, child := range v.sending.names {
		v.sendName(e, child)
		if v.sending.rebound[e] {
			v.followRenames(e)
		}
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	v.sending, v.busy = newDrops(), false
	v.delivered++
	v.waiting.Store(v.pending.due())
	v.sent.Notify()
	return v.repeat.size() > 0
}

// calling notes that the kernel is called, which needs the lock of a directory unless that is 0.
func (v *invalidator) calling(dir fsapi.Ino) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since, v.locking = v.now(), dir
	v.breakCycleLocked()
}

// sendInode tells of one inode. That the kernel does not know it is no error. If it does, it discards replies under
// way by itself, and a repeat would only make it discard a later one that a lock holder needs.
func (v *invalidator) sendInode(i fsapi.Ino, s span) {
	off, length := s.off, s.end-s.off
	switch s.end {
	case 0:
		off = -1
	case toEnd:
		length = 0
	}
	v.calling(0)
	found := v.k.InodeNotify(uint64(i), off, length).Ok()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since = time.Time{}
	if found {
		delete(v.repeat.inodes, i)
	}
	if found && s.end > 0 {
		v.wroteLocked(i, s.end)
	}
}

// sendName tells of one name. Once the kernel has dropped it, no lookup of it is left that is older than the change.
func (v *invalidator) sendName(e entry, removedDir fsapi.Ino) {
	v.calling(e.dir)
	found := removedDir != 0 && v.k.DeleteNotify(uint64(e.dir), uint64(removedDir), e.name).Ok() ||
		v.k.EntryNotify(uint64(e.dir), e.name).Ok()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since, v.locking = time.Time{}, 0
	if _, again := v.pending.names[e]; found && !again {
		delete(v.repeat.names, e)
	}
}

// settled waits a moment until nothing of ino is outstanding, and reports
// whether that is so (K2).
func (v *invalidator) settled(ino fsapi.Ino) bool {
	if !v.waiting.Load() {
		return true
	}
	var limit <-chan time.Time
	for {
		v.mu.Lock()
		_, a := v.pending.inodes[ino]
		_, b := v.sending.inodes[ino]
		wait := a || b || v.pending.all
		sent := v.sent.Next()
		v.mu.Unlock()
		if !wait {
			return true
		}
		if limit == nil {
			limit = v.after(openWait)
		}
		select {
		case <-sent:
		case <-limit:
			return false
		}
	}
}

// trusted reports whether nothing that happened to an inode can have been lost,
// given when it last changed (K3).
func (v *invalidator) trusted(ctime time.Time) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.lostSince.IsZero() || ctime.Before(v.lostSince.Add(-time.Second))
}

// batchLocked is the number of the last outstanding batch that has something; 0: none has. REQUIRES v.mu.
func (v *invalidator) batchLocked(has func(*drops) bool) uint64 {
	switch waits := has(&v.pending); {
	case waits && v.busy:
		return v.delivered + 2
	case waits || has(&v.sending):
		return v.delivered + 1
	}
	return 0
}

// awaitLocked waits until a batch is sent, and reports whether it is. It gives up when ctx ends, or when one call of the
// kernel has lasted for stuck, unless that is 0. REQUIRES v.mu, which is released meanwhile.
func (v *invalidator) awaitLocked(ctx context.Context, batch uint64, stuck time.Duration) bool {
	for v.delivered < batch {
		var look <-chan time.Time
		if left := stuck; stuck > 0 {
			if !v.since.IsZero() {
				left -= v.now().Sub(v.since)
			}
			if left <= 0 {
				return false
			}
			look = v.after(left)
		}
		sent, ended := v.sent.Next(), false
		v.mu.Unlock()
		select {
		case <-sent:
		case <-look:
		case <-v.done:
			ended = true
		case <-ctx.Done():
			ended = true
		}
		v.mu.Lock()
		if ended {
			break
		}
	}
	return v.delivered >= batch
}

// settle waits until everything that was outstanding is sent.
func (v *invalidator) settle(ctx context.Context) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.awaitLocked(ctx, v.batchLocked((*drops).due), 0) {
		return nil
	}
	return ctx.Err()
}

// catchUp is settle for a caller that has just locked a file (K5). The lock may guard other files, too. If one of those
// holds up the rest, the locked file is invalidated from here.
func (v *invalidator) catchUp(ctx context.Context, ino fsapi.Ino) {
	v.mu.Lock()
	if s, ok := v.repeat.inodes[ino]; ok { // the file is open, so the kernel has taken the reply in
		v.pending.inode(ino, s)
		v.waiting.Store(true)
		v.kick()
	}
	done := v.awaitLocked(ctx, v.batchLocked((*drops).due), stuckAfter)
	if !done {
		v.wroteLocked(ino, toEnd)
	}
	v.mu.Unlock()
	if !done {
		v.k.InodeNotify(uint64(ino), 0, 0)
	}
}
