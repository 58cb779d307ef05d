package meta

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxMovedDirs bounds the directories of a tree that moves to another quota. Summing them blocks the volume's other changes.
const maxMovedDirs = 100_000

// crossedQuotas returns the quotas that an entry leaves and enters when it moves between two directories.
func (tx *Tx) crossedQuotas(from, to fsapi.Ino) (left, entered []dirQuota, err error) {
	if left, err = tx.quotaChain(from); err != nil {
		return nil, nil, err
	}
	if entered, err = tx.quotaChain(to); err != nil {
		return nil, nil, err
	}
	for len(left) > 0 && len(entered) > 0 && left[len(left)-1] == entered[len(entered)-1] {
		left, entered = left[:len(left)-1], entered[:len(entered)-1]
	}
	return left, entered, nil
}

// moveBetweenQuotas checks that in fits in the quotas that it enters, and moves the usage of what is below it. moveName
// moves that of in itself. It returns fsapi.Quota, or CrossDevice for a tree of more than maxMovedDirs directories.
func (tx *Tx) moveBetweenQuotas(from *Inode, name string, in, to *Inode) error {
	if from == to || in.Parent != from.Ino || in.Name != name { // only the primary name is charged
		return nil
	}
	left, entered, err := tx.crossedQuotas(from.Ino, to.Ino)
	if err != nil || len(left)+len(entered) == 0 {
		return err
	}
	a := &tx.acct
	below, attrsBelow, err := tx.usageBelow(in)
	if err != nil {
		return err
	}
	attrs, _, err := a.attrBytes(in, "")
	if err != nil {
		return err
	}
	var exempt []dirQuota
	if a.exempt != nil {
		if exempt, err = tx.quotaChain(a.exempt.quotaDir()); err != nil {
			return err
		}
	}
	bytes := in.Used + chargedAttrBytes(attrs, in.Used) + below.Bytes + attrsBelow
	for _, q := range entered {
		if !slices.Contains(exempt, q) {
			if err := a.checkQuota(q, bytes, 1+below.Inodes); err != nil {
				return err
			}
		}
	}
	charge := func(quotas []dirQuota, sign int64) {
		for _, q := range quotas {
			a.addUsage(q.dir, usageTreeBytes, sign*below.Bytes)
			a.addUsage(q.dir, usageTreeInodes, sign*below.Inodes)
			a.addLedger(ledgerTreeAttrs, uint64(q.dir), sign*attrsBelow)
		}
	}
	charge(left, -1)
	charge(entered, 1)
	return nil
}

// usageBelow returns the usage and the charged attribute bytes of everything below in. They stay valid until the commit.
func (tx *Tx) usageBelow(in *Inode) (u fsapi.Usage, attrs int64, err error) {
	if in.Type != fsapi.TypeDirectory {
		return u, 0, nil
	}
	if err := tx.requireExclusive(); err != nil {
		return u, 0, err
	}
	a := &tx.acct
	if in.Flags&HasQuota == 0 {
		u, attrs, err = a.sumTree(in.Ino, maxMovedDirs)
	} else if u, err = a.treeUsage(in.Ino); err == nil {
		attrs, err = a.ledgerValue(ledgerTreeAttrs, uint64(in.Ino))
		u.Bytes -= attrs
	}
	if err != nil || in.Ino >= tx.volume.ledger.countedBelow {
		return u, attrs, err
	}
	own, err := a.accountedAttrs(in) // both counters include the directory's own attributes
	return u, attrs - chargedAttrBytes(own, in.Used), err
}
