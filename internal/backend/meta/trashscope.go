package meta

import (
	"bytes"
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file indexes the trash by quota and deleter, so that one person's trash under one quota can be measured without
// reading the rest. The index lies in settings, which earlier releases ignore. Nothing updates it when an entry leaves
// the trash: readers compare it with the inode.

const (
	trashIndexPrefix = "trash-by-quota/"
	trashScopeKeyLen = 1 + len(trashIndexPrefix) + 4 + 8 + 8 + 1 // volume, quota, deleter, class
	trashIndexKeyLen = trashScopeKeyLen + 8 + 8                  // time of the deletion, inode
	ownerScopeBit    = 1 << 63                                   // tells an ownerID from a directory
)

// TrashScope is what one deleter has put into the trash from under one quota, other than the volume's.
type TrashScope struct {
	Dir     fsapi.Ino   // has the quota; 0: Owner has it
	Owner   fsapi.Owner // of the deleted files
	Deleter uint64      // fsapi.Cred.Account, or else the uid
}

// TrashClass orders the entries of a scope by how likely they are to be missed, least likely first. It is stored.
type TrashClass uint8

// The values of TrashClass.
const (
	TrashChurn        TrashClass = iota // replaced by a save, or deleted while open for writing
	TrashLivedSeconds                   // deleted within a minute of its creation
	TrashLivedMinutes                   // within an hour
	TrashLivedLong
	TrashClasses // their number
)

// TrashClassOf returns the class of an inode that is deleted at an age, unless it is TrashChurn.
func TrashClassOf(age time.Duration) TrashClass {
	switch {
	case age < time.Minute:
		return TrashLivedSeconds
	case age < time.Hour:
		return TrashLivedMinutes
	}
	return TrashLivedLong
}

// TrashBound is a scope with its quota.
type TrashBound struct {
	TrashScope
	Quota Quota
}

// ScopedTrashEntry is an entry of a TrashScope.
type ScopedTrashEntry struct {
	Ino     fsapi.Ino
	Class   TrashClass
	Deleted time.Time
	Gone    bool        // it has left the trash; Bytes and Held mean nothing
	Bytes   int64       // what a quota would count for it
	Held    fsapi.Usage // the usage under the quota just before the deletion
}

func trashIndexKey(vol fsapi.VolumeID) []byte {
	return be32(namedKey(tabSetting, trashIndexPrefix), uint32(vol))
}

func isTrashIndexKey(k []byte) bool {
	return len(k) == trashIndexKeyLen && k[0] == tabSetting && string(k[1:1+len(trashIndexPrefix)]) == trashIndexPrefix
}

func (s TrashScope) key(vol fsapi.VolumeID, class TrashClass) []byte {
	quota := uint64(s.Dir)
	if s.Dir == 0 {
		quota = ownerScopeBit | ownerID(s.Owner)
	}
	return append(be64(be64(trashIndexKey(vol), quota), s.Deleter), byte(class))
}

func (s TrashScope) entryKey(vol fsapi.VolumeID, class TrashClass, deleted time.Time, ino fsapi.Ino) []byte {
	return be64(be64(s.key(vol, class), uint64(deleted.UnixNano())), uint64(ino))
}

// IndexTrash adds an inode to the scope of each quota that it counts towards, and returns those scopes with the bytes
// that its attributes are charged. Call it just before this transaction moves the inode to the trash.
func IndexTrash(tx *Tx, in *Inode, deleter uint64, class TrashClass) (bounds []TrashBound, attrBytes int64, err error) {
	if err := tx.checkWritable(); err != nil {
		return nil, 0, err
	}
	add := func(s TrashScope, q Quota, held fsapi.Usage) {
		tx.w.Put(s.entryKey(tx.vol, class, tx.Now(), in.Ino), putInt(putInt(nil, held.Bytes), held.Inodes))
		bounds = append(bounds, TrashBound{s, q})
	}
	chain, err := tx.quotaChain(in.Parent)
	if err != nil {
		return nil, 0, err
	}
	for _, q := range chain {
		held, err := tx.acct.treeUsage(q.dir)
		if err != nil {
			return nil, 0, err
		}
		add(TrashScope{Dir: q.dir, Deleter: deleter}, q.Quota, held)
	}
	if tx.volume.ledger.hasOwnerQuotas {
		for _, o := range [...]fsapi.Owner{{ID: in.Uid}, {Group: true, ID: in.Gid}} {
			q, err := tx.OwnerQuota(o)
			if err != nil {
				return nil, 0, err
			}
			if q.Quota != (Quota{}) {
				add(TrashScope{Owner: o, Deleter: deleter}, q.Quota, q.Used)
			}
		}
	}
	if len(bounds) == 0 {
		return nil, 0, nil
	}
	attrs, err := tx.acct.accountedAttrs(in)
	return bounds, chargedAttrBytes(attrs, in.Used), err
}

// ReadQuota returns the quota of a scope, or zero if it has been removed.
func (s TrashScope) ReadQuota(tx *Tx) (Quota, error) {
	if s.Dir != 0 {
		return tx.Quota(s.Dir)
	}
	q, err := tx.OwnerQuota(s.Owner)
	return q.Quota, err
}

// Entries returns up to limit entries of a class that follow after, oldest first. nil starts at the beginning.
func (s TrashScope) Entries(tx *Tx, class TrashClass, after *ScopedTrashEntry, limit int) (list []ScopedTrashEntry, err error) {
	from := s.key(tx.vol, class)
	to := prefixEnd(nil, from)
	if after != nil {
		from = s.entryKey(tx.vol, class, after.Deleted, after.Ino+1)
	}
	err = tx.peek.Scan(from, to, func(k, v []byte) (bool, error) {
		if isTrashIndexKey(k) {
			d := decoder{b: v}
			list = append(list, ScopedTrashEntry{
				Ino: fsapi.Ino(keyU64(k, trashScopeKeyLen+8)), Deleted: timeOf(int64(keyU64(k, trashScopeKeyLen))),
				Class: class, Held: fsapi.Usage{Bytes: d.int(), Inodes: d.int()},
			})
		}
		return len(list) < limit, nil
	})
	for i := 0; err == nil && i < len(list); i++ {
		err = list[i].fill(tx)
	}
	return list, err
}

func (e *ScopedTrashEntry) fill(tx *Tx) error {
	in, err := tx.loadTrashed(e.Ino)
	if e.Gone = fsapi.KindOf(err) == fsapi.NotExist || err == nil && in.deletedAt != e.Deleted.UnixNano(); e.Gone {
		return nil
	}
	if err != nil {
		return err
	}
	attrs, err := tx.acct.accountedAttrs(in)
	e.Bytes = in.Used + chargedAttrBytes(attrs, in.Used)
	return err
}

// DropGone deletes those entries of a scope's index that are Gone.
func (s TrashScope) DropGone(tx *Tx, list []ScopedTrashEntry) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	for i := range list {
		if e := &list[i]; e.Gone {
			tx.w.Delete(s.entryKey(tx.vol, e.Class, e.Deleted, e.Ino))
		}
	}
	return nil
}

