package local

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// TrashEntry is one deleted file, symlink or directory.
type TrashEntry = meta.TrashEntry

const (
	reclaimStep = 1000 // records that one transaction releases
	trashStep   = 256  // entries of the trash that one transaction drops
	trashCheck  = time.Minute

	// reclaimPause is how long removed files gather, so that those which are removed
	// one after another are released in one transaction.
	reclaimPause = 100 * time.Millisecond
)

// janitor releases storage of what was removed, deleted snapshots among it, and
// expires the trash.
func (fs *FS) janitor() {
	if !fs.readOnly() {
		fs.undeletes.goOn(fs)
	}
	look := fs.o.Clock.After(trashCheck) // it goes on while storage is released
	for {
		fs.reclaimer.drainReclaim()
		fs.reclaimer.drainSnapshots()
		select {
		case <-fs.stop:
			return
		case <-fs.reclaimer.expireLingering():
		case <-fs.reclaimer.reclaim:
			if !fs.reclaimer.gatherRemoved() {
				return
			}
			fs.reclaimer.orphans.dropClosed(&fs.reclaimer)
		case <-look:
			look = fs.o.Clock.After(trashCheck)
			if fs.readOnly() {
				continue
			}
			fs.undeletes.tend(fs)
			if err := fs.requests.sweep(); err != nil {
				fs.o.Log.Warn("old requests of NFS clients could not be deleted", "err", err)
			}
			if err := fs.o.Meta.ExpireTombstones(fs.ctx, fs.vol); err != nil {
				fs.o.Log.Warn("tombstones of removed names could not be deleted; retrying", "err", err)
			}
			if err := cmp.Or(fs.commitDue(fs.ctx), fs.o.Meta.KeepRetentionClock(fs.ctx)); err != nil {
				fs.o.Log.Warn("files could not be put under retention; retrying", "err", err)
			}
		}
	}
}

func (fs *reclaimer) wakeReclaim() {
	select {
	case fs.reclaim <- struct{}{}:
	default:
	}
}

// gatherRemoved waits for more to be removed; false where the volume is closed. Who
// asked to wake the janitor until it returns need not ask again.
func (fs *reclaimer) gatherRemoved() bool {
	select {
	case <-fs.stop:
		return false
	case <-fs.o.Clock.After(reclaimPause):
	}
	select {
	case <-fs.reclaim:
	default:
	}
	return true
}

// Release returns when the storage of files and snapshots that were deleted before the call is given up. The janitor
// would do it a moment later. A frozen volume gives up snapshots only. Safe for concurrent use.
func (fs *FS) Release() {
	if fs.o.ReadOnly {
		return
	}
	fs.reclaimer.orphans.drop(&fs.reclaimer)
	fs.reclaimer.drainReclaim()
	fs.reclaimer.drainSnapshots()
}

// drainReclaim releases storage until nothing waits.
func (fs *reclaimer) drainReclaim() {
	for !fs.readOnly() {
		select {
		case <-fs.stop:
			return
		default:
		}
		var more bool
		_, err := fs.updateShared(func(tx *meta.Tx) (err error) {
			more, err = tx.Reclaim(reclaimStep)
			return err
		})
		if err != nil {
			fs.o.Log.Warn("storage of removed files could not be released; retrying", "err", err)
			return
		}
		if !more {
			return
		}
	}
}

// orphans are inodes whose last handle was closed, to be handed to Reclaim.
type orphans struct {
	dropping sync.Mutex // held while they are handed over; before mu

	mu   sync.Mutex
	inos []fsapi.Ino // guarded by mu
}

func (o *orphans) add(fs *reclaimer, ino fsapi.Ino) {
	o.mu.Lock()
	o.inos = append(o.inos, ino)
	o.mu.Unlock()
	fs.wakeReclaim()
}

// drop is dropClosed for a caller that needs the space now: replaced files linger no longer.
func (o *orphans) drop(fs *reclaimer) {
	fs.lingering.end(func(time.Time) bool { return true })
	o.dropClosed(fs)
}

