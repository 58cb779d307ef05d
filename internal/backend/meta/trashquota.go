package meta

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A directory in the trash has no quota record, because earlier releases would count it as damage. Its Removal keeps the
// quota instead, and the directory gets it back with its name.

// keepQuota adds the former quota of a directory to its removal, if it has just gone to the trash.
func keepQuota(tx *Tx, in *Inode, q Quota) error {
	if in.Flags&Trashed == 0 || q == (Quota{}) {
		return nil
	}
	r, err := readRemoval(tx, in)
	if err != nil {
		return err
	}
	r.Quota = q
	tx.w.Put(trashKey(nil, tx.vol, in.deletedAt, in.Ino), appendRemoval(nil, &r))
	return nil
}

// keptQuota returns what keepQuota has recorded for in; zero if nothing.
func keptQuota(tx *Tx, in *Inode) (Quota, error) {
	if in.Flags&Trashed == 0 || in.Type != fsapi.TypeDirectory {
		return Quota{}, nil
	}
	r, err := readRemoval(tx, in)
	return r.Quota, err
}

// SkipRestoredQuotas exempts what the transaction restores from the quotas of dirs, which have come back from the trash
// with it. Usage may exceed a quota, so they might not admit all that they held. Usage is still counted.
func SkipRestoredQuotas(tx *Tx, dirs []fsapi.Ino) { tx.restoredQuotas = dirs }

// checkRelinkQuota returns fsapi.Quota unless an inode without a name fits into dir.
func checkRelinkQuota(tx *Tx, dir fsapi.Ino, in *Inode) error {
	dir, err := aboveRestoredQuotas(tx, dir)
	if err != nil {
		return err
	}
	return tx.acct.checkEntryQuota(dir, in)
}

// aboveRestoredQuotas returns the directory whose quotas limit what is restored into dir.
func aboveRestoredQuotas(tx *Tx, dir fsapi.Ino) (fsapi.Ino, error) {
	if len(tx.restoredQuotas) == 0 {
		return dir, nil
	}
	list, err := tx.quotaChain(dir)
	i := slices.IndexFunc(list, func(q dirQuota) bool { return !slices.Contains(tx.restoredQuotas, q.dir) })
	if i < 0 {
		return fsapi.RootIno, err
	}
	return list[i].dir, err
}
