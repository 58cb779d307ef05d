package meta

import (
	"bytes"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The trash is ordered by time. This file indexes by file those entries that belong to a file which lives on: its removed
// hard links, and the copies of its truncated contents. The index lies in settings, which earlier releases ignore and do
// not update, so readers compare it with the trash.

const (
	trashNotesPrefix = "trash-notes/"
	trashNotesKeyLen = 1 + len(trashNotesPrefix) + 4 // volume
	byFileKeyLen     = trashNotesKeyLen + 1 + 8      // kind, file
)

// The kinds of note. They are stored.
const (
	noteLink    = 'l'
	noteCopy    = 'c'
	noteEvicted = 'e' // see trashevicted.go
)

func trashNotesKey(vol fsapi.VolumeID) []byte {
	return be32(namedKey(tabSetting, trashNotesPrefix), uint32(vol))
}

func byFileKey(vol fsapi.VolumeID, kind byte, file fsapi.Ino) []byte {
	return be64(append(trashNotesKey(vol), kind), uint64(file))
}

func linkByFileKey(vol fsapi.VolumeID, e *TrashEntry) []byte {
	return append(be64(be64(byFileKey(vol, noteLink, e.Ino), uint64(e.Deleted.UnixNano())), uint64(e.Parent)), e.Name...)
}

func copyByFileKey(vol fsapi.VolumeID, file fsapi.Ino, deleted int64, clone fsapi.Ino) []byte {
	return be64(be64(byFileKey(vol, noteCopy, file), uint64(deleted)), uint64(clone))
}

// notesByFile returns the keys of a file's notes of one kind, oldest first.
func notesByFile(tx *Tx, kind byte, file fsapi.Ino) (keys [][]byte, err error) {
	err = scanPrefix(tx.peek, byFileKey(tx.vol, kind, file), func(k, _ []byte) (bool, error) {
		if len(k) >= byFileKeyLen+16 {
			keys = append(keys, bytes.Clone(k))
		}
		return true, nil
	})
	return keys, err
}

// removedLinksOf returns the hard links of a file that are in the trash, without Path.
func removedLinksOf(tx *Tx, in *Inode) (list []TrashEntry, err error) {
	if in.Flags&hasTrashNotes == 0 {
		return nil, nil
	}
	keys, err := notesByFile(tx, noteLink, in.Ino)
	for _, k := range keys {
		key := removedLinkKey(nil, tx.vol, int64(keyU64(k, byFileKeyLen)), in.Ino, fsapi.Ino(keyU64(k, byFileKeyLen+8)), string(k[byFileKeyLen+16:]))
		v, ok, err := tx.peek.Get(key)
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		e, err := decodeRemovedLink(key, v)
		if err != nil {
			return nil, err
		}
		e.Attr = in.Attr
		list = append(list, e)
	}
	return list, err
}

// KeptForLinks returns how much longer the trash keeps a removed hard link of a file, or 0. The content must stay that
// long, whatever the policy of its last name.
func KeptForLinks(tx *Tx, in *Inode) (left time.Duration, err error) {
	links, err := removedLinksOf(tx, in)
	for i := range links {
		left = max(left, links[i].Expires.Sub(tx.Now()))
	}
	return left, err
}

// TruncatedCopies returns the earlier contents of a file that are in the trash, oldest first, with only Ino and Deleted set.
func TruncatedCopies(tx *Tx, file fsapi.Ino) (list []TrashEntry, err error) {
	keys, err := notesByFile(tx, noteCopy, file)
	for _, k := range keys {
		deleted, clone := int64(keyU64(k, byFileKeyLen)), fsapi.Ino(keyU64(k, byFileKeyLen+8))
		_, ok, err := tx.peek.Get(trashKey(nil, tx.vol, deleted, clone))
		if err != nil {
			return nil, err
		}
		if ok {
			list = append(list, TrashEntry{Ino: clone, Deleted: timeOf(deleted)})
		}
	}
	return list, err
}

// unlistCopy takes an inode that is about to leave the trash out of TruncatedCopies.
func unlistCopy(tx *Tx, in *Inode) error {
	if in.Flags&hasTrashNotes == 0 || in.Flags&Trashed == 0 {
		return nil
	}
	r, err := readRemoval(tx, in)
	if r.CopyOf != 0 {
		tx.w.Delete(copyByFileKey(tx.vol, r.CopyOf, in.deletedAt, in.Ino))
	}
	return err
}
