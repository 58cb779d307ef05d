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
	var hint *resumeHint
	var last []byte
	_, err = s.Update(ctx, vol, kv.UpdateOptions{}, func(tx *Tx) (err error) {
		more, gone, hint, last = false, 0, &tx.state.reclaimedHistory, nil
		i := oldestDeleting(tx.volume.snaps)
		if i < 0 {
			return nil
		}
		more = true
		if last, err = tx.releaseHistory(i, max); err == nil && last == nil {
			gone = tx.volume.snaps[i].id
		}
		return err
	})
	if err != nil {
		return more, err
	}
	if hint.set(last); gone == 0 {
		return more, nil
	}
	return s.dropSnapshotRecord(ctx, vol, gone)
}

func oldestDeleting(snaps []snapRef) int {
	return slices.IndexFunc(snaps, func(s snapRef) bool { return s.deleting })
}

// releaseHistory removes up to max entries from the history of snaps[i], and returns the key of the last, or nil.
// Entries that the previous snapshot needs move to its history. No older snapshot may be deleting.
func (tx *Tx) releaseHistory(i, max int) (last []byte, err error) {
	from := snapKey(nil, tabHistory, tx.vol, tx.volume.snaps[i].id)
	to := prefixEnd(nil, from)
	if k := tx.state.reclaimedHistory.within(from); k != nil {
		from = k
	}
	var entries []keyValue
	size := 0
	err = tx.r.Scan(from, to, func(k, v []byte) (bool, error) {
		if len(k) < snapKeyLen+1 {
			return false, corrupt(k, "bad key")
		}
		entries = append(entries, keyValue{bytes.Clone(k), bytes.Clone(v)})
		size += len(k) + len(v)
		return len(entries) < max && size < reclaimBytes, nil
	})
	for j := 0; j < len(entries) && err == nil; j++ {
		last, err = entries[j].k, tx.releaseHistoryEntry(i, entries[j])
	}
	return last, err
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
		w.Delete(snapPeriodKey(vol, id))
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
	snaps, key := tx.volume.snaps, inoKey(nil, tabInode, tx.vol, ino)
	hasName := func(v []byte) (bool, error) {
		p, err := decodeInode(key, v, ino)
		return p.in == nil || p.in.Nlink > 0, err
	}
	now, named, err := tx.peek.Get(key) // a snapshot has the inode as the next state does, unless its history says otherwise
	if named {
		named, err = hasName(now)
	}
	if err != nil {
		return 0, err
	}
	for i := len(snaps) - 1; i >= 0 && ino < snaps[i].inoLimit; i-- {
		k := historyKey(nil, snaps[i].id, key)
		v, saved, err := tx.peek.Get(k)
		if saved {
			v, named, err = decodeHistory(k, v)
		}
		if saved && named {
			named, err = hasName(v)
		}
		if err != nil || named && !snaps[i].deleting {
			return i, err
		}
	}
	return -1, nil
}
