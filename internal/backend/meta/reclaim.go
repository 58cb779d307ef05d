package meta

import (
	"math"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Reclaim deletes up to limit extents and xattrs of deleted inodes, and reports whether more remain. An inode stays
// queued until all its records are gone. Concurrent calls conflict.
func (tx *Tx) Reclaim(limit int) (more bool, err error) {
	if err := tx.checkWritable(); err != nil {
		return false, err
	}
	left := max(limit, 1)
	queue, err := listInos(tx.peek, tabReclaim, tx.vol, 0, left+1)
	if err != nil {
		return false, err
	}
	for i, ino := range queue {
		if left <= 0 {
			return true, nil
		}
		n, done, err := tx.reclaimInode(ino, left)
		if err != nil {
			return false, err
		}
		if !done {
			return true, nil
		}
		left -= n + 1
		more = i < len(queue)-1
	}
	return more, nil
}

// reclaimInode deletes up to max records of one inode. It returns their number and whether none remain.
func (tx *Tx) reclaimInode(ino fsapi.Ino, max int) (n int, done bool, err error) {
	// Reading the queue key with conflict detection, and writing it, keeps two transactions from releasing the same
	// extents twice.
	key := inoKey(nil, tabReclaim, tx.vol, ino)
	if _, ok, err := tx.r.Get(key); err != nil || !ok {
		return 0, true, err
	}
	snapshotIndex, err := tx.newestSnapshotWith(ino)
	if err != nil {
		return 0, false, err
	}
	defer tx.hist.preserveInto(snapshotIndex)()
	extents, all, err := tx.extentsAfter(ino, 0, max)
	if err != nil {
		return 0, false, err
	}
	tx.cutExtents(ino, extents, 0, math.MaxInt64)
	n = len(extents)
	if all {
		prefix := inoKey(nil, tabXattr, tx.vol, ino)
		xattrs, more, err := deleteRange(tx.w, tx.peek, prefix, prefixEnd(nil, prefix), max-n)
		if err != nil {
			return n, false, err
		}
		n, all = n+xattrs, !more
	}
	if all {
		tx.w.Delete(key)
	} else {
		tx.w.Put(key, nil)
	}
	return n, all, nil
}

// Orphans returns up to limit orphans with numbers greater than after, ascending.
func (tx *Tx) Orphans(after fsapi.Ino, limit int) ([]fsapi.Ino, error) {
	return listInos(tx.peek, tabOrphan, tx.vol, after, limit)
}

// listInos returns up to limit inodes after afterIno in a table keyed by inode number.
func listInos(r kv.Reader, tab byte, vol fsapi.VolumeID, afterIno fsapi.Ino, limit int) (list []fsapi.Ino, err error) {
	keys, _, err := listKeys(r, inoKey(nil, tab, vol, afterIno+1), prefixEnd(nil, volKey(nil, tab, vol)), limit)
	for _, k := range keys {
		if len(k) != inoKeyLen {
			return nil, corrupt(k, "bad key")
		}
		list = append(list, keyIno(k))
	}
	return list, err
}

// DropOrphan deletes an orphan and leaves its data to Reclaim. It returns fsapi.Stale if ino is not an orphan.
func (tx *Tx) DropOrphan(ino fsapi.Ino) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	in, err := tx.Inode(ino)
	if err != nil {
		return err
	}
	if in.Flags&Orphan == 0 {
		return fsapi.Errorf(fsapi.Stale, "inode %d is not an orphan", ino)
	}
	tx.key = inoKey(tx.key, tabOrphan, tx.vol, ino)
	tx.w.Delete(tx.key)
	return tx.releaseInode(in)
}
