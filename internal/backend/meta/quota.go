package meta

import (
	"context"
	"math"
	"strconv"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file stores the quotas of directories and of the volume. usage.go enforces them.

func utoa(n uint64) string { return strconv.FormatUint(n, 10) }

const quotaVersion = 1

func appendQuota(b []byte, q Quota) []byte {
	return putUint(putUint(b, uint64(max(q.Bytes, 0))), uint64(max(q.Inodes, 0)))
}

func (d *decoder) quota() Quota { return Quota{Bytes: d.size(), Inodes: d.size()} }

func decodeQuota(key, v []byte) (Quota, error) {
	d := newDecoder(v, quotaVersion)
	q := d.quota()
	return q, d.finish(key, "quota")
}

// ownQuota reads the quota record of a directory other than the root.
func (tx *Tx) ownQuota(dir fsapi.Ino) (Quota, bool, error) {
	tx.key = inoKey(tx.key, tabQuota, tx.vol, dir)
	return getRecord(tx.peek, tx.key, decodeQuota)
}

// Quota returns a directory's quota, or zero if it has none. RootIno selects the volume quota.
func (tx *Tx) Quota(dir fsapi.Ino) (Quota, error) {
	if dir == fsapi.RootIno {
		err := tx.readVolume()
		return tx.volume.Quota, err
	}
	q, _, err := tx.ownQuota(dir)
	return q, err
}

// SetQuota sets a directory's quota, or the volume's for the root; zero removes it. Only directories with a quota have
// subtree counters, so a new quota sums the subtree while blocking all other Updates of the volume. Existing usage may
// exceed the quota.
func (tx *Tx) SetQuota(dir *Inode, q Quota) error {
	switch err := tx.checkWritable(); {
	case err != nil:
		return err
	case dir.Type != fsapi.TypeDirectory || dir.Nlink == 0:
		return fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory with a name; a quota needs one", dir.Ino)
	case q.Bytes < 0 || q.Inodes < 0:
		return fsapi.Errorf(fsapi.Invalid, "a quota of %d bytes and %d inodes is negative", q.Bytes, q.Inodes)
	}
	if err := tx.requireExclusive(); err != nil {
		return err
	}
	if dir.Ino == fsapi.RootIno {
		tx.volume.Quota = q
		tx.putVolume()
		return nil
	}
	_, had, err := tx.ownQuota(dir.Ino)
	if err != nil {
		return err
	}
	if q == (Quota{}) {
		if had {
			tx.dropQuota(dir)
			tx.putInode(dir)
		}
		return nil
	}
	if !had {
		if err := tx.beginQuota(dir); err != nil {
			return err
		}
	}
	tx.key = inoKey(tx.key, tabQuota, tx.vol, dir.Ino)
	tx.val = appendQuota(append(tx.val[:0], quotaVersion), q)
	tx.w.Put(tx.key, tx.val)
	tx.volume.quotaEpoch++
	tx.putVolume()
	return nil
}

// beginQuota initializes the subtree counters of a directory that had no quota.
func (tx *Tx) beginQuota(dir *Inode) error {
	sum, attrs, err := tx.acct.sumTree(dir.Ino, math.MaxInt)
	if err != nil {
		return err
	}
	setCounter(tx.w, ledgerKey(nil, tx.vol, ledgerTreeAttrs, uint64(dir.Ino)), attrs)
	tx.acct.setUsage(dir.Ino, usageTreeBytes, sum.Bytes)
	tx.acct.setUsage(dir.Ino, usageTreeInodes, sum.Inodes)
	dir.Flags |= HasQuota
	tx.touchCtime(dir)
	tx.putInode(dir)
	tx.volume.quotaCount++
	return nil
}

// dropQuota removes a directory's quota; the caller stores the directory.
func (tx *Tx) dropQuota(dir *Inode) {
	tx.key = inoKey(tx.key, tabQuota, tx.vol, dir.Ino)
	tx.w.Delete(tx.key)
	tx.acct.setUsage(dir.Ino, usageTreeBytes, 0)
	tx.acct.setUsage(dir.Ino, usageTreeInodes, 0)
	tx.w.Delete(ledgerKey(nil, tx.vol, ledgerTreeAttrs, uint64(dir.Ino)))
	dir.Flags &^= HasQuota
	tx.touchCtime(dir)
	tx.volume.quotaEpoch++
	tx.volume.quotaCount--
	tx.putVolume()
}

// NearestQuota finds the innermost directory at or above in (by its primary
// name) that has a quota, or RootIno with the volume's.
func (tx *Tx) NearestQuota(in *Inode) (fsapi.Ino, Quota, error) {
	if err := tx.readVolume(); err != nil {
		return 0, Quota{}, err
	}
	list, err := tx.quotaChain(in.quotaDir())
	if err != nil || len(list) == 0 {
		return fsapi.RootIno, tx.volume.Quota, err
	}
	return list[0].dir, list[0].Quota, nil
}

// Quotas returns the quotas of all directories except the root.
func (s *Store) Quotas(ctx context.Context, vol fsapi.VolumeID) (all map[fsapi.Ino]Quota, err error) {
	err = s.View(ctx, vol, func(tx *Tx) (err error) {
		all, err = tx.DirQuotas()
		return err
	})
	return all, err
}

// DirQuotas returns the quotas of all directories except the root.
func (tx *Tx) DirQuotas() (map[fsapi.Ino]Quota, error) {
	all := map[fsapi.Ino]Quota{}
	err := scanPrefix(tx.peek, volKey(nil, tabQuota, tx.vol), func(k, v []byte) (bool, error) {
		q, err := decodeQuota(k, v)
		all[keyIno(k)] = q
		return true, err
	})
	return all, err
}

// DropQuotas durably removes all directory quotas without changing the directories' times. A replica cannot maintain
// subtree usage while it receives entries.
func (s *Store) DropQuotas(ctx context.Context, vol fsapi.VolumeID) error {
	_, err := s.Update(ctx, vol, kv.UpdateOptions{Sync: true}, func(tx *Tx) error {
		if tx.volume.quotaCount == 0 {
			return nil
		}
		if err := tx.requireExclusive(); err != nil {
			return err
		}
		all, err := tx.DirQuotas()
		if err != nil {
			return err
		}
		for dir := range all {
			in, err := tx.Inode(dir)
			if err != nil {
				return err
			}
			change, ctime := in.Change, in.Ctime
			tx.dropQuota(in)
			in.Change, in.Ctime = change, ctime
			tx.putInode(in)
		}
		return nil
	})
	return err
}

// quotaChain returns the quotas at and above a directory, innermost first. The chain changes only when a quota is set or
// removed, or when a directory moves across a quota boundary or is restored from the trash. These
// advance the volume record's epoch, under which chains are cached.
func (tx *Tx) quotaChain(dir fsapi.Ino) ([]dirQuota, error) {
	if err := tx.readVolume(); err != nil {
		return nil, err
	}
	if tx.volume.quotaCount == 0 || dir == 0 {
		return nil, nil
	}
	return inheritedValue[[]dirQuota]{
		cached: func(d fsapi.Ino) ([]dirQuota, bool) {
			key := dirKey{tx.vol, d, tx.volume.quotaEpoch}
			if list, ok := tx.foundChains[key]; ok || d <= fsapi.RootIno {
				return list, true
			}
			return tx.s.quotaChains.get(key)
		},
		derive: func(d fsapi.Ino, list []dirQuota) ([]dirQuota, error) {
			q, ok, err := tx.ownQuota(d)
			if err != nil {
				return nil, err
			}
			if ok {
				list = append([]dirQuota{{d, q}}, list...)
			}
			tx.foundChains.put(dirKey{tx.vol, d, tx.volume.quotaEpoch}, list)
			return list, nil
		},
	}.resolve(tx, dir)
}

// Usage returns the usage of the tree below dir, or of the whole volume for RootIno. It takes constant time for the
// root and for a directory with a quota, and otherwise walks the subdirectories.
func (tx *Tx) Usage(dir fsapi.Ino) (fsapi.Usage, error) {
	if dir == fsapi.RootIno {
		return tx.acct.treeUsage(0)
	}
	_, ok, err := tx.ownQuota(dir)
	if err != nil {
		return fsapi.Usage{}, err
	}
	if ok {
		return tx.acct.treeUsage(dir)
	}
	u, attrs, err := tx.acct.sumTree(dir, math.MaxInt)
	u.Bytes += attrs
	return u, err
}
