package local

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The trash does not count towards the quotas of directories, users and groups, so that deleting frees quota at once.
// Writing and deleting in turn must still not fill the store. So what one deleter has in the trash from under one quota
// (a meta.TrashScope) may be as large as that quota, and beyond that a deletion evicts earlier ones (trashevict.go).
//
//   - Each deleter has a scope of their own, so nobody can push another person's deletions out of the trash.
//   - A deletion never waits for this, nor fails by it. The janitor trims, and so does a writer who has used up the
//     headroom of a quota, who therefore cannot outrun it.

// trashSlack is the part of its quota (1/16) by which a scope may grow beyond it before it is measured again. That
// bounds the reads per deleted byte.
const trashSlack = 16

// trashTrimmer keeps each scope of the trash within its bound. Safe for concurrent use.
type trashTrimmer struct {
	*volume
	reclaimer *reclaimer
	restorer  *trashRestorer

	trimMu   sync.Mutex                         // serializes trim; taken before restorer.mu
	evicted  map[meta.TrashScope]evictionReport // not logged yet; guarded by trimMu
	loggedAt time.Time                          // guarded by trimMu

	mu    sync.Mutex                     // taken below node.mu and above nothing
	rooms map[meta.TrashScope]*trashRoom // of the scopes that have grown; guarded by mu
	due   map[meta.TrashScope]bool       // to be measured; guarded by mu
	open  map[fsapi.Ino]trashCharge      // files that were open when they were deleted, and still are; guarded by mu
}

// trashRoom is how much a scope may grow before it is measured again, and how it has grown. Without it, as after a
// restart or a change of the quota, the scope keeps what it has.
type trashRoom struct {
	quota     meta.Quota
	left      fsapi.Usage
	measuring bool // left is only the negated growth since the measurement began
	classes   [meta.TrashClasses]trashGrowth
}

func (r *trashRoom) isUsedUp() bool {
	noBytesLeft := r.quota.Bytes > 0 && r.left.Bytes < 0
	noInodesLeft := r.quota.Inodes > 0 && r.left.Inodes < 0
	return !r.measuring && (noBytesLeft || noInodesLeft)
}

// trashCharge is what an inode adds to the trash.
type trashCharge struct {
	bounds    []meta.TrashBound
	class     meta.TrashClass
	changed   time.Time // it has had its size since then
	attrBytes int64
	dataBytes int64 // set by deleted
}

// chargeTrash indexes an inode that loses a name in meta.UnlinkToTrash mode, if that name is its last.
func (x *txOp) chargeTrash(u *inodeUse, in *meta.Inode) (err error) {
	c, isDir := &u.trash, in.Type == fsapi.TypeDirectory
	if in.Nlink != 1 && !isDir {
		return nil
	}
	c.class = meta.TrashClassOf(x.tx.Now().Sub(in.Btime))
	if _, writers := x.m.fs.trashTrimmer.handles(in.Ino); !isDir && (u.replaced || writers) {
		c.class = meta.TrashChurn
	}
	c.bounds, c.attrBytes, err = meta.IndexTrash(x.tx, in, cmp.Or(x.c.Account, uint64(x.c.Uid)), c.class)
	if c.changed = in.Btime; !isDir || c.attrBytes > 0 { // rm -r changes a directory by emptying it
		c.changed = maxTime(in.Btime, in.Ctime)
	}
	return err
}

// handles reports whether a file is open, and whether for writing.
func (t *trashTrimmer) handles(ino fsapi.Ino) (open, writers bool) {
	n := t.reclaimer.names.nodes.pinCached(ino)
	if n == nil {
		return false, false
	}
	defer n.unpin()
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.opens > 0, n.writers > 0
}

