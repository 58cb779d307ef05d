package meta

import (
	"bytes"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Inodes in the trash are in snapshots like all others, so they travel as entries of the tree. The records of how
// names were removed are of the present only, and are read from there.

// travels reports whether another store is told of an inode. trash is Between.Trash.
func travels(in *Inode, trash bool) bool { return in.Nlink > 0 || trash && in.Flags&Trashed != 0 }

// IsRemoval reports whether an entry is the record of a removal. Ino has no meaning for it.
func (e *Entry) IsRemoval() bool { return e.Key[0] == tabTrash || e.Key[0] == tabUnlinked }

// removalWalk reads the records of removals for an entryWalk.
type removalWalk struct {
	present kv.Reader
	since   int64 // the reader has the removed names before this time, in Unix nanoseconds
}

// removalOverlap allows for clocks that differ between the leaders of a volume.
const removalOverlap = 10 * time.Minute

func newRemovalWalk(present kv.Reader, vol fsapi.VolumeID, from fsapi.SnapshotID) (*removalWalk, error) {
	if from == 0 {
		return &removalWalk{present: present}, nil
	}
	s, err := snapshotByID(present, vol, from)
	return &removalWalk{present: present, since: max(s.Created.Add(-removalOverlap).UnixNano(), 0)}, err
}

// addRemoval tells how an inode came into the trash, if it is still there.
func (w *entryWalk) addRemoval(k, v []byte) error {
	p, err := decodeInode(k, v, keyIno(k))
	if err != nil || p.in == nil || p.in.Flags&Trashed == 0 {
		return err
	}
	key := trashKey(nil, w.vol, p.in.deleted, keyIno(k))
	removal, _, err := w.removals.present.Get(key)
	if len(removal) > 0 {
		w.add(key, removal)
	}
	return err
}

// removedNames is the last pass: the names in the trash whose files had other names.
func (w *entryWalk) removedNames(at place) (_ []Entry, next Mark, err error) {
	prefix := volKey(nil, tabUnlinked, w.vol)
	from := be64(bytes.Clone(prefix), uint64(w.removals.since))
	if at.key != nil {
		from = append(append(bytes.Clone(prefix), at.key...), 0)
	}
	err = w.scan(from, after(nil, prefix), func(k, v []byte) (bool, error) {
		if w.add(k, v); w.full() {
			next = place{pass: len(entryPasses), key: k[volKeyLen:]}.mark()
		}
		return next == nil, nil
	})
	return w.list, next, err
}
