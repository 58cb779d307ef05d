package meta

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TrashIterator reads the trash from the newest removal to the oldest, so that a restore sees each directory before its
// contents. The engine scans only forwards, so it steps back through time windows of adaptive width. The zero value
// starts at the newest removal. Not for concurrent use.
type TrashIterator struct {
	end   int64 // removals before this time remain to be read; Unix nanoseconds
	width int64 // of the next window, in nanoseconds
	begun bool
}

// StartAt makes a scan begin at the newest removal that is no later than t.
func (i *TrashIterator) StartAt(t time.Time) { i.end, i.begun = t.UnixNano()+1, true }

const firstWidth = int64(time.Second)

// Next returns about limit entries, or none at the end. It never splits entries with the same timestamp, and skips
// those whose inode is gone. Path is not set; see TrashPath.
func (i *TrashIterator) Next(tx *Tx, limit int) ([]TrashEntry, error) {
	if !i.begun {
		i.end, i.begun = math.MaxInt64, true
	}
	i.width = max(i.width, firstWidth)
	for {
		low, high, err := tx.trashSpan(i.end)
		if err != nil || high < low {
			return nil, err
		}
		i.end = min(i.end, high+1)
		raw, all, err := trashBetween(tx.peek, tx.vol, max(low, i.end-i.width), i.end, limit)
		if err != nil {
			return nil, err
		}
		if !all && i.width > 1 {
			i.width = max(i.width/4, 1)
			continue
		}
		if !all {
			if raw, _, err = trashBetween(tx.peek, tx.vol, i.end-1, i.end, math.MaxInt); err != nil {
				return nil, err
			}
		}
		i.end = max(low, i.end-i.width)
		if len(raw) < limit/4 && i.width < math.MaxInt64/8 {
			i.width *= 4
		}
		list, err := tx.fillTrash(raw)
		if err != nil || len(list) > 0 {
			return list, err
		}
	}
}

// trashSpan returns the time of the oldest removal, and an upper bound on the times of those before end.
func (tx *Tx) trashSpan(end int64) (low, high int64, err error) {
	low, high = math.MaxInt64, end-1
	for _, tab := range []byte{tabTrash, tabRemovedLink} {
		err := scanPrefix(tx.peek, volKey(nil, tab, tx.vol), func(k, _ []byte) (bool, error) {
			if len(k) < trashKeyLen {
				return false, corrupt(k, "bad key")
			}
			low = min(low, int64(keyU64(k, volKeyLen)))
			return false, nil
		})
		if err != nil {
			return 0, 0, err
		}
	}
	// Removals are dated in the future only if the clock was set back.
	if now := tx.s.now().UnixNano(); high > now {
		later, _, err := trashBetween(tx.peek, tx.vol, now+1, end, 1)
		if err != nil {
			return 0, 0, err
		}
		if len(later) == 0 {
			high = now
		}
	}
	return low, high, nil
}

// trashBetween returns the removals in the time range [from, to). If there are more than limit, it stops and all is false.
func trashBetween(r kv.Reader, vol fsapi.VolumeID, from, to int64, limit int) (list []TrashEntry, all bool, err error) {
	at := func(tab byte, nanos int64) []byte { return be64(volKey(nil, tab, vol), uint64(nanos)) }
	err = r.Scan(at(tabTrash, from), at(tabTrash, to), func(k, v []byte) (bool, error) {
		if len(k) != trashKeyLen {
			return false, corrupt(k, "bad key")
		}
		d := decoder{b: v}
		e := TrashEntry{Ino: fsapi.Ino(keyU64(k, volKeyLen+8)), Deleted: timeOf(int64(keyU64(k, volKeyLen))), Removal: d.removal()}
		if d.bad {
			return false, corrupt(k, "bad removal")
		}
		list = append(list, e)
		return len(list) <= limit, nil
	})
	if err != nil || len(list) > limit {
		return list, false, err
	}
	err = r.Scan(at(tabRemovedLink, from), at(tabRemovedLink, to), func(k, v []byte) (bool, error) {
		e, err := decodeRemovedLink(k, v)
		list = append(list, e)
		return len(list) <= limit, err
	})
	return list, len(list) <= limit, err
}

// fillTrash completes entries from their inodes, drops stale ones, and sorts the rest newest first.
func (tx *Tx) fillTrash(raw []TrashEntry) ([]TrashEntry, error) {
	list := raw[:0]
	for _, e := range raw {
		in, err := tx.Inode(e.Ino)
		if fsapi.KindOf(err) == fsapi.Stale {
			continue
		}
		if err != nil {
			return nil, err
		}
		e.Attr = in.Attr
		if !e.IsRemovedLink {
			if in.Flags&Trashed == 0 || in.deletedAt != e.Deleted.UnixNano() {
				continue
			}
			e.Expires, e.Parent, e.Name = timeOf(in.expiresAt), in.Parent, in.Name
		}
		list = append(list, e)
	}
	slices.SortStableFunc(list, func(a, b TrashEntry) int { return b.Deleted.Compare(a.Deleted) })
	for i := 0; i < len(list); {
		j := i + 1
		for j < len(list) && list[j].Deleted.Equal(list[i].Deleted) {
			j++
		}
		if j > i+1 {
			if err := tx.sortByDepth(list[i:j]); err != nil {
				return nil, err
			}
		}
		i = j
	}
	return list, nil
}

