package meta

import (
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file encodes the trash's records of who removed a name, and of removed hard links whose file lives on.

// removalVersion starts an encoded Removal. Newer releases may append fields, which older ones ignore.
const removalVersion = 1

// Presence bits of a removal's fields, in encoding order.
const (
	removalUser = 1 << iota
	removalDirMtime
	removalAccount
	removalDeletion
	removalReplaced // has no field
	removalCopyOf
	removalQuota
)

func appendRemoval(b []byte, r *Removal) []byte {
	var bits uint64
	if r.HasUser {
		bits |= removalUser
	}
	if !r.DirMtime.IsZero() {
		bits |= removalDirMtime
	}
	if r.Account != 0 {
		bits |= removalAccount
	}
	if r.Deletion != 0 {
		bits |= removalDeletion
	}
	if r.Replaced {
		bits |= removalReplaced
	}
	if r.CopyOf != 0 {
		bits |= removalCopyOf
	}
	if r.Quota != (Quota{}) {
		bits |= removalQuota
	}
	b = putStr(putUint(append(b, removalVersion), bits), r.Door)
	if r.HasUser {
		b = putUint(b, uint64(r.User))
	}
	if !r.DirMtime.IsZero() {
		b = putTime(b, 0, r.DirMtime)
	}
	if r.Account != 0 {
		b = putUint(b, r.Account)
	}
	if r.Deletion != 0 {
		b = putUint(b, r.Deletion)
	}
	if r.CopyOf != 0 {
		b = putUint(b, uint64(r.CopyOf))
	}
	if r.Quota != (Quota{}) {
		b = appendQuota(b, r.Quota)
	}
	return b
}

// removal decodes the output of appendRemoval. An empty value or an unknown version yields the zero Removal.
func (d *decoder) removal() (r Removal) {
	if len(d.b) == 0 || d.byte() != removalVersion {
		return r
	}
	bits := d.uint()
	r.Door = d.str()
	if r.HasUser = bits&removalUser != 0; r.HasUser {
		r.User = d.u32()
	}
	if bits&removalDirMtime != 0 {
		r.DirMtime = d.time(0)
	}
	if bits&removalAccount != 0 {
		r.Account = d.uint()
	}
	if bits&removalDeletion != 0 {
		r.Deletion = d.uint()
	}
	if r.Replaced = bits&removalReplaced != 0; bits&removalCopyOf != 0 {
		r.CopyOf = fsapi.Ino(d.uint())
	}
	if bits&removalQuota != 0 {
		r.Quota = d.quota()
	}
	return r
}

// SetReplacing sets whether subsequent removals make way for new content: see Removal.Replaced.
func SetReplacing(tx *Tx, is bool) { tx.replacing = is }

// readRemoval returns the record of a trashed inode.
func readRemoval(tx *Tx, in *Inode) (Removal, error) {
	v, _, err := tx.peek.Get(trashKey(nil, tx.vol, in.deletedAt, in.Ino))
	d := decoder{b: v}
	return d.removal(), err
}

// newRemoval describes this transaction's removal of a name from dir.
func (tx *Tx) newRemoval(dir fsapi.Ino) (Removal, error) {
	r := Removal{Door: tx.door, HasUser: tx.uidPlusOne != 0, Account: tx.account, Deletion: tx.deletion, Replaced: tx.replacing}
	if r.HasUser {
		r.User = uint32(tx.uidPlusOne - 1)
	}
	d, err := tx.Inode(dir)
	if err == nil {
		r.DirMtime = d.Mtime
	} else if fsapi.KindOf(err) != fsapi.Stale {
		return r, err
	}
	return r, nil
}

// trashLink records the removal of one of several hard links, so that its directory can be restored completely. The
// caller stores in.
func (tx *Tx) trashLink(dir *Inode, name string, in *Inode) error {
	p, err := PolicyAt(tx, dir.Ino, in)
	if err != nil {
		return err
	}
	r, err := tx.newRemoval(dir.Ino)
	if err != nil {
		return err
	}
	in.Flags |= hasTrashNotes
	tx.putRemovedLink(&TrashEntry{
		Ino: in.Ino, Parent: dir.Ino, Name: name, Deleted: tx.Now(), Expires: tx.Now().Add(max(p.Trash, 0)), Removal: r,
	})
	return nil
}

func (tx *Tx) putRemovedLink(e *TrashEntry) {
	tx.trashed.add(e.Deleted.UnixNano(), e.Expires.UnixNano())
	tx.key = removedLinkKey(tx.key, tx.vol, e.Deleted.UnixNano(), e.Ino, e.Parent, e.Name)
	tx.val = appendRemoval(putInt(tx.val[:0], e.Expires.UnixNano()), &e.Removal)
	tx.w.Put(tx.key, tx.val)
	tx.w.Put(linkByFileKey(tx.vol, e), nil)
}

func (tx *Tx) deleteRemovedLink(e *TrashEntry) {
	tx.key = removedLinkKey(tx.key, tx.vol, e.Deleted.UnixNano(), e.Ino, e.Parent, e.Name)
	tx.w.Delete(tx.key)
	tx.w.Delete(linkByFileKey(tx.vol, e))
}

const removedLinkKeyLen = trashKeyLen + 8

// decodeRemovedLink reads the record of a removed name. Path and Attr are left to
// the caller.
func decodeRemovedLink(k, v []byte) (TrashEntry, error) {
	if len(k) <= removedLinkKeyLen {
		return TrashEntry{}, corrupt(k, "bad key")
	}
	d := decoder{b: v}
	e := TrashEntry{
		Ino: fsapi.Ino(keyU64(k, volKeyLen+8)), Parent: fsapi.Ino(keyU64(k, trashKeyLen)), Name: string(k[removedLinkKeyLen:]),
		Deleted: timeOf(int64(keyU64(k, volKeyLen))), Expires: timeOf(d.int()), IsRemovedLink: true, Removal: d.removal(),
	}
	if d.bad {
		return e, corrupt(k, "bad removed name")
	}
	return e, nil
}
