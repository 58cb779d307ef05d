package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The change counter (fsapi.Attr.Change) identifies a file's content. ETags and incremental restores rely on it. It
// advances when the file is modified, not when it is flushed or read. Two different contents never share a value, even
// if a crash rolled the newer one back.
//
//   - N1: while a change is only in memory, callers see a multiple of vfs.ChangeCounterStep above the stored value. attrChange
//     stays set until a flush stores that multiple.
//   - N2: a partial flush stores a mix of old and new data that no caller has seen. Its counter is not such a multiple,
//     so no caller has seen that value either.
//   - N3: each start of a volume continues above all values that were ever visible, because a crash leaves no record of
//     those that it rolled back. Promoting a replica counts as a start: the lost site exposed values that never
//     arrived.
//   - N4: a partial flush of a file in the intent log stores a counter above those of the writes that it completes. An fsync
//     may rely on that flush, so a replay of older writes must notice it.

// nextDirtyCounter returns the counter after c for a change in memory (N1).
func nextDirtyCounter(c uint64) uint64 {
	return (c+vfs.ChangeCounterStep-1)/vfs.ChangeCounterStep*vfs.ChangeCounterStep + vfs.ChangeCounterStep
}

// nextPartialCounter returns the counter after c for a partial flush (N2).
func nextPartialCounter(c uint64) uint64 {
	if c++; c%vfs.ChangeCounterStep == 0 {
		c++
	}
	return c
}

// bumpChangeCounterLocked counts a change that is in memory only. REQUIRES n.mu.
func (n *node) bumpChangeCounterLocked() {
	n.in.Change = nextDirtyCounter(max(n.in.Change, n.counterFloor()))
	n.dirtyAttrs |= attrChange
}

// mergeCounterLocked merges a stored counter into the cached one. changed is true after a modification and false after
// a mere flush. REQUIRES n.mu.
func (n *node) mergeCounterLocked(stored uint64, changed bool) {
	unsaved := n.unflushedFields()&attrChange != 0
	raise := unsaved && (changed || stored >= n.in.Change)
	n.in.Change = max(n.in.Change, stored)
	if raise {
		n.bumpChangeCounterLocked()
	}
}

// beginChangeEpoch raises the floor of all counters at a start (N3).
func (v *volume) beginChangeEpoch(ctx context.Context) error {
	if v.reclaiming.Load() || v.frozen.Load() {
		v.arrivals.noteGap()
	}
	first, err := v.o.Meta.BeginChangeEpoch(ctx, v.vol)
	if first != 0 {
		v.firstIno.Store(uint64(first))
	}
	return err
}

// counterFloor returns the value that an inode's counter must exceed after its next change (N3).
func (v *volume) counterFloor(ino fsapi.Ino) uint64 {
	return meta.MinChange(fsapi.Ino(v.firstIno.Load()), ino)
}

// counterFloor is volume.counterFloor for n.
func (n *node) counterFloor() uint64 { return meta.MinChange(fsapi.Ino(n.firstIno.Load()), n.ino) }
