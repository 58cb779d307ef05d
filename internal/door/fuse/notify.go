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

// kernel sends cache invalidations to the kernel (fuse_reverse_inval_* in fs/fuse).
type kernel interface {
	// InodeNotify drops cached attributes, and with off ≥ 0 the pages of the
	// range; length ≤ 0 is to the end.
	InodeNotify(node uint64, off, length int64) fuse.Status
	// StoreNotify puts bytes into the pages of a file, and raises its size to their end.
	StoreNotify(node uint64, off int64, data []byte) fuse.Status
	// EntryNotify invalidates a positive or negative entry.
	EntryNotify(parent uint64, name string) fuse.Status
	// ExpireNotify has an entry looked up again, and returns fuse.ENOSYS before Linux 6.2.
	ExpireNotify(parent uint64, name string) fuse.Status
	// DeleteNotify reports that a directory was removed. It also works if the directory is in use.
	DeleteNotify(parent, child uint64, name string) fuse.Status
	// EpochNotify invalidates all entries. Before Linux 6.16 it fails, and stale entries last until their timeout.
	EpochNotify() fuse.Status
}

const (
	// maxPending bounds the invalidations not yet sent (K3), about 100 bytes each.
	maxPending = 1 << 17
	// repeatAfter is the delay before an invalidation that raced with a reply is sent again. The kernel needs
	// far less to process the reply.
	repeatAfter = 50 * time.Millisecond
	// openWait bounds how long OPEN waits for invalidations (K2).
	openWait = 100 * time.Millisecond
	// stuckAfter is how long one invalidation may block before changes and locks stop waiting for the queue
	// (K4, K5). An invalidation waits for reads of its pages, and thus perhaps for a hung drive.
	stuckAfter = 2 * time.Second
)

// span is the part of an inode to invalidate: always its attributes and, if end > 0, the byte range [off, end).
type span struct{ off, end int64 }

const toEnd = 1<<63 - 1

// join returns the smallest span that covers both.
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

// invalidations is a batch of inodes and entries to invalidate. The value in names is the inode of the
// directory that was removed under that name, or 0.
type invalidations struct {
	inodes  map[fsapi.Ino]span
	names   map[entry]fsapi.Ino
	rebound map[entry]bool // the names that now refer to another file: see renameLog
	doors   []string       // the doors that changed an inode that the kernel may have cached
	all     bool           // changes were lost, so everything must be invalidated (K3)
	first   func()         // sends further invalidations; may be nil
}

func newInvalidations() invalidations {
	return invalidations{inodes: map[fsapi.Ino]span{}, names: map[entry]fsapi.Ino{}, rebound: map[entry]bool{}}
}

func (d *invalidations) size() int { return len(d.inodes) + len(d.names) }

// due reports whether there is something to send.
func (d *invalidations) due() bool { return d.size() > 0 || d.all || d.first != nil }

func (d *invalidations) inode(i fsapi.Ino, s span) {
	if i != 0 {
		d.inodes[i] = d.inodes[i].join(s)
	}
}

func (d *invalidations) name(dir fsapi.Ino, name string, removedDir fsapi.Ino) {
	d.names[entry{dir, name}] = removedDir
	d.inode(dir, span{0, toEnd}) // the directory's attributes, and the pages of its listing
}