// dropClosed returns when all that were added before the call count no more.
func (o *orphans) dropClosed(fs *reclaimer) {
	o.dropping.Lock()
	defer o.dropping.Unlock()
	if fs.readOnly() {
		return
	}
	o.mu.Lock()
	inos := o.inos
	o.inos = nil
	o.mu.Unlock()
	if len(inos) == 0 {
		return
	}
	if err := fs.dropInos(inos, (*meta.Tx).DropOrphan); err != nil {
		fs.o.Log.Warn("unlinked files stay until the next start", "count", len(inos), "err", err)
	}
}

// dropInos hands inodes to Reclaim. Those that are gone already do not matter.
func (fs *reclaimer) dropInos(inos []fsapi.Ino, drop func(*meta.Tx, fsapi.Ino) error) error {
	for len(inos) > 0 {
		k := min(len(inos), trashStep)
		fs.gate.RLock()
		err := fs.dropStep(inos[:k], drop)
		fs.gate.RUnlock()
		if err != nil {
			return err
		}
		inos = inos[k:]
	}
	return nil
}

// dropStep is dropInos in one transaction. REQUIRES gate.
func (fs *reclaimer) dropStep(inos []fsapi.Ino, drop func(*meta.Tx, fsapi.Ino) error) error {
	if len(inos) == 0 {
		return nil
	}
	_, err := fs.update(func(tx *meta.Tx) error {
		for _, ino := range inos {
			err := drop(tx, ino)
			if k := fsapi.KindOf(err); err != nil && k != fsapi.Stale && k != fsapi.NotExist {
				return err
			}
		}
		return nil
	})
	return err
}

// dropOrphans drops what a process left that ended with files open and
// unlinked, unless it is open again.
func (fs *reclaimer) dropOrphans() error {
	var after fsapi.Ino
	for {
		var inos []fsapi.Ino
		err := fs.view(fs.ctx, func(tx *meta.Tx) (err error) {
			inos, err = tx.Orphans(after, trashStep)
			return err
		})
		if err != nil || len(inos) == 0 {
			return err
		}
		after = inos[len(inos)-1]
		unused := slices.DeleteFunc(inos, fs.inUse)
		if err := fs.dropInos(unused, (*meta.Tx).DropOrphan); err != nil {
			return err
		}
	}
}

// inUse reports whether an inode without names is open. One that is not is gone from then on.
func (fs *reclaimer) inUse(ino fsapi.Ino) bool {
	n := fs.names.nodes.peek(ino)
	if n == nil {
		return false
	}
	defer n.release()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.opens > 0 {
		return true
	}
	fs.writeback.endLocked(n)
	return false
}

// eachTrash calls fn for pages of the trash, oldest first, until it returns
// false.
func (fs *reclaimer) eachTrash(ctx context.Context, fn func([]meta.TrashEntry) (more bool, err error)) error {
	var after *meta.TrashEntry
	for {
		var page []meta.TrashEntry
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			page, err = tx.Trash(after, trashStep)
			return err
		})
		if err != nil || len(page) == 0 {
			return err
		}
		after = &page[len(page)-1]
		if more, err := fn(page); err != nil || !more {
			return err
		}
	}
}

// expireTrash drops what expired by now, but for what is being restored.
func (fs *reclaimer) expireTrash(ctx context.Context, now time.Time, busy []undeletePlan) (int, error) {
	return fs.dropTrash(ctx, func(e *meta.TrashEntry) bool {
		for i := range busy {
			if busy[i].spans(e) {
				return false
			}
		}
		return !e.Expires.After(now)
	})
}