// sortByDepth orders the removals of one transaction so that directories precede their contents.
func (tx *Tx) sortByDepth(list []TrashEntry) error {
	depths := make(map[fsapi.Ino]int, len(list)) // by parent directory
	for i := range list {
		dir := list[i].Parent
		if _, ok := depths[dir]; ok {
			continue
		}
		n := 0
		for at := dir; at != 0 && n < maxDepth; n++ {
			if above, ok := depths[at]; ok {
				n += above
				break
			}
			var err error
			if at, err = tx.parentOf(at); err != nil && fsapi.KindOf(err) != fsapi.Stale {
				return err
			}
		}
		depths[dir] = n
	}
	slices.SortStableFunc(list, func(a, b TrashEntry) int { return depths[a.Parent] - depths[b.Parent] })
	return nil
}

// TrashPath returns an entry's former path without a leading slash. A permanently deleted ancestor appears as "#" and
// its inode number.
func (tx *Tx) TrashPath(e *TrashEntry) (string, error) {
	return tx.relativePath(e.Parent, e.Name)
}

// RestoreEntry links a trash entry as dir/name; a removed hard link is restored to its file. With undo, dir keeps its
// mtime, or gets back the one from before the removal if that was its last change. dir must come from this transaction.
// It returns fsapi.NotExist, Exist or Quota.
func (tx *Tx) RestoreEntry(e *TrashEntry, dir *Inode, name string, undo bool) (*Inode, error) {
	if err := tx.checkWritable(); err != nil {
		return nil, err
	}
	was := dir.Mtime
	in, err := tx.prepareRestore(e)
	if err != nil {
		return nil, err
	}
	if err := unlistCopy(tx, in); err != nil {
		return nil, err
	}
	if err := tx.Link(dir, name, in); err != nil {
		return nil, err
	}
	if undo {
		if was.Equal(e.Deleted) && !e.DirMtime.IsZero() {
			was = e.DirMtime
		}
		dir.Mtime = was
		tx.putInode(dir)
	}
	return in, nil
}

// prepareRestore returns an entry's inode. For a removed hard link it deletes the trash record.
func (tx *Tx) prepareRestore(e *TrashEntry) (*Inode, error) {
	if !e.IsRemovedLink {
		return tx.loadTrashed(e.Ino)
	}
	in, err := tx.Inode(e.Ino)
	if err != nil && fsapi.KindOf(err) != fsapi.Stale {
		return nil, err
	}
	key := removedLinkKey(nil, tx.vol, e.Deleted.UnixNano(), e.Ino, e.Parent, e.Name)
	_, ok, err2 := tx.r.Get(key)
	if err != nil || err2 != nil || !ok {
		return nil, cmp.Or(err2, fsapi.Errorf(fsapi.NotExist, "%q of inode %d is not in the trash", e.Name, e.Ino))
	}
	tx.deleteRemovedLink(e)
	if in.Flags&Trashed == 0 {
		return in, nil
	}
	// The inode leaves the trash, so keep its last name there as a removed hard link.
	r, err := readRemoval(tx, in)
	in.Flags |= hasTrashNotes
	tx.putRemovedLink(&TrashEntry{
		Ino: in.Ino, Parent: in.Parent, Name: in.Name, Deleted: timeOf(in.deletedAt), Expires: timeOf(in.expiresAt), Removal: r,
	})
	return in, err
}

// RemovedLinks returns up to limit removed hard links that follow after and that pick accepts, oldest first, without Path
// and Attr. nil starts at the beginning.
func (tx *Tx) RemovedLinks(after *TrashEntry, limit int, pick func(*TrashEntry) bool) (list []TrashEntry, err error) {
	from := volKey(nil, tabRemovedLink, tx.vol)
	to := prefixEnd(nil, from)
	if after != nil {
		from = append(removedLinkKey(nil, tx.vol, after.Deleted.UnixNano(), after.Ino, after.Parent, after.Name), 0)
	}
	err = tx.peek.Scan(from, to, func(k, v []byte) (bool, error) {
		e, err := decodeRemovedLink(k, v)
		if err == nil && pick(&e) {
			list = append(list, e)
		}
		return len(list) < limit, err
	})
	return list, err
}

// DropRemovedLinks deletes removed hard links from the trash. Missing ones are ignored.
func (tx *Tx) DropRemovedLinks(list []TrashEntry) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	for i := range list {
		tx.deleteRemovedLink(&list[i])
	}
	return nil
}

// TrashEntry returns the entry of a trashed inode, or fsapi.NotExist.
func (tx *Tx) TrashEntry(ino fsapi.Ino) (*TrashEntry, error) {
	in, err := tx.loadTrashed(ino)
	if err != nil {
		return nil, err
	}
	r, err := readRemoval(tx, in)
	if err != nil {
		return nil, err
	}
	e := &TrashEntry{
		Ino: ino, Parent: in.Parent, Name: in.Name, Deleted: timeOf(in.deletedAt), Expires: timeOf(in.expiresAt), Attr: in.Attr, Removal: r,
	}
	e.Path, err = tx.TrashPath(e)
	return e, err
}
