package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// QuotaID names the quota of a directory (RootIno for the volume's) or, if Dir is 0, of an owner.
type QuotaID struct {
	Dir   fsapi.Ino
	Owner fsapi.Owner
}

// Reservations is the space under each quota that was promised to changes that have yet to arrive. It is not stored.
type Reservations map[QuotaID]fsapi.Usage

// SetReservations makes the transaction watch r, which must not change meanwhile: see UsesReservation.
func SetReservations(tx *Tx, r Reservations) { tx.acct.reserved = r }

// UsesReservation reports whether the transaction has taken reserved space. Owners are charged only at its end, so their
// additions are checked here.
func UsesReservation(tx *Tx) (bool, error) {
	a := &tx.acct
	for _, u := range a.owners {
		id := QuotaID{Owner: u.owner}
		r, ok := a.reserved[id]
		if !ok || u.Bytes <= 0 && u.Inodes <= 0 {
			continue
		}
		if fits, err := FitsQuota(tx, id, fsapi.Usage{Bytes: r.Bytes + u.Bytes, Inodes: r.Inodes + u.Inodes}); err != nil || !fits {
			return true, err
		}
	}
	return a.encroached, nil
}

// noteLeft records that an addition leaves so many bytes or inodes under the quota of a directory.
func (a *accountant) noteLeft(dir fsapi.Ino, kind byte, left int64) {
	r := a.reserved[QuotaID{Dir: max(dir, fsapi.RootIno)}]
	if kind == usageTreeBytes && left < r.Bytes || kind == usageTreeInodes && left < r.Inodes {
		a.encroached = true
	}
}

// QuotasOf returns the quotas that a new inode of one of the owners would count towards in a directory, innermost first.
func QuotasOf(tx *Tx, dir fsapi.Ino, owners []fsapi.Owner) (list []QuotaID, err error) {
	chain, err := tx.quotaChain(dir)
	if err != nil {
		return nil, err
	}
	for _, q := range chain {
		list = append(list, QuotaID{Dir: q.dir})
	}
	if tx.volume.Quota != (Quota{}) {
		list = append(list, QuotaID{Dir: fsapi.RootIno})
	}
	for _, o := range owners {
		q, err := tx.OwnerQuota(o)
		if err != nil {
			return nil, err
		}
		if q.Quota != (Quota{}) {
			list = append(list, QuotaID{Owner: o})
		}
	}
	return list, nil
}

// FitsQuota reports whether more can be added to the stored usage under a quota.
func FitsQuota(tx *Tx, id QuotaID, more fsapi.Usage) (bool, error) {
	fits := func(q Quota, used fsapi.Usage) bool {
		return (q.Bytes == 0 || used.Bytes+more.Bytes <= q.Bytes) && (q.Inodes == 0 || used.Inodes+more.Inodes <= q.Inodes)
	}
	if id.Dir == 0 {
		q, err := tx.OwnerQuota(id.Owner)
		return fits(q.Quota, q.Used), err
	}
	q, err := tx.Quota(id.Dir)
	if err != nil || q == (Quota{}) {
		return true, err
	}
	used, err := tx.Usage(id.Dir)
	return fits(q, used), err
}