// dropTrash drops what pick picks, unless it is open: that is left for the next
// time.
func (fs *reclaimer) dropTrash(ctx context.Context, pick func(*meta.TrashEntry) bool) (count int, err error) {
	// Removed names go first, while it is known where they were.
	if count, err = fs.dropUnlinked(ctx, pick); err != nil {
		return count, err
	}
	err = fs.eachTrash(ctx, func(page []meta.TrashEntry) (bool, error) {
		fs.gate.RLock()
		defer fs.gate.RUnlock()
		var nodes []*node
		var inos []fsapi.Ino
		defer func() {
			for _, n := range nodes {
				n.ns.Unlock()
				n.release()
			}
		}()
		for i := range page {
			if !pick(&page[i]) {
				continue
			}
			n, err := fs.names.node(ctx, page[i].Ino)
			if err != nil {
				continue // somebody else dropped it
			}
			if !n.ns.TryLock() { // it is being opened or restored
				n.release()
				continue
			}
			nodes = append(nodes, n)
			if n.droppable() {
				inos = append(inos, n.ino)
			}
		}
		if err := fs.dropStep(inos, (*meta.Tx).TrashDrop); err != nil {
			return false, err
		}
		for _, n := range nodes {
			n.mu.Lock()
			if n.opens == 0 && n.in.Flags&meta.Trashed != 0 {
				fs.writeback.endLocked(n)
			}
			n.mu.Unlock()
		}
		count += len(inos)
		return true, nil
	})
	if count > 0 {
		fs.wakeReclaim()
	}
	return count, err
}

// dropUnlinked forgets removed names that pick picks.
func (fs *reclaimer) dropUnlinked(ctx context.Context, pick func(*meta.TrashEntry) bool) (count int, err error) {
	for {
		var list []meta.TrashEntry
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			list, err = tx.Unlinked(reclaimStep, pick)
			return err
		})
		if err == nil && len(list) > 0 {
			_, err = fs.updateShared(func(tx *meta.Tx) error { return tx.DropUnlinked(list) })
		}
		if err != nil || len(list) == 0 {
			return count, err
		}
		count += len(list)
	}
}

// droppable reports whether n is in the trash and not open.
func (n *node) droppable() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.opens == 0 && n.in.Flags&meta.Trashed != 0
}

// Trash lists up to limit entries (0: all), the oldest first.
func (fs *FS) Trash(ctx context.Context, limit int) (entries []TrashEntry, more bool, err error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return nil, false, err
	}
	err = fs.reclaimer.eachTrash(ctx, func(page []meta.TrashEntry) (bool, error) {
		for _, e := range page {
			if limit > 0 && len(entries) == limit {
				more = true
				return false, nil
			}
			fs.freshenTrash(&e)
			entries = append(entries, e)
		}
		return true, nil
	})
	return entries, more, err
}

// freshenTrash puts what is in memory of a deleted inode over what is stored:
// it may have data that is not stored yet.
func (fs *FS) freshenTrash(e *TrashEntry) {
	if a, ok := fs.names.nodes.getattr(e.Ino); ok {
		e.Attr = a
	}
}

// EmptyTrash drops one entry (ino not 0), or those deleted before a time,
// or (zero) all. Files that are open stay until later. The result counts
// what was dropped.
func (fs *FS) EmptyTrash(ctx context.Context, ino fsapi.Ino, before time.Time) (int, error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return 0, err
	}
	return fs.reclaimer.dropTrash(ctx, func(e *meta.TrashEntry) bool {
		if ino != 0 {
			return e.Ino == ino
		}
		return before.IsZero() || e.Deleted.Before(before)
	})
}

// makeParents makes the directories of a path that are not there. One that is
// in the trash is not restored for it: a new one takes its place.
func (fs *FS) makeParents(ctx context.Context, c *fsapi.Cred, names []string) (fsapi.Ino, error) {
	dir := fsapi.RootIno
	for _, name := range names {
		a, err := fs.Lookup(ctx, c, dir, name)
		if err != nil && fsapi.KindOf(err) == fsapi.NotExist {
			a, err = fs.Mknod(ctx, c, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
		}
		if err != nil {
			return 0, err
		}
		dir = a.Ino
	}
	return dir, nil
}
