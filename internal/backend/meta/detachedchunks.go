package meta

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// DetachedChunks is like FileChunks for the data that FilesBelow cannot reach: that of trashed files, open unlinked files
// and snapshots. It covers the files that are or were at or below top. Their wanted copies follow the current policies
// along their last path. It may report a chunk more than once.
func (s *Store) DetachedChunks(ctx context.Context, vol fsapi.VolumeID, top fsapi.Ino, fn func(*FileChunks) error) error {
	w := detachedWalk{s: s, vol: vol, top: top, fn: fn}
	for _, tab := range []byte{tabOrphan, tabTrash} {
		if err := w.visitUnlinked(ctx, tab, 0); err != nil {
			return err
		}
	}
	list, err := s.Snapshots(ctx, vol)
	if err == nil && len(list) > 0 { // the extents of deleted files that are yet to move into the history
		err = w.visitUnlinked(ctx, tabReclaim, list[len(list)-1].ID)
	}
	for i := len(list) - 1; i >= 0 && err == nil; i-- { // the history of a deleted snapshot moves to an older one
		err = w.visitExtents(ctx, append(snapKey(nil, tabHistory, vol, list[i].ID), tabExtent), list[i].ID)
	}
	return err
}

// detachedWalk holds the state of one DetachedChunks call.
type detachedWalk struct {
	s   *Store
	vol fsapi.VolumeID
	top fsapi.Ino
	fn  func(*FileChunks) error
}

// visitUnlinked visits the inodes in an index whose keys end with the inode number.
func (w *detachedWalk) visitUnlinked(ctx context.Context, tab byte, snap fsapi.SnapshotID) error {
	from := volKey(nil, tab, w.vol)
	for end := prefixEnd(nil, from); ; {
		var inos []fsapi.Ino
		var next []byte
		err := w.s.View(ctx, w.vol, func(tx *Tx) error {
			return tx.r.Scan(from, end, func(k, _ []byte) (bool, error) {
				if len(k) < inoKeyLen {
					return false, corrupt(k, "bad key")
				}
				inos, next = append(inos, fsapi.Ino(keyU64(k, len(k)-8))), prefixEnd(next, k)
				return len(inos) < filesPage, nil
			})
		})
		for i := 0; i < len(inos) && err == nil; i++ {
			err = w.visitExtents(ctx, inoKey(nil, tabExtent, w.vol, inos[i]), snap)
		}
		if err != nil || len(inos) < filesPage {
			return err
		}
		from = next
	}
}

// visitExtents visits the extents under a key prefix. It looks up deleted inodes in snap, unless that is 0.
func (w *detachedWalk) visitExtents(ctx context.Context, prefix []byte, snap fsapi.SnapshotID) error {
	for from := prefix; from != nil; {
		var page *FileChunks
		var next []byte
		err := w.s.View(ctx, w.vol, func(tx *Tx) (err error) {
			page, next, err = w.readPage(tx, from, prefixEnd(nil, prefix), snap)
			return err
		})
		if err == nil && len(page.Extents) > 0 {
			err = w.fn(page)
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		from = next
	}
	return nil
}

// readPage reads extents of the first file in a key range, or skips the file if it was not below top. next is nil at the end.
func (w *detachedWalk) readPage(tx *Tx, from, end []byte, snap fsapi.SnapshotID) (page *FileChunks, next []byte, err error) {
	page = &FileChunks{Chunks: map[fsapi.ChunkID]ChunkRefs{}}
	var list []fsapi.Extent
	err = tx.r.Scan(from, end, func(k, v []byte) (more bool, err error) {
		if len(k) < inoKeyLen+8 {
			return false, corrupt(k, "bad key")
		}
		file := k[:len(k)-8] // both kinds of keys end with the inode and an offset
		switch ino := fsapi.Ino(keyU64(file, len(file)-8)); {
		case page.Ino == 0:
			page.Ino = ino
			if page.Copies, err = w.wantedCopies(tx, ino, snap); page.Copies == nil {
				next = prefixEnd(nil, file)
				return false, err
			}
		case ino != page.Ino || len(list) == extentPage:
			next = append(next, k...)
			return false, nil
		}
		e := new(fsapi.Extent)
		if k[0] == tabExtent {
			*e, err = decodeExtent(k, v)
		} else {
			e, err = historyExtent(k, liveKey(k), v)
		}
		if err == nil && e != nil {
			list = append(list, *e)
		}
		return true, err
	})
	if err != nil {
		return page, nil, err
	}
	return page, next, page.add(tx, list)
}

// wantedCopies returns the copies for a file's last path, or nil if the path does not pass through top. It looks up
// deleted inodes in snap, and continues at the root if an ancestor is missing.
func (w *detachedWalk) wantedCopies(tx *Tx, ino fsapi.Ino, snap fsapi.SnapshotID) ([]fsapi.CopySpec, error) {
	if err := tx.readVolume(); err != nil {
		return nil, err
	}
	var p policy.Policy
	below := false
	for range maxDepth + 1 {
		own, parent, err := tx.policyAndParent(ino, 0)
		if errors.Is(err, fsapi.Stale) {
			own, parent, err = tx.policyAndParent(ino, snap)
		}
		if err != nil && !errors.Is(err, fsapi.Stale) && !errors.Is(err, fsapi.NotExist) {
			return nil, err
		}
		if p, below = p.Or(own), below || ino == w.top; ino == fsapi.RootIno {
			break
		}
		ino = max(parent, fsapi.RootIno)
	}
	if !below {
		return nil, nil
	}
	return p.Or(tx.volume.Policy).Or(policy.Default()).Copies, nil
}

// policyAndParent returns an inode's own policy and its directory, in a snapshot or (snap 0) in the live tree.
func (tx *Tx) policyAndParent(ino fsapi.Ino, snap fsapi.SnapshotID) (own policy.Policy, parent fsapi.Ino, err error) {
	at, err := tx.AtSnapshot(snap)
	if err != nil {
		return own, 0, err
	}
	in, err := at.Inode(ino)
	if err != nil {
		return own, 0, err
	}
	if in.Flags&HasPolicy != 0 {
		own, err = at.Policy(ino)
	}
	return own, in.Parent, err
}