// deleted notes an inode that a committed mutation has moved to the trash.
func (t *trashTrimmer) deleted(u *inodeUse) {
	c, open := u.trash, false
	c.dataBytes = u.in.Used
	if n := u.n; n != nil {
		n.mu.RLock()
		defer n.mu.RUnlock() // so that fileClosed comes after this
		c.dataBytes, open = n.attrLocked().Used, n.opens > 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if open {
		t.open[u.ino] = c
	}
	t.growLocked(&c, fsapi.Usage{Bytes: c.dataBytes + c.attrBytes, Inodes: 1}, 0)
}

// fileClosed notes the last close of a file in the trash, which may have been written since its deletion. REQUIRES n.mu.
func (t *trashTrimmer) fileClosed(n *node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c, ok := t.open[n.ino]; ok {
		delete(t.open, n.ino)
		grown := max(n.attrLocked().Used-c.dataBytes, 0)
		if grown > 0 {
			c.changed = t.now()
		}
		t.growLocked(&c, fsapi.Usage{Bytes: grown}, c.dataBytes)
	}
}

// growLocked adds to the scopes of c. Bytes that were closed use up room too, since they can be evicted now.
func (t *trashTrimmer) growLocked(c *trashCharge, by fsapi.Usage, closed int64) {
	for _, b := range c.bounds {
		r := t.rooms[b.TrashScope]
		if r == nil || r.quota != b.Quota {
			r = &trashRoom{quota: b.Quota}
			t.rooms[b.TrashScope] = r
		}
		r.classes[c.class].add(by, c.changed, t.now(), r.quota)
		r.left.Bytes -= by.Bytes + closed
		r.left.Inodes -= by.Inodes
		if r.isUsedUp() {
			t.due[b.TrashScope] = true
			t.reclaimer.wakeReclaim()
		}
	}
}

// trim purges what exceeds the bounds. While the trash is being restored or expired, it leaves that to a later call. The
// caller must hold neither the gate nor a lock of a node.
func (t *trashTrimmer) trim() {
	t.trimMu.Lock()
	defer t.trimMu.Unlock()
	defer t.logEvictions()
	t.mu.Lock()
	due := slices.Collect(maps.Keys(t.due))
	t.mu.Unlock()
	if len(due) == 0 || t.readOnly() || !t.restorer.mu.TryLock() {
		return
	}
	defer t.restorer.mu.Unlock()
	plans, err := t.restorer.loadPlans(t.volume)
	if err == nil {
		plans = slices.DeleteFunc(plans, func(p undeletePlan) bool { return !p.Ended.IsZero() && !p.isLost() })
		for _, s := range due {
			err = cmp.Or(err, t.trimScope(s, plans))
		}
	}
	if err != nil && !t.closed.Load() {
		t.o.Log.Warn("the trash could not be kept within its quotas; retrying", "err", err)
	}
}

// trimScope measures a scope, purges its excess and gives it a new room. It keeps what unfinished restores need.
func (t *trashTrimmer) trimScope(s meta.TrashScope, restoring []undeletePlan) error {
	var q meta.Quota
	err := t.view(t.ctx, func(tx *meta.Tx) (err error) {
		q, err = s.ReadQuota(tx)
		return err
	})
	if err != nil {
		return err
	}
	t.mu.Lock()
	room := t.rooms[s]
	if room == nil || room.quota != q {
		room = &trashRoom{quota: q}
	}
	if len(t.rooms) > maxCachedQuotas {
		maps.DeleteFunc(t.rooms, func(s meta.TrashScope, _ *trashRoom) bool { return !t.due[s] })
	}
	t.rooms[s] = room
	delete(t.due, s)
	grown := room.classes
	room.left, room.measuring = fsapi.Usage{}, true
	for i := range room.classes {
		room.classes[i].added, room.classes[i].overQuota = fsapi.Usage{}, false
	}
	t.mu.Unlock()

	ev := eviction{t: t, scope: s, quota: q, restoring: restoring, deletions: map[meta.DeletionID]*scopedDeletion{}}
	for class := meta.TrashClass(0); class < meta.TrashClasses && err == nil; class++ {
		err = ev.measure(class)
	}
	for class := meta.TrashClasses; class > 0 && err == nil; {
		class--
		err = ev.trimClass(class, &grown[class])
	}
	size := ev.size

	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range grown {
		room.classes[i].pending = grown[i].pending
	}
	room.measuring = false
	room.left.Bytes += max(q.Bytes-size.Bytes, 0) + q.Bytes/trashSlack
	room.left.Inodes += max(q.Inodes-size.Inodes, 0) + q.Inodes/trashSlack
	if err != nil || room.isUsedUp() { // then the janitor was woken by the purge, or will be by its next tick
		t.due[s] = true
	}
	return err
}

// scopedEntry is an entry of a scope, with its deletion.
type scopedEntry struct {
	meta.ScopedTrashEntry
	deletion meta.DeletionID
	alone    bool
}

// forEachPage calls fn for pages of a class, oldest first, until it returns false. Bytes includes dirty data.
func (ev *eviction) forEachPage(class meta.TrashClass, fn func([]scopedEntry) (more bool, err error)) error {
	t := ev.t
	var after *meta.ScopedTrashEntry
	for !t.closed.Load() {
		var page []scopedEntry
		err := t.view(t.ctx, func(tx *meta.Tx) error {
			list, err := ev.scope.Entries(tx, class, after, trashEntriesPerTx)
			page = make([]scopedEntry, len(list))
			for i := 0; i < len(list) && err == nil; i++ {
				var in meta.TrashedInode
				if !list[i].Gone {
					in, err = ev.finder.Describe(tx, list[i].Ino)
				}
				page[i] = scopedEntry{list[i], in.Deletion, in.IsAlone()}
			}
			return err
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			if a, ok := t.reclaimer.names.nodes.cachedAttr(page[i].Ino); ok {
				page[i].Bytes = max(page[i].Bytes, a.Used)
			}
		}
		after = &page[len(page)-1].ScopedTrashEntry
		if more, err := fn(page); err != nil || !more {
			return err
		}
	}
	return t.errClosed()
}

// measure finds the size and the deletions of a class, and drops the entries that have left the trash from its index.
func (ev *eviction) measure(class meta.TrashClass) error {
	return ev.forEachPage(class, func(page []scopedEntry) (more bool, err error) {
		var gone []meta.ScopedTrashEntry
		for i := range page {
			e := &page[i]
			if e.Gone {
				gone = append(gone, e.ScopedTrashEntry)
				continue
			}
			if addUsage(&ev.classes[class], e.Bytes, 1); !e.alone {
				if ev.deletions[e.deletion] == nil {
					ev.deletions[e.deletion] = &scopedDeletion{}
				}
				ev.deletions[e.deletion].add(e)
			}
		}
		if len(gone) > 0 {
			err = ev.t.updateShared(func(tx *meta.Tx) error { return ev.scope.DropGone(tx, gone) })
		}
		return true, err
	})
}
