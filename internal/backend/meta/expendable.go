package meta

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Expendable lists the references to chunks that would end with a volume's trash, and with some of its snapshots (D30).
// It reads in pages, so it may miss concurrent changes.
type Expendable struct {
	Store  *Store
	Volume fsapi.VolumeID
	// Spare are the snapshots that may be deleted. What another snapshot needs is not listed.
	Spare []fsapi.SnapshotID
}

// ExpendableRef is one reference to a chunk in a segment.
type ExpendableRef struct {
	fsapi.Chunk
	Refs        int64 // all references to the chunk
	SegmentLive int64 // the live bytes of its segment, this chunk included
	// The snapshots from Oldest to Newest need the reference, too; 0: none does.
	Oldest, Newest fsapi.SnapshotID
}

// Trash returns the next inodes of the trash, oldest first, with only Ino and Deleted set. nil starts at the beginning.
func (x Expendable) Trash(ctx context.Context, after *TrashEntry) (page []TrashEntry, err error) {
	from := volKey(nil, tabTrash, x.Volume)
	to := prefixEnd(nil, from)
	if after != nil {
		from = trashKey(nil, x.Volume, after.Deleted.UnixNano(), after.Ino+1)
	}
	err = x.Store.View(ctx, x.Volume, func(tx *Tx) error {
		keys, _, err := listKeys(tx.r, from, to, trashPage)
		for _, k := range keys {
			if len(k) != trashKeyLen {
				return corrupt(k, "bad key")
			}
			page = append(page, TrashEntry{Ino: fsapi.Ino(keyU64(k, volKeyLen+8)), Deleted: timeOf(int64(keyU64(k, volKeyLen)))})
		}
		return err
	})
	return page, err
}

// OfTrashed calls fn for the references of an inode in the trash, and returns its used bytes. A snapshot that has the
// file is taken to need all of it. An inode that has left the trash has no references.
func (x Expendable) OfTrashed(ctx context.Context, ino fsapi.Ino, fn func(ExpendableRef)) (used int64, err error) {
	err = x.eachPage(ctx, inoKey(nil, tabExtent, x.Volume, ino), func(tx *Tx, page []keyValue) (bool, error) {
		in, err := tx.loadTrashed(ino)
		if err != nil {
			return false, err
		}
		used = in.Used
		newest, err := tx.newestSnapshotWith(ino)
		if err != nil {
			return false, err
		}
		ref, spare, err := x.holders(tx, newest, ino, nil)
		if !spare || tx.CheckMutable(in) != nil {
			return false, err
		}
		for _, r := range page {
			e, err := decodeExtent(r.k, r.v)
			if err == nil {
				err = reportRef(tx, &e, ref, fn)
			}
			if err != nil {
				return false, err
			}
		}
		return true, nil
	})
	return used, err
}

// OfSnapshot calls fn for the references in the history of a spare snapshot.
func (x Expendable) OfSnapshot(ctx context.Context, id fsapi.SnapshotID, fn func(ExpendableRef)) error {
	return x.eachPage(ctx, append(snapKey(nil, tabHistory, x.Volume, id), tabExtent), func(tx *Tx, page []keyValue) (bool, error) {
		newest, err := tx.volume.snapshotIndex(id)
		for i := 0; i < len(page) && err == nil; i++ {
			var e *fsapi.Extent
			key := liveKey(page[i].k)
			if e, err = historyExtent(page[i].k, key, page[i].v); e == nil || err != nil {
				continue
			}
			ref, spare, failed := x.holders(tx, newest, keyIno(key), key)
			if err = failed; spare {
				err = reportRef(tx, e, ref, fn)
			}
		}
		return true, err
	})
}

// eachPage calls fn with the records below a prefix, until it returns false or fsapi.NotExist.
func (x Expendable) eachPage(ctx context.Context, prefix []byte, fn func(*Tx, []keyValue) (bool, error)) (err error) {
	for from, more := prefix, true; more && err == nil; {
		err = x.Store.View(ctx, x.Volume, func(tx *Tx) error {
			var page []keyValue
			err := tx.r.Scan(from, prefixEnd(nil, prefix), func(k, v []byte) (bool, error) {
				page = append(page, keyValue{bytes.Clone(k), bytes.Clone(v)})
				return len(page) < trashPage, nil
			})
			if err = cmp.Or(err, tx.readVolume(), interrupted(ctx)); err != nil {
				return err
			}
			more, err = fn(tx, page)
			if more = more && len(page) == trashPage; more {
				from = append(page[trashPage-1].k, 0)
			}
			return err
		})
	}
	if fsapi.KindOf(err) == fsapi.NotExist {
		return nil
	}
	return err
}

// holders finds the snapshots, from the one at index newest back, that have an inode, or with key that version of one of its
// records. spare reports whether all of them may be deleted.
func (x Expendable) holders(tx *Tx, newest int, ino fsapi.Ino, key []byte) (ref ExpendableRef, spare bool, err error) {
	for i := newest; i >= 0 && ino < tx.volume.snaps[i].inoLimit; i-- {
		s := tx.volume.snaps[i]
		if key != nil && i < newest {
			if _, older, err := tx.r.Get(historyKey(nil, s.id, key)); older || err != nil {
				return ref, err == nil, err
			}
		}
		if !s.deleting && !slices.Contains(x.Spare, s.id) {
			return ref, false, nil
		}
		ref.Oldest, ref.Newest = s.id, max(ref.Newest, s.id)
	}
	return ref, true, nil
}

// reportRef completes ref with the chunk of e and passes it to fn, unless the data is in no segment.
func reportRef(tx *Tx, e *fsapi.Extent, ref ExpendableRef, fn func(ExpendableRef)) (err error) {
	if e.Kind != fsapi.ExtentData {
		return nil
	}
	var ok bool
	if ref.Chunk, ok, err = tx.readChunk(&e.Chunk); err != nil || !ok || ref.Loc.Segment.IsJournal() {
		return err
	}
	if ref.Refs, err = tx.r.Counter(chunkKey(nil, tabRefs, tx.vol, &e.Chunk)); err != nil {
		return err
	}
	if ref.SegmentLive, err = tx.r.Counter(segmentKey(nil, tabLiveBytes, ref.Loc.Segment)); err == nil {
		fn(ref)
	}
	return err
}
