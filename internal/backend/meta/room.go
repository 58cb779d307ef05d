package meta

import (
	"cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// CheckRoom returns fsapi.Quota if files from the trash do not fit into the quotas at and above dir, or into those of their
// owners. It reserves nothing. The volume's quota counts the trash already.
func CheckRoom(tx *Tx, dir fsapi.Ino, total fsapi.Usage, byOwner map[fsapi.Owner]fsapi.Usage) error {
	dir, err := aboveRestoredQuotas(tx, dir)
	if err != nil {
		return err
	}
	a := &tx.acct
	err = a.checkDirQuotas(dir, total.Bytes, total.Inodes)
	for o, u := range byOwner {
		err = cmp.Or(err, a.checkOwnerQuota(o, ledgerLimitBytes, ledgerOwnerBytes, u.Bytes),
			a.checkOwnerQuota(o, ledgerLimitInodes, ledgerOwnerInodes, u.Inodes))
	}
	return err
}

// ErrQuotaBytes returns the fsapi.Quota error for more bytes that do not fit into the quota of a directory, or with dir 0 or
// RootIno into that of the volume. Members read it, too, who cannot raise a quota.
func ErrQuotaBytes(dir fsapi.Ino, used, more, limit int64) error {
	where, advice := "directory "+utoa(uint64(dir)), "delete something"
	if dir <= fsapi.RootIno { // only this quota counts the trash
		where, advice = "the volume", "delete something and empty the trash"
	}
	return errBytesDoNotFit(where, advice, used, more, limit)
}

// ErrOwnerQuota is ErrQuotaBytes for the quota of a user or group.
func ErrOwnerQuota(o fsapi.Owner, used, more, limit int64) error {
	return errBytesDoNotFit(o.String(), "delete something", used, more, limit)
}

func errBytesDoNotFit(where, advice string, used, more, limit int64) error {
	size := func(n int64) string { return units.Size(n).Short() }
	if more > limit {
		return fsapi.Errorf(fsapi.Quota, "%s may hold %s in all, so %s do not fit: have an administrator raise its quota",
			where, size(limit), size(more))
	}
	return fsapi.Errorf(fsapi.Quota, "%s holds %s of %s, and %s more do not fit: %s, or have an administrator raise its quota",
		where, size(used), size(limit), size(more), advice)
}
