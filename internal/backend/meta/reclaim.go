package meta

import (
	"bytes"
	"math"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Reclaim deletes up to limit extents and xattrs of deleted inodes, and reports whether more remain. An inode stays
// queued until all its records are gone. Concurrent calls conflict.
func (tx *Tx) Reclaim(limit int) (more bool, err error) {
	if err := tx.checkWritable(); err != nil {
		return false, err
	}
	left := max(limit, 1)
	var queue []fsapi.Ino
	err = tx.scanInoIndex(tabReclaim, 0, left+1, func(ino fsapi.Ino) { queue = append(queue, ino) })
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
	// The tracked read and the write of the queue key keep two transactions from releasing the same extents twice.
	key := inoKey(nil, tabReclaim, tx.vol, ino)
	if _, ok, err := tx.r.Get(key); err != nil || !ok {
		return 0, true, err
	}
	at, err := tx.newestSnapshotWith(ino)
	if err != nil {
		return 0, false, err
	}
	defer tx.hist.setTarget(at)()
	olds, all, err := tx.extentsAfter(ino, 0, max)
	if err != nil {
		return 0, false, err
	}
	tx.cutExtents(ino, olds, 0, math.MaxInt64)
	n = len(olds)
	if all {
		var xattrs int
		xattrs, all, err = tx.deletePrefix(inoKey(nil, tabXattr, tx.vol, ino), max-n)
		if err != nil {
			return n, false, err
		}
		n += xattrs
	}
	if all {
		tx.w.Delete(key)
	} else {
		tx.w.Put(key, nil)
	}
	return n, all, nil
}

// deletePrefix deletes up to max keys and reports whether none remain.
func (tx *Tx) deletePrefix(prefix []byte, max int) (n int, all bool, err error) {
	var keys [][]byte
	all = true
	err = tx.scanPrefix(prefix, func(k, _ []byte) (bool, error) {
		if len(keys) >= max {
			all = false
			return false, nil
		}
		keys = append(keys, bytes.Clone(k))
		return true, nil
	})
	for _, k := range keys {
		tx.w.Delete(k)
	}
	return len(keys), all, err
}

// Orphans returns up to limit orphans with numbers greater than after, ascending.
func (tx *Tx) Orphans(after fsapi.Ino, limit int) ([]fsapi.Ino, error) {
	var list []fsapi.Ino
	err := tx.scanInoIndex(tabOrphan, after, limit, func(ino fsapi.Ino) { list = append(list, ino) })
	return list, err
}

// scanInoIndex calls fn for up to limit inodes after afterIno in a table keyed by inode number. The scan is untracked.
func (tx *Tx) scanInoIndex(tab byte, afterIno fsapi.Ino, limit int, fn func(fsapi.Ino)) error {
	if limit <= 0 {
		return nil
	}
	from := inoKey(nil, tab, tx.vol, afterIno+1)
	to := prefixEnd(nil, volKey(nil, tab, tx.vol))
	n := 0
	return tx.peekScan(from, to, func(k, _ []byte) (bool, error) {
		if len(k) != inoKeyLen {
			return false, corrupt(k, "bad key")
		}
		fn(keyIno(k))
		n++
		return n < limit, nil
	})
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