// add adds the invalidations that a change requires.
func (d *invalidations) add(c *fsapi.Change) {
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

// invalidator queues the changes of other doors, and invalidates the kernel's caches from its own goroutine.
// Changes accumulate in pending while the previous batch is being sent. Batches are numbered, so that a caller
// can wait for all changes up to now without waiting for later ones. It is safe for concurrent use.
type invalidator struct {
	k        kernel
	door     string // this mount's door, whose changes the kernel already knows
	max      int    // limit of pending.size()
	after    func(time.Duration) <-chan time.Time
	now      func() time.Time
	open     func() []fsapi.Ino // the files that are open
	history  *history
	negative negativeEntries
	renames  renameLog

	// replying counts the replies in progress that the kernel will cache.
	replying atomic.Int64
	// waiting is set while any invalidation is outstanding, and lost once any was dropped (K3). They let OPEN
	// avoid mu in the common case.
	waiting, lost atomic.Bool
	sawChange     atomic.Bool  // set at the first change by another door
	wrote         atomic.Bool  // written has grown since the last raw.syncWritable
	syncing       [64]sizeLock // taken before mu

	mu        sync.Mutex
	pending   invalidations   // the next batch
	sending   invalidations   // the batch that the goroutine is sending
	repeat    invalidations   // to be sent a second time after repeatAfter
	lostSince time.Time       // when invalidations were first dropped; zero if never
	sent      chans.Broadcast // notified when sending is done
	delivered uint64          // number of batches sent
	busy      bool            // batch number delivered+1 is being sent
	since     time.Time       // when the current call of the kernel began; zero if there is none
	locking   fsapi.Ino       // the directory whose lock that call needs; 0: none
	waiters   int             // number of calls of other doors that wait for a batch
	holds     []*hold         // requests that wait for other mounts
	// written holds the files whose cached size may be stale, each with the end offset of the other doors' changes.
	written map[fsapi.Ino]int64
	forgot  bool // written is incomplete
	// leased holds the directories that another mount has leased since the kernel got their attributes (K7).
	leased    map[fsapi.Ino]bool
	hasLeased atomic.Bool // leased is not empty

	wake chan struct{} // capacity 1
	stop chan struct{}
	done chan struct{} // closed when the goroutine has ended
}

func newInvalidator(k kernel, door string) *invalidator {
	return &invalidator{
		k: k, door: door, max: maxPending, after: time.After, now: time.Now,
		open: func() []fsapi.Ino { return nil }, history: newHistory(), written: map[fsapi.Ino]int64{},
		pending: newInvalidations(), sending: newInvalidations(), repeat: newInvalidations(),
		wake: make(chan struct{}, 1),
		stop: make(chan struct{}), done: make(chan struct{}),
	}
}

// begin and end bracket the preparation of a reply that the kernel will cache.
func (v *invalidator) begin() { v.replying.Add(1) }
func (v *invalidator) end()   { v.replying.Add(-1) }

// changed queues the invalidations for a change. As vfs.FS.Watch requires, it neither blocks nor calls the FS.
func (v *invalidator) changed(c fsapi.Change) {
	if c.Door == v.door {
		return
	}
	raced := v.history.change(&c) || v.replying.Load() > 0
	known := c.Kind == fsapi.ChangeUnknown || v.history.knows(c.Ino) || v.history.knows(c.Dir) || v.history.knows(c.FromDir)
	v.mu.Lock()
	v.waiting.Store(true)
	v.sawChange.Store(true)
	if known && !slices.Contains(v.pending.doors, c.Door) {
		v.pending.doors = append(v.pending.doors, c.Door)
	}
	if c.Kind == fsapi.ChangeLeased && c.Type == fsapi.TypeDirectory && known {
		if v.leased == nil || len(v.leased) >= v.max {
			v.leased = map[fsapi.Ino]bool{}
		}
		v.leased[c.Ino] = true
		v.hasLeased.Store(true)
	}
	switch {
	case c.Kind != fsapi.ChangeUnknown && v.pending.size() < v.max:
		v.pending.add(&c)
		for _, dir := range [...]fsapi.Ino{c.Ino, c.Dir, c.FromDir} {
			for _, name := range v.negative.take(dir) {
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

// awaitRecall precedes a reply with the attributes of an inode (K7). Each change of a name also invalidates its directory.
func (v *invalidator) awaitRecall(a *fsapi.Attr) {
	if a.Type != fsapi.TypeDirectory || !v.hasLeased.Load() {
		return
	}
	v.mu.Lock()
	leased := v.leased[a.Ino]
	v.mu.Unlock()
	if !leased {
		return
	}
	v.awaitInode(a.Ino)
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.leased, a.Ino)
	v.hasLeased.Store(len(v.leased) > 0)
}

// schedule makes send part of the next batch, so that locks wait for it.
func (v *invalidator) schedule(send func()) {
	v.mu.Lock()
	v.pending.first = send
	v.waiting.Store(true)
	v.sawChange.Store(true)
	v.mu.Unlock()
	v.kick()
}

// kick wakes the goroutine.
func (v *invalidator) kick() { chans.Wake(v.wake) }

// run sends batches until stop is closed.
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

// takeRepeats moves the invalidations in repeat to pending.
func (v *invalidator) takeRepeats() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for i, s := range v.repeat.inodes {
		v.pending.inode(i, s)
	}
	for e, c := range v.repeat.names {
		v.pending.name(e.dir, e.name, c)
	}
	v.repeat = newInvalidations()
	v.waiting.Store(v.pending.due())
}

// deliver sends the pending batch, and reports whether any invalidation must be repeated later.
func (v *invalidator) deliver() (repeat bool) {
	v.mu.Lock()
	v.sending, v.pending = v.pending, newInvalidations()
	v.busy = true
	v.mu.Unlock()

	if v.sending.first != nil {
		v.sending.first()
	}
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
	v.sending, v.busy = newInvalidations(), false
	v.delivered++
	v.waiting.Store(v.pending.due())
	v.sent.Notify()
	return v.repeat.size() > 0
}

// beginKernelCall records the start of an invalidation that needs the kernel's lock on dir, or no such lock if
// dir is 0.
func (v *invalidator) beginKernelCall(dir fsapi.Ino) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since, v.locking = v.now(), dir
	v.breakCycleLocked()
}

// sendInode invalidates one inode. It is no error if the kernel does not have the inode. If it does, the repeat
// is cancelled: the kernel then discards replies in flight by itself, and a repeat could make it discard a
// later reply that a lock holder needs.
func (v *invalidator) sendInode(i fsapi.Ino, s span) {
	off, length := s.off, s.end-s.off
	switch s.end {
	case 0:
		off = -1
	case toEnd:
		length = 0
	}
	v.beginKernelCall(0)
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

// sendName invalidates one entry. If the kernel had the entry, no lookup from before the change can still be in
// flight, so the repeat is cancelled.
func (v *invalidator) sendName(e entry, removedDir fsapi.Ino) {
	v.beginKernelCall(e.dir)
	found := removedDir != 0 && v.k.DeleteNotify(uint64(e.dir), uint64(removedDir), e.name).Ok() ||
		v.k.EntryNotify(uint64(e.dir), e.name).Ok()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since, v.locking = time.Time{}, 0
	if _, again := v.pending.names[e]; found && !again {
		delete(v.repeat.names, e)
	}
}

// expireName has the kernel look one entry up again.
func (v *invalidator) expireName(e entry) fuse.Status {
	v.beginKernelCall(e.dir)
	st := v.k.ExpireNotify(uint64(e.dir), e.name)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.since, v.locking = time.Time{}, 0
	return st
}

// awaitInode waits up to openWait until no invalidation of ino is outstanding, and reports whether none is (K2).
func (v *invalidator) awaitInode(ino fsapi.Ino) bool {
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

// trusted reports whether an inode's last change, at ctime, was clearly before the first dropped invalidation,
// so that its cached pages are still valid (K3).
func (v *invalidator) trusted(ctime time.Time) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.lostSince.IsZero() || ctime.Before(v.lostSince.Add(-time.Second))
}

// batchLocked returns the number of the last outstanding batch for which has returns true, or 0. REQUIRES v.mu.
func (v *invalidator) batchLocked(has func(*invalidations) bool) uint64 {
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
		var timeout <-chan time.Time
		if left := stuck; stuck > 0 {
			if !v.since.IsZero() {
				left -= v.now().Sub(v.since)
			}
			if left <= 0 {
				return false
			}
			timeout = v.after(left)
		}
		sent, ended := v.sent.Next(), false
		v.mu.Unlock()
		select {
		case <-sent:
		case <-timeout:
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

// settle waits until all invalidations that were queued before the call have been sent.
func (v *invalidator) settle(ctx context.Context) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.awaitLocked(ctx, v.batchLocked((*invalidations).due), 0) {
		return nil
	}
	return ctx.Err()
}

// catchUp waits for all queued invalidations after a lock on ino was granted (K5), since the lock may guard
// other files too. If the queue is stuck, catchUp invalidates at least the locked file itself.
func (v *invalidator) catchUp(ctx context.Context, ino fsapi.Ino) {
	v.mu.Lock()
	if s, ok := v.repeat.inodes[ino]; ok { // repeat it now: the file is open, so the racing reply has been processed
		v.pending.inode(ino, s)
		v.waiting.Store(true)
		v.kick()
	}
	done := v.awaitLocked(ctx, v.batchLocked((*invalidations).due), stuckAfter)
	if !done {
		v.wroteLocked(ino, toEnd)
	}
	v.mu.Unlock()
	if !done {
		v.k.InodeNotify(uint64(ino), 0, 0)
	}
}
