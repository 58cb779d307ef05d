package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// TrashEntry is one deleted file, symlink or directory.
type TrashEntry = meta.TrashEntry

const (
	reclaimRecordsPerTx = 1000 // records that one transaction releases
	trashEntriesPerTx   = 256  // entries of the trash that one transaction drops
	janitorInterval     = time.Minute

	// reclaimPause delays reclamation, so that consecutive removals share one transaction.
	reclaimPause = 100 * time.Millisecond
)

// runJanitor frees the storage of removed files and deleted snapshots until the volume is closed. Periodically it also
// expires the trash, abandoned uploads, request records and tombstones, and applies automatic retention. It never frees
// an open file.
func (fs *FS) runJanitor() {
	ctx, cancel := context.WithCancel(fs.ctx)
	defer cancel()
	go func() { <-fs.stop; cancel() }() // a survey of a large trash must not delay Close
	if !fs.readOnly() {
		fs.trashRestorer.resumePlans(fs)
	}
	removeAbandonedUploads(fs)
	tick := fs.o.Clock.After(janitorInterval) // not reset by other wake-ups
	if !fs.readOnly() {
		_ = meta.SurveyTrash(ctx, fs.o.Meta, fs.vol) // else the first expiry does it, and logs its error
	}
	for {
		fs.trashTrimmer.trim()
		fs.reclaimer.surplusCopies.purge(&fs.reclaimer)
		fs.reclaimer.reclaimInodes()
		fs.reclaimer.reclaimSnapshots()
		select {
		case <-fs.stop:
			return
		case <-fs.reclaimer.expireLingering():
		case <-fs.reclaimer.wake:
			if !fs.reclaimer.awaitMoreRemovals() {
				return
			}
			fs.reclaimer.orphans.dropClosed(&fs.reclaimer)
		case <-tick:
			tick = fs.o.Clock.After(janitorInterval)
			if fs.readOnly() {
				continue
			}
			fs.trashRestorer.resumeAndExpire(fs)
			if err := cmp.Or(meta.ExpireTrashIndex(fs.ctx, fs.o.Meta, fs.vol), fs.reclaimer.expireEvictions()); err != nil {
				fs.o.Log.Warn("the index of the trash could not be cleaned up; retrying", "err", err)
			}
			removeAbandonedUploads(fs)
			fs.expireAttachments()
			if err := fs.requests.deleteExpired(); err != nil {
				fs.o.Log.Warn("old requests of NFS clients could not be deleted", "err", err)
			}
			if err := fs.o.Meta.ExpireTombstones(fs.ctx, fs.vol); err != nil {
				fs.o.Log.Warn("tombstones of removed names could not be deleted; retrying", "err", err)
			}
			if err := meta.SaveDateCorrection(fs.ctx, fs.o.Meta, 24*time.Hour); err != nil {
				fs.o.Log.Warn("a jump of the date could not be recorded; retrying", "err", err)
			}
			if err := fs.applyDueRetention(fs.ctx); err != nil {
				fs.o.Log.Warn("files could not be put under retention; retrying", "err", err)
			}
		}
	}
}

func (r *reclaimer) wakeReclaim() { chans.Wake(r.wake) }

// awaitMoreRemovals waits for reclaimPause and consumes any wake-up sent meanwhile. It returns false if the volume is closed.
func (r *reclaimer) awaitMoreRemovals() bool {
	select {
	case <-r.stop:
		return false
	case <-r.o.Clock.After(reclaimPause):
	}
	select {
	case <-r.wake:
	default:
	}
	return true
}

// ReclaimNow frees the storage of the files and snapshots deleted before the call, without waiting for the janitor. A
// frozen volume frees only snapshots. Safe for concurrent use.
func (fs *FS) ReclaimNow() {
	if fs.o.ReadOnly {
		return
	}
	fs.reclaimer.orphans.dropAll(&fs.reclaimer)
	fs.trashTrimmer.trim()
	fs.reclaimer.reclaimInodes()
	fs.reclaimer.reclaimSnapshots()
}

// reclaimInodes frees the records of all deleted inodes, in bounded transactions.
func (r *reclaimer) reclaimInodes() {
	for !r.readOnly() {
		if chans.IsClosed(r.stop) {
			return
		}
		var more bool
		err := r.updateShared(func(tx *meta.Tx) (err error) {
			more, err = tx.Reclaim(reclaimRecordsPerTx)
			return err
		})
		if err != nil {
			r.o.Log.Warn("storage of removed files could not be released; retrying", "err", err)
			return
		}
		if !more {
			return
		}
	}
}

// closedOrphans queues the unlinked inodes whose last handle was closed, for deletion.
type closedOrphans struct {
	dropMu sync.Mutex // held while they are deleted; taken before mu

	mu   sync.Mutex
	inos []fsapi.Ino // guarded by mu
}

