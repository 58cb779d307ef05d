package meta

import (
	"bytes"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file replicates the trash. Snapshots preserve trashed inodes, so ReplicationEntries sends them like any other.
// They do not preserve removal records (who removed a name), so those are read from the live tables.

// isReplicated reports whether an inode is sent to the replica. trash is SnapshotRange.WithTrash.
func isReplicated(in *Inode, trash bool) bool { return in.Nlink > 0 || trash && in.Flags&Trashed != 0 }

// IsRemoval reports whether an entry is the record of a removal. Ino has no meaning for it.
func (e *Entry) IsRemoval() bool { return e.Key[0] == tabTrash || e.Key[0] == tabRemovedLink }

// removalWalk reads the records of removals for an entryWalk.
type removalWalk struct {
	live  kv.Reader
	since int64 // the receiver already has the links removed before this time; Unix nanoseconds
}

// removalOverlap allows for clocks that differ between the leaders of a volume.
const removalOverlap = 10 * time.Minute

func newRemovalWalk(present kv.Reader, vol fsapi.VolumeID, from fsapi.SnapshotID) (*removalWalk, error) {
	if from == 0 {
		return &removalWalk{live: present}, nil
	}
	s, err := snapshotByID(present, vol, from, age.Reading{}) // its lock does not matter
	return &removalWalk{live: present, since: max(s.Created.Add(-removalOverlap).UnixNano(), 0)}, err
}

// addRemoval adds an inode's removal record if it is still in the trash.
func (w *entryWalk) addRemoval(k, v []byte) error {
	p, err := decodeInode(k, v, keyIno(k))
	if err != nil || p.in == nil || p.in.Flags&Trashed == 0 {
		return err
	}
	key := trashKey(nil, w.vol, p.in.deletedAt, keyIno(k))
	removal, _, err := w.removals.live.Get(key)
	if len(removal) > 0 {
		w.add(key, removal)
	}
	return err
}

// addRemovedLinks runs the last pass, which sends the hard links in the trash.
func (w *entryWalk) addRemovedLinks(at scanCursor) (_ []Entry, next Cursor, err error) {
	prefix := volKey(nil, tabRemovedLink, w.vol)
	from := be64(bytes.Clone(prefix), uint64(w.removals.since))
	if at.key != nil {
		from = append(append(bytes.Clone(prefix), at.key...), 0)
	}
	err = w.live.Scan(from, prefixEnd(nil, prefix), func(k, v []byte) (bool, error) {
		if w.add(k, v); w.full() {
			next = scanCursor{pass: len(entryPasses), key: k[volKeyLen:]}.encode()
		}
		return next == nil, nil
	})
	return w.list, next, err
}
