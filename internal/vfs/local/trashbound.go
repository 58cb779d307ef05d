package local

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The trash does not count towards the quotas of directories, users and groups, so that deleting frees quota at once.
// Writing and deleting in turn must still not fill the store. So what one deleter has in the trash from under one quota
// (a meta.TrashScope) may be as large as that quota, and beyond that its oldest entries are purged.
//
//   - Each deleter has a scope of their own, so nobody can push another person's deletions out of the trash.
//   - An entry stays while its scope is no larger than the usage was at its deletion. So a tree that exceeded its
//     quota can be deleted and restored whole.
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

	trimMu sync.Mutex // serializes trim; taken before restorer.mu

	mu    sync.Mutex                      // taken below node.mu and above nothing
	rooms map[meta.TrashScope]*trashRoom  // of the scopes that have been measured; guarded by mu
	due   map[meta.TrashScope]bool        // to be measured; guarded by mu
	open  map[fsapi.Ino][]meta.TrashBound // files that were open when they were deleted, and still are; guarded by mu
}

// trashRoom is how much a scope may grow before it is measured again.
type trashRoom struct {
	quota     meta.Quota
	left      fsapi.Usage
	measuring bool // left is only the negated growth since the measurement began
}

func (r *trashRoom) isUsedUp() bool {
	return !r.measuring && (r.quota.Bytes > 0 && r.left.Bytes < 0 || r.quota.Inodes > 0 && r.left.Inodes < 0)
}

// trashCharge is what an inode adds to the trash, beyond its data.
type trashCharge struct {
	bounds    []meta.TrashBound
	attrBytes int64
}

// chargeTrash indexes an inode that loses a name in meta.UnlinkToTrash mode, if that name is its last.
func (x *txOp) chargeTrash(u *inodeUse, in *meta.Inode) (err error) {
	if in.Nlink == 1 || in.Type == fsapi.TypeDirectory {
		u.trash.bounds, u.trash.attrBytes, err = meta.IndexTrash(x.tx, in, cmp.Or(x.c.Account, uint64(x.c.Uid)))
	}
	return err
}

// deleted notes an inode that a committed mutation has moved to the trash.
func (t *trashTrimmer) deleted(u *inodeUse) {
	bytes, open := u.in.Used, false
	if n := u.n; n != nil {
		n.mu.RLock()
		defer n.mu.RUnlock() // so that fileClosed comes after this
		bytes, open = n.attrLocked().Used, n.opens > 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if open {
		t.open[u.ino] = u.trash.bounds
	}
	t.growLocked(u.trash.bounds, fsapi.Usage{Bytes: bytes + u.trash.attrBytes, Inodes: 1})
}

// fileClosed notes the last close of a file in the trash, which may have been written since its deletion. REQUIRES n.mu.
func (t *trashTrimmer) fileClosed(n *node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if bounds, ok := t.open[n.ino]; ok {
		delete(t.open, n.ino)
		t.growLocked(bounds, fsapi.Usage{Bytes: n.attrLocked().Used})
	}
}

func (t *trashTrimmer) growLocked(bounds []meta.TrashBound, by fsapi.Usage) {
	for _, b := range bounds {
		r := t.rooms[b.TrashScope]
		if r != nil {
			r.left.Bytes -= by.Bytes
			r.left.Inodes -= by.Inodes
		}
		if r == nil || r.quota != b.Quota || r.isUsedUp() {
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
	room := &trashRoom{measuring: true}
	err := t.view(t.ctx, func(tx *meta.Tx) (err error) {
		room.quota, err = s.ReadQuota(tx)
		return err
	})
	if err != nil {
		return err
	}
	t.mu.Lock()
	if len(t.rooms) > maxCachedQuotas {
		clear(t.rooms)
	}
	t.rooms[s] = room
	delete(t.due, s)
	t.mu.Unlock()

	q := room.quota
	size, err := t.measure(s)
	if err == nil {
		size, err = t.purgeOldest(s, q, size, restoring)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	room.measuring = false
	room.left.Bytes += max(q.Bytes-size.Bytes, 0) + q.Bytes/trashSlack
	room.left.Inodes += max(q.Inodes-size.Inodes, 0) + q.Inodes/trashSlack
	if err != nil || room.isUsedUp() { // then the janitor was woken by the purge, or will be by its next tick
		t.due[s] = true
	}
	return err
}

// forEachPage calls fn for pages of a scope, oldest first, until it returns false. Bytes includes dirty data.
func (t *trashTrimmer) forEachPage(s meta.TrashScope, fn func([]meta.ScopedTrashEntry) (more bool, err error)) error {
	var after *meta.ScopedTrashEntry
	for !t.closed.Load() {
		var page []meta.ScopedTrashEntry
		err := t.view(t.ctx, func(tx *meta.Tx) (err error) {
			page, err = s.Entries(tx, after, trashEntriesPerTx)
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
		after = &page[len(page)-1]
		if more, err := fn(page); err != nil || !more {
			return err
		}
	}
	return t.errClosed()
}

// measure returns the size of a scope, and drops the entries that have left the trash from its index.
func (t *trashTrimmer) measure(s meta.TrashScope) (size fsapi.Usage, err error) {
	err = t.forEachPage(s, func(page []meta.ScopedTrashEntry) (more bool, err error) {
		anyGone := false
		for _, e := range page {
			if anyGone = anyGone || e.Gone; !e.Gone {
				size.Bytes += e.Bytes
				size.Inodes++
			}
		}
		if anyGone {
			_, err = t.updateShared(func(tx *meta.Tx) error { return s.DropGone(tx, page) })
		}
		return true, err
	})
	return size, err
}

// purgeOldest brings a scope of a size within q, and returns its new size. An open file cannot be purged, but counts as
// if it were: newer entries must not go in its place.
func (t *trashTrimmer) purgeOldest(s meta.TrashScope, q meta.Quota, size fsapi.Usage, restoring []undeletePlan) (fsapi.Usage, error) {
	err := t.forEachPage(s, func(page []meta.ScopedTrashEntry) (more bool, err error) {
		var inos []fsapi.Ino
		more = true
		for _, e := range page {
			if e.Gone || isBeingRestored(restoring, &TrashEntry{Deleted: e.Deleted}) {
				continue
			}
			manyBytes := q.Bytes > 0 && size.Bytes > max(q.Bytes, e.Held.Bytes)
			manyInodes := q.Inodes > 0 && size.Inodes > max(q.Inodes, e.Held.Inodes)
			if more = manyBytes || manyInodes; !more {
				break
			}
			if manyInodes || e.Bytes > 0 { // a directory frees no bytes, and may be the way to newer entries
				inos = append(inos, e.Ino)
				size.Bytes -= e.Bytes
				size.Inodes--
			}
		}
		_, err = t.reclaimer.purgeInodes(t.ctx, inos)
		return more, err
	})
	return size, err
}
