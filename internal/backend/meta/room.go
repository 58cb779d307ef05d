package meta

import (
	"cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// CheckRoom returns fsapi.Quota if files from the trash do not fit into the quotas at and above dir, or into those of their
// owners. It reserves nothing. The volume's quota counts the trash already.
func CheckRoom(tx *Tx, dir fsapi.Ino, total fsapi.Usage, byOwner map[fsapi.Owner]fsapi.Usage) error {
	a := &tx.acct
	err := a.checkDirQuotas(dir, total.Bytes, total.Inodes)
	for o, u := range byOwner {
		err = cmp.Or(err, a.checkOwnerQuota(o, ledgerLimitBytes, ledgerOwnerBytes, u.Bytes),
			a.checkOwnerQuota(o, ledgerLimitInodes, ledgerOwnerInodes, u.Inodes))
	}
	return err
}