func (o *closedOrphans) add(fs *reclaimer, ino fsapi.Ino) {
	o.mu.Lock()
	o.inos = append(o.inos, ino)
	o.mu.Unlock()
	fs.wakeReclaim()
}

// dropAll is dropClosed for a caller that needs the space now. It also drops lingering replaced files.
func (o *closedOrphans) dropAll(fs *reclaimer) {
	fs.lingering.closeExpired(func(time.Time) bool { return true })
	o.dropClosed(fs)
}

// dropClosed deletes the orphans queued before the call, which then no longer count as usage.
func (o *closedOrphans) dropClosed(fs *reclaimer) {
	o.dropMu.Lock()
	defer o.dropMu.Unlock()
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

// dropInos calls drop for each inode, in bounded transactions. It ignores inodes that are already deleted.
func (r *reclaimer) dropInos(inos []fsapi.Ino, drop func(*meta.Tx, fsapi.Ino) error) error {
	for len(inos) > 0 {
		k := min(len(inos), trashEntriesPerTx)
		r.gate.RLock()
		err := r.dropStep(inos[:k], drop, nil)
		r.gate.RUnlock()
		if err != nil {
			return err
		}
		inos = inos[k:]
	}
	return nil
}

// dropStep is dropInos in one transaction, which begins with first unless that is nil. REQUIRES gate.
func (r *reclaimer) dropStep(inos []fsapi.Ino, drop func(*meta.Tx, fsapi.Ino) error, first func(*meta.Tx) error) error {
	if len(inos) == 0 {
		return nil
	}
	_, err := r.update(func(tx *meta.Tx) error {
		if first != nil {
			if err := first(tx); err != nil {
				return err
			}
		}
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

// dropOrphans deletes the unlinked files that were open when an earlier process ended, unless they have been reopened.
func (r *reclaimer) dropOrphans() error {
	var after fsapi.Ino
	for {
		var inos []fsapi.Ino
		err := r.view(r.ctx, func(tx *meta.Tx) (err error) {
			inos, err = tx.Orphans(after, trashEntriesPerTx)
			return err
		})
		if err != nil || len(inos) == 0 {
			return err
		}
		after = inos[len(inos)-1]
		unused := slices.DeleteFunc(inos, r.keepIfOpen)
		if err := r.dropInos(unused, (*meta.Tx).DropOrphan); err != nil {
			return err
		}
	}
}

// keepIfOpen reports whether an orphan is open. Otherwise it marks the node deleted, so that it cannot be opened any more.
func (r *reclaimer) keepIfOpen(ino fsapi.Ino) bool {
	n := r.names.nodes.pinCached(ino)
	if n == nil {
		return false
	}
	defer n.unpin()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.opens > 0 {
		return true
	}
	r.writeback.markDeletedLocked(n)
	return false
}

// forEachTrashPage calls fn for pages of the trash, oldest first, until it returns
// false.
func (r *reclaimer) forEachTrashPage(ctx context.Context, fn func([]meta.TrashEntry) (more bool, err error)) error {
	var after *meta.TrashEntry
	for {
		var page []meta.TrashEntry
		err := r.view(ctx, func(tx *meta.Tx) (err error) {
			page, err = tx.ListTrash(after, trashEntriesPerTx)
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

// expireTrash purges the entries that have expired, except those that an unfinished restore needs.
func (r *reclaimer) expireTrash(ctx context.Context, restoring []undeletePlan) error {
	return meta.ExpireTrash(ctx, r.o.Meta, r.vol, r.o.Meta.Ages(), func(page []meta.TrashEntry) (int, error) {
		page = slices.DeleteFunc(page, func(e meta.TrashEntry) bool { return isBeingRestored(restoring, &e) })
		if len(page) > 0 && page[0].IsRemovedLink {
			err := r.updateShared(func(tx *meta.Tx) error { return tx.DropRemovedLinks(page) })
			return len(page), err
		}
		inos := make([]fsapi.Ino, len(page))
		for i := range page {
			inos[i] = page[i].Ino
		}
		return r.purgeInodesFor(ctx, inos, meta.EvictedByAge)
	})
}

// purgeTrash permanently deletes the matching entries and returns their number. It skips open files.
func (r *reclaimer) purgeTrash(ctx context.Context, match func(*meta.TrashEntry) bool) (count int, err error) {
	// Purge removed hard links first, while their parent directories still exist.
	if count, err = r.purgeRemovedLinks(ctx, match); err != nil {
		return count, err
	}
	err = r.forEachTrashPage(ctx, func(page []meta.TrashEntry) (bool, error) {
		var inos []fsapi.Ino
		for i := range page {
			if match(&page[i]) {
				inos = append(inos, page[i].Ino)
			}
		}
		n, err := r.purgeInodesFor(ctx, inos, meta.EvictedByRequest)
		count += n
		return true, err
	})
	return count, err
}

// purgeInodes is purgeInodesFor entries that exceed a quota.
func (r *reclaimer) purgeInodes(ctx context.Context, candidates []fsapi.Ino) (int, error) {
	return r.purgeInodesFor(ctx, candidates, meta.EvictedByQuota)
}

// purgeInodesFor permanently deletes, in one transaction, those of some inodes that are in the trash and not open. It
// returns their number, and records them for a restore of what was deleted with them.
func (r *reclaimer) purgeInodesFor(ctx context.Context, candidates []fsapi.Ino, cause meta.EvictionCause) (int, error) {
	r.gate.RLock()
	defer r.gate.RUnlock()
	var nodes []*node
	var inos []fsapi.Ino
	defer func() {
		for _, n := range nodes {
			n.ns.Unlock()
			n.unpin()
		}
	}()
	for _, ino := range candidates {
		n, err := r.names.pinNode(ctx, ino)
		if errors.Is(err, fsapi.Stale) {
			continue // purged concurrently
		}
		if err != nil {
			return 0, err
		}
		if !n.ns.TryLock() { // it is being opened or restored
			n.unpin()
			continue
		}
		nodes = append(nodes, n)
		if n.isPurgeable() {
			inos = append(inos, n.ino)
		}
	}
	note := func(tx *meta.Tx) error {
		n, err := meta.NoteEvictions(tx, inos, cause)
		r.evictionRecords.Add(int64(n))
		return err
	}
	if err := r.dropStep(inos, (*meta.Tx).TrashDrop, note); err != nil || len(inos) == 0 {
		return 0, err
	}
	for _, n := range nodes {
		n.mu.Lock()
		if n.opens == 0 && n.in.Flags&meta.Trashed != 0 {
			r.writeback.markDeletedLocked(n)
		}
		n.mu.Unlock()
	}
	r.wakeReclaim()
	return len(inos), nil
}

// purgeRemovedLinks deletes the matching trash entries of removed hard links.
func (r *reclaimer) purgeRemovedLinks(ctx context.Context, match func(*meta.TrashEntry) bool) (count int, err error) {
	var after *meta.TrashEntry
	for {
		var list []meta.TrashEntry
		err := r.view(ctx, func(tx *meta.Tx) (err error) {
			list, err = tx.RemovedLinks(after, reclaimRecordsPerTx, match)
			return err
		})
		if err == nil && len(list) > 0 {
			err = r.updateShared(func(tx *meta.Tx) error { return tx.DropRemovedLinks(list) })
		}
		if err != nil || len(list) == 0 {
			return count, err
		}
		count, after = count+len(list), &list[len(list)-1]
	}
}

// isPurgeable reports whether n is in the trash and not open.
func (n *node) isPurgeable() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.opens == 0 && n.in.Flags&meta.Trashed != 0
}

// Trash lists up to limit entries (0: all), the oldest first.
func (fs *FS) Trash(ctx context.Context, limit int) (entries []TrashEntry, more bool, err error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return nil, false, err
	}
	fs.trashTrimmer.trim()
	err = fs.reclaimer.forEachTrashPage(ctx, func(page []meta.TrashEntry) (bool, error) {
		for _, e := range page {
			if limit > 0 && len(entries) == limit {
				more = true
				return false, nil
			}
			fs.overlayTrashAttr(&e)
			entries = append(entries, e)
		}
		return true, nil
	})
	return entries, more, err
}

// overlayTrashAttr replaces the entry's stored attributes with the cached ones: a trashed file may have dirty data.
func (fs *FS) overlayTrashAttr(e *TrashEntry) {
	if a, ok := fs.names.nodes.cachedAttr(e.Ino); ok {
		e.Attr = a
	}
}

// EmptyTrash purges the entry ino or, if ino is 0, all entries deleted before a time (zero: all). It skips open files,
// and returns the number purged.
func (fs *FS) EmptyTrash(ctx context.Context, ino fsapi.Ino, before time.Time) (int, error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return 0, err
	}
	if ino == 0 && before.IsZero() && !fs.readOnly() { // the names of evicted files go, too
		if err := meta.LimitEvictions(ctx, fs.o.Meta, fs.vol, 0); err != nil {
			return 0, err
		}
	}
	return fs.reclaimer.purgeTrash(ctx, func(e *meta.TrashEntry) bool {
		if ino != 0 {
			return e.Ino == ino
		}
		return before.IsZero() || e.Deleted.Before(before)
	})
}

// makeParents creates the missing directories of a path and returns the last. It does not restore them from the trash.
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
