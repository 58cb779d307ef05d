package meta

import (
	"cmp"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file enforces the quotas of users and groups ("owners"). Their limits and usage are counters in the ledger (ledger.go).

// OwnerQuota is the quota and usage of a user or group in a volume. Used covers the owner's linked inodes, and is
// maintained only while some owner has a quota.
type OwnerQuota struct {
	Owner fsapi.Owner
	Quota Quota
	Used  fsapi.Usage
}

// ownerID encodes an owner as the id of a ledger key.
func ownerID(o fsapi.Owner) uint64 {
	if o.Group {
		return 1<<32 | uint64(o.ID)
	}
	return uint64(o.ID)
}

func ownerOf(id uint64) fsapi.Owner { return fsapi.Owner{Group: id>>32 != 0, ID: uint32(id)} }

// eachOwnerLimit calls fn with the owner of each limit, until it returns false.
func eachOwnerLimit(r kv.Reader, vol fsapi.VolumeID, fn func(id uint64) bool) error {
	from, to := usageKey(nil, vol, 0, ledgerLimitBytes), usageKey(nil, vol, 0, ledgerLimitInodes+1)
	return r.Scan(from, to, func(k, _ []byte) (bool, error) {
		return len(k) != ledgerKeyLen || fn(keyU64(k, inoKeyLen+1)), nil
	})
}

func hasOwnerQuotas(r kv.Reader, vol fsapi.VolumeID) (found bool, err error) {
	err = eachOwnerLimit(r, vol, func(uint64) bool {
		found = true
		return false
	})
	return found, err
}

// HasOwnerQuotas reports whether any user or group has a quota in the volume.
func (tx *Tx) HasOwnerQuotas() (bool, error) { return hasOwnerQuotas(tx.r, tx.vol) }

func (a *accountant) ownerLimit(which byte, o fsapi.Owner) (int64, error) {
	a.key = ledgerKey(a.key, a.vol, which, ownerID(o))
	return a.r.Counter(a.key)
}

// OwnerQuota returns the quota (zero if there is none) and usage of a user or group.
func (tx *Tx) OwnerQuota(o fsapi.Owner) (OwnerQuota, error) {
	l, err := tx.acct.readLedgerState()
	if err != nil {
		return OwnerQuota{}, err
	}
	return tx.acct.ownerQuota(l, o)
}

func (a *accountant) ownerQuota(l ledgerState, o fsapi.Owner) (q OwnerQuota, err error) {
	q.Owner = o
	read := func(which byte) int64 {
		n, readErr := a.r.Counter(ledgerKey(nil, a.vol, which, ownerID(o)))
		err = cmp.Or(err, readErr)
		return n
	}
	q.Quota = Quota{Bytes: read(ledgerLimitBytes), Inodes: read(ledgerLimitInodes)}
	if l.hasOwnerQuotas && l.countedBelow != 0 {
		q.Used = fsapi.Usage{Bytes: read(ledgerOwnerBytes), Inodes: read(ledgerOwnerInodes)}
	}
	return q, err
}

// OwnerQuotas lists the users and then the groups that have a quota, by number.
func (tx *Tx) OwnerQuotas() (list []OwnerQuota, err error) {
	ids := map[uint64]bool{}
	err = eachOwnerLimit(tx.r, tx.vol, func(id uint64) bool {
		ids[id] = true
		return true
	})
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	l, err := tx.acct.readLedgerState()
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		q, err := tx.acct.ownerQuota(l, ownerOf(id))
		if err != nil {
			return nil, err
		}
		list = append(list, q)
	}
	return list, nil
}

// SetOwnerQuota sets the quota of a user or group; zero removes it. Existing usage may exceed it. A volume's first
// owner quota requires a recount by CountUsage. It returns fsapi.Invalid for a negative quota.
func (tx *Tx) SetOwnerQuota(o fsapi.Owner, q Quota) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if q.Bytes < 0 || q.Inodes < 0 {
		return fsapi.Errorf(fsapi.Invalid, "a quota of %d bytes and %d inodes is negative", q.Bytes, q.Inodes)
	}
	if err := tx.requireExclusive(); err != nil {
		return err
	}
	setCounter(tx.w, ledgerKey(nil, tx.vol, ledgerLimitBytes, ownerID(o)), q.Bytes)
	setCounter(tx.w, ledgerKey(nil, tx.vol, ledgerLimitInodes, ownerID(o)), q.Inodes)
	had := tx.volume.ledger.hasOwnerQuotas
	has, err := tx.HasOwnerQuotas()
	if tx.volume.ledger.hasOwnerQuotas = has; err != nil || had || !has {
		return err
	}
	return tx.invalidateLedger()
}

// ownerUsage is a transaction's net change to an owner's usage.
type ownerUsage struct {
	owner fsapi.Owner
	fsapi.Usage
}

func (a *accountant) addOwner(o fsapi.Owner, u fsapi.Usage) {
	for i := range a.owners {
		if sum := &a.owners[i]; sum.owner == o {
			sum.Bytes += u.Bytes
			sum.Inodes += u.Inodes
			return
		}
	}
	a.owners = append(a.owners, ownerUsage{o, u})
}

// chargeOwners checks and writes the owners' usage at the end of a transaction. It checks the net change, so that
// replacing a file needs quota only for the difference.
func (a *accountant) chargeOwners() error {
	if a.err != nil {
		return a.err
	}
	for _, u := range a.owners {
		if !a.skipQuotas && !a.isExempt(u.owner) {
			err := cmp.Or(a.checkOwnerQuota(u.owner, ledgerLimitBytes, ledgerOwnerBytes, u.Bytes),
				a.checkOwnerQuota(u.owner, ledgerLimitInodes, ledgerOwnerInodes, u.Inodes))
			if err != nil {
				return err
			}
		}
		a.addLedger(ledgerOwnerBytes, ownerID(u.owner), u.Bytes)
		a.addLedger(ledgerOwnerInodes, ownerID(u.owner), u.Inodes)
	}
	return nil
}

func (a *accountant) isExempt(o fsapi.Owner) bool {
	in := a.exempt
	return in != nil && (o == fsapi.Owner{ID: in.Uid} || o == fsapi.Owner{Group: true, ID: in.Gid})
}

// checkOwnerQuota returns fsapi.Quota if adding more would exceed one of an owner's limits. Concurrent transactions may
// together exceed it.
func (a *accountant) checkOwnerQuota(o fsapi.Owner, limitKind, usedKind byte, more int64) error {
	if more <= 0 {
		return nil
	}
	limit, err := a.ownerLimit(limitKind, o)
	if err != nil || limit == 0 {
		return err
	}
	used, err := a.ledgerValue(usedKind, ownerID(o))
	exceeds := (used+more)>>a.ownerStretch > limit
	switch {
	case err != nil:
		return err
	case exceeds && usedKind == ledgerOwnerBytes:
		return ErrOwnerQuota(o, used, more, limit)
	case exceeds:
		return fsapi.Errorf(fsapi.Quota, "%s may hold %d files and folders, and holds %d: delete some, or have an administrator raise its quota",
			o, limit, used)
	case usedKind == ledgerOwnerBytes:
		a.grants.forOwner(a.vol, o).Add(more)
	}
	return nil
}
