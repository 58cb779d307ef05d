package local

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Deleted gives the store access to a volume's deleted files, to count their space or give it up (D30). Safe for
// concurrent use.
type Deleted struct{ FS *FS }

// IsFrozen reports whether nothing can be deleted now.
func (d Deleted) IsFrozen() bool { return d.FS.readOnly() }

// Release does the janitor's work for the files that were permanently deleted before the call. Unlike FS.ReclaimNow, it
// lets replaced files linger.
func (d Deleted) Release() {
	r := &d.FS.reclaimer
	r.orphans.dropClosed(r)
	r.reclaimInodes()
}

// ReleaseSnapshots does the same for snapshots.
func (d Deleted) ReleaseSnapshots() { d.FS.reclaimer.reclaimSnapshots() }

// CommitTruncations writes back the files that have only been shortened, so that their space shows as free. With many dirty
// files it leaves some to write-back.
func (d Deleted) CommitTruncations() {
	nodes := d.FS.writeback.queue.pinOldest()
	defer unpinAll(nodes)
	for _, n := range nodes {
		n.mu.RLock()
		only := n.data != nil && n.data.truncateAt != noTruncate && len(n.data.blocks) == 0 && len(n.staged) == 0 && len(n.flushes) == 0
		n.mu.RUnlock()
		if only {
			_ = d.FS.writeback.flushNode(n) // fsync reports a failure
		}
	}
}

// InUse reports whether a file is open, and whether it has data that is not stored yet.
func (d Deleted) InUse(ino fsapi.Ino) (open, dirty bool) {
	n := d.FS.names.nodes.pinCached(ino)
	if n == nil {
		return false, false
	}
	defer n.unpin()
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.opens > 0, n.hasUncommittedDataLocked()
}

// Purge permanently deletes entries of the trash, which need only Ino and Deleted, and returns their number. It skips
// open files, and what an unfinished restore needs. It returns fsapi.Busy during a restore.
func (d Deleted) Purge(ctx context.Context, entries []TrashEntry) (count int, err error) {
	u := &d.FS.trashRestorer
	if !u.mu.TryLock() {
		return 0, fsapi.Errorf(fsapi.Busy, "the trash is being restored or emptied")
	}
	defer u.mu.Unlock()
	plans, err := u.loadPlans(&d.FS.volume)
	if err != nil {
		return 0, err
	}
	plans = slices.DeleteFunc(plans, func(p undeletePlan) bool { return !p.Ended.IsZero() && !p.isLost() })
	var inos []fsapi.Ino
	for i := range entries {
		if !isBeingRestored(plans, &entries[i]) {
			inos = append(inos, entries[i].Ino)
		}
	}
	for page := range slices.Chunk(inos, trashEntriesPerTx) {
		n, err := d.FS.reclaimer.purgeInodesFor(ctx, page, meta.EvictedForSpace)
		if count += n; err != nil {
			return count, err
		}
	}
	return count, nil
}
