package meta

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A snapshot's history holds the old values of the keys that changed after it. Older snapshots read it too, so deleting
// a snapshot moves the entries that they need and frees the rest.

// reclaimBytes limits the bytes that ReclaimSnapshots moves per transaction.
const reclaimBytes = 4 << 20

// ReclaimSnapshots releases up to max history entries of the oldest deleted snapshot, and reports whether work remains.
// The remaining snapshots read the same after every step, so it can stop at any time. Concurrent calls conflict.
func (s *Store) ReclaimSnapshots(ctx context.Context, vol fsapi.VolumeID, max int) (more bool, err error) {
	var gone fsapi.SnapshotID
	_, err = s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) (err error) {
		more, gone = false, 0
		i := oldestDeleting(tx.volume.snaps)
		if i < 0 {
			return nil
		}
		more = true
		n, err := tx.releaseHistory(i, max)
		if err == nil && n == 0 {
			gone = tx.volume.snaps[i].id
		}
		return err
	})
	if err != nil || gone == 0 {
		return more, err
	}
	return s.dropSnapshotRecord(ctx, vol, gone)
}

func oldestDeleting(snaps []snapRef) int {
	return slices.IndexFunc(snaps, func(s snapRef) bool { return s.deleting })
}

// releaseHistory removes up to max entries from the history of snaps[i], and returns their number. Entries that the
// previous snapshot needs move to its history. No older snapshot may be deleting.
func (tx *Tx) releaseHistory(i, max int) (int, error) {
	from := snapKey(nil, tabHistory, tx.vol, tx.volume.snaps[i].id)
	var entries []keyValue
	size := 0
	err := tx.r.Scan(from, prefixEnd(nil, from), func(k, v []byte) (bool, error) {
		if len(k) < snapKeyLen+1 {
			return false, corrupt(k, "bad key")
		}
		entries = append(entries, keyValue{bytes.Clone(k), bytes.Clone(v)})
		size += len(k) + len(v)
		return len(entries) < max && size < reclaimBytes, nil
	})
	if err != nil {
		return 0, err
	}
	for _, e := range entries {
		if err := tx.releaseHistoryEntry(i, e); err != nil {
			return 0, err
		}
	}
	return len(entries), nil
}

func (tx *Tx) releaseHistoryEntry(i int, e keyValue) error {
	id, key := tx.volume.snaps[i].id, liveKey(e.k)
	extent, err := historyExtent(e.k, key, e.v)
	if err != nil {
		return err
	}
	tx.w.Delete(e.k)
	if extent != nil {
		tx.w.Add(snapKey(nil, tabSnapBytes, tx.vol, id), -extent.Len)
	}
	if i > 0 && len(key) >= inoKeyLen && keyIno(key) < tx.volume.snaps[i-1].inoLimit {
		before := tx.volume.snaps[i-1].id
		k := historyKey(nil, before, key)
		_, has, err := tx.r.Get(k)
		if err != nil {
			return err
		}
		if !has {
			tx.w.Put(k, e.v)
			if extent != nil {
				tx.w.Add(snapKey(nil, tabSnapBytes, tx.vol, before), extent.Len)
			}
			return nil
		}
	}
	if extent != nil {
		tx.addChunkRefs(extent, -1)
	}
	return nil
}

// historyExtent decodes the extent in a history entry, or returns nil if it has none.
func historyExtent(hk, key, v []byte) (*fsapi.Extent, error) {
	old, existed, err := decodeHistory(hk, v)
	if err != nil || !existed || key[0] != tabExtent {
		return nil, err
	}
	e, err := decodeExtent(key, old)
	return &e, err
}

var errNotEmpty = errors.New("the history of the snapshot is not empty")

// dropSnapshotRecord deletes a snapshot's records if its history is empty.
func (s *Store) dropSnapshotRecord(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID) (more bool, err error) {
	err = s.changeVolume(ctx, vol, func(w kv.Tx, rec *volumeRecord) error {
		err := scanPrefix(w, snapKey(nil, tabHistory, vol, id), func(_, _ []byte) (bool, error) { return false, errNotEmpty })
		if err != nil {
			return err
		}
		rec.snaps = slices.DeleteFunc(slices.Clone(rec.snaps), func(ref snapRef) bool { return ref.id == id })
		w.Delete(snapKey(nil, tabSnapshot, vol, id))
		w.Delete(snapKey(nil, tabSnapBytes, vol, id))
		more = oldestDeleting(rec.snaps) >= 0
		return nil
	})
	if errors.Is(err, errNotEmpty) {
		return true, nil
	}
	return more, err
}

// newestSnapshotWith returns the index of the newest live snapshot in which an inode has a name. It returns -1 if there
// is none, in which case the inode's records need not be preserved.
func (tx *Tx) newestSnapshotWith(ino fsapi.Ino) (int, error) {
	snaps := tx.volume.snaps
	for i := len(snaps) - 1; i >= 0; i-- {
		if snaps[i].deleting {
			continue
		}
		if ino >= snaps[i].inoLimit {
			return -1, nil
		}
		old, err := tx.AtSnapshot(snaps[i].id)
		if err != nil {
			return 0, err
		}
		p, err := old.readInodeValue(ino)
		if err != nil {
			if fsapi.KindOf(err) == fsapi.Stale {
				continue
			}
			return 0, err
		}
		if p.in == nil || p.in.Nlink > 0 {
			return i, nil
		}
	}
	return -1, nil
}