// ExpireTrashIndex deletes the oldest entries of each class of a scope while they have left the trash. Beyond those it reads one
// entry per class, and writes nothing. Safe for concurrent use.
func ExpireTrashIndex(ctx context.Context, s *Store, vol fsapi.VolumeID) error {
	from := trashIndexKey(vol)
	to := prefixEnd(nil, from)
	for from != nil {
		gone, err := view(ctx, s, func(r kv.Reader) (gone [][]byte, err error) {
			gone, from, err = goneFromScopes(r, vol, from, to)
			return gone, err
		})
		if err == nil && len(gone) > 0 {
			err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
				for _, k := range gone {
					w.Delete(k)
				}
				return nil
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// goneFromScopes is one step of ExpireTrashIndex. next is nil at the end of the range.
func goneFromScopes(r kv.Reader, vol fsapi.VolumeID, from, to []byte) (gone [][]byte, next []byte, err error) {
	for range reclaimStep {
		keys, _, err := listKeys(r, from, to, 1)
		if err != nil || len(keys) == 0 {
			return gone, nil, err
		}
		k, trashed := keys[0], false
		if isTrashIndexKey(k) {
			if _, trashed, err = r.Get(append(volKey(nil, tabTrash, vol), k[trashScopeKeyLen:]...)); err != nil {
				return nil, nil, err
			}
		}
		if trashed {
			from = prefixEnd(nil, k[:trashScopeKeyLen])
		} else {
			gone, from = append(gone, k), append(bytes.Clone(k), 0)
		}
	}
	return gone, from, nil
}
