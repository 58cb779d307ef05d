package meta

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// moveToTrash flags and indexes an inode that lost its last name. It keeps its data, and its last name in Parent and
// Name, until it is dropped or restored. copyOf is for Removal.CopyOf. The caller stores it.
func (tx *Tx) moveToTrash(in *Inode, copyOf fsapi.Ino) error {
	p, errPolicy := PolicyAt(tx, in.Parent, in)
	forLinks, errLinks := KeptForLinks(tx, in)
	r, err := tx.newRemoval(in.Parent)
	if err := cmp.Or(errPolicy, errLinks, err); err != nil {
		return err
	}
	in.Flags |= Trashed
	tx.observer.trashBytes += in.Used
	in.deletedAt = tx.Now().UnixNano()
	lifetime := max(p.Trash, 0)
	if forLinks > lifetime { // in whole hours, because each lifetime costs a cursor (trashexpiry.go)
		lifetime = forLinks.Truncate(time.Hour) + time.Hour
	}
	in.expiresAt = tx.Now().Add(lifetime).UnixNano()
	tx.trashed.add(in.deletedAt, in.expiresAt)
	if r.CopyOf = copyOf; copyOf != 0 {
		r.Replaced = true
		in.Flags |= hasTrashNotes
		tx.w.Put(copyByFileKey(tx.vol, copyOf, in.deletedAt, in.Ino), nil)
	}
	tx.key = trashKey(tx.key, tx.vol, in.deletedAt, in.Ino)
	tx.val = appendRemoval(tx.val[:0], &r)
	tx.w.Put(tx.key, tx.val)
	return nil
}

const trashKeyLen = volKeyLen + 16

// ListTrash returns up to limit entries after afterEntry, oldest deletion first. nil starts at the beginning.
func (tx *Tx) ListTrash(afterEntry *TrashEntry, limit int) ([]TrashEntry, error) {
	if limit <= 0 {
		return nil, nil
	}
	from := volKey(nil, tabTrash, tx.vol)
	to := prefixEnd(nil, from)
	if afterEntry != nil {
		from = trashKey(nil, tx.vol, afterEntry.Deleted.UnixNano(), afterEntry.Ino+1)
	}
	var list []TrashEntry
	err := tx.r.Scan(from, to, func(k, v []byte) (bool, error) {
		if len(k) != trashKeyLen {
			return false, corrupt(k, "bad key")
		}
		d := decoder{b: v}
		list = append(list, TrashEntry{Ino: fsapi.Ino(keyU64(k, volKeyLen+8)), Removal: d.removal()})
		return len(list) < limit, nil
	})
	if err != nil {
		return nil, err
	}
	for i := range list {
		e := &list[i]
		in, err := tx.loadTrashed(e.Ino)
		if err != nil {
			return nil, err
		}
		e.Parent, e.Name, e.Deleted, e.Expires, e.Attr = in.Parent, in.Name, timeOf(in.deletedAt), timeOf(in.expiresAt), in.Attr
		if e.Path, err = tx.TrashPath(e); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// loadTrashed returns fsapi.NotExist if the inode is not in the trash.
func (tx *Tx) loadTrashed(ino fsapi.Ino) (*Inode, error) {
	in, err := tx.Inode(ino)
	if err != nil && fsapi.KindOf(err) != fsapi.Stale {
		return nil, err
	}
	if err != nil || in.Flags&Trashed == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "inode %d is not in the trash", ino)
	}
	return in, nil
}

// relativePath returns the path of a name in a live or trashed directory, in the format of TrashPath.
func (tx *Tx) relativePath(in fsapi.Ino, name string) (string, error) {
	parts := []string{name}
	for depth, dir := 0, in; dir != fsapi.RootIno && dir != 0; depth++ {
		if depth == maxDepth {
			return "", errDepth(in)
		}
		d, err := tx.Inode(dir)
		if err != nil {
			if fsapi.KindOf(err) != fsapi.Stale {
				return "", err
			}
			parts = append(parts, "#"+utoa(uint64(dir)))
			break
		}
		if d.Name == "" {
			parts = append(parts, "#"+utoa(uint64(dir)))
			break
		}
		parts = append(parts, d.Name)
		dir = d.Parent
	}
	slices.Reverse(parts)
	return strings.Join(parts, "/"), nil
}

// TrashDrop permanently deletes a trashed inode and leaves its data to Reclaim. It returns fsapi.NotExist if ino is not
// in the trash.
func (tx *Tx) TrashDrop(ino fsapi.Ino) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	in, err := tx.loadTrashed(ino)
	if err != nil {
		return err
	}
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	if err := unlistCopy(tx, in); err != nil {
		return err
	}
	tx.key = trashKey(tx.key, tx.vol, in.deletedAt, in.Ino)
	tx.w.Delete(tx.key)
	tx.observer.trashBytes -= in.Used
	return tx.releaseInode(in)
}

// RestoreTrash links a trashed inode as dir/name. dir must come from this transaction. A directory is restored empty.
// It returns fsapi.NotExist, Exist or Quota.
func (tx *Tx) RestoreTrash(ino fsapi.Ino, dir *Inode, name string) (*Inode, error) {
	if err := tx.checkWritable(); err != nil {
		return nil, err
	}
	in, err := tx.loadTrashed(ino)
	if err != nil {
		return nil, err
	}
	if err := unlistCopy(tx, in); err != nil {
		return in, err
	}
	return in, tx.Link(dir, name, in)
}
