package meta

import (
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dirQuota is a directory with a quota.
type dirQuota struct {
	dir fsapi.Ino
	Quota
}

// accountant maintains the usage counters and the ledger (ledger.go, owner.go) for one transaction, and enforces quotas
// on them. It adds to counters blindly and reads them untracked, so accounting never makes transactions conflict. Of the
// tree's shape it knows only the quota chains and the subdirectory index.
type accountant struct {
	volume         *volumeRecord // in a View it may be unread
	quotaChain     func(dir fsapi.Ino) ([]dirQuota, error)
	checkDiskSpace func() error // see Options.CheckDiskSpace
	grants         *grantCounters

	// Set by begin.
	vol          fsapi.VolumeID
	r            kv.Reader    // untracked
	w            kv.Tx        // nil in a View
	owners       []ownerUsage // net changes; chargeOwners checks and writes them
	skipQuotas   bool         // see Tx.SkipQuotas
	exempt       *Inode       // see Tx.SkipQuotasOf
	overdraft    fsapi.Usage  // see SetOverdraft
	stretch      uint8        // how often directory and volume quotas are doubled: see StretchQuotas
	ownerStretch uint8        // the same for the quotas of owners
	reserved     Reservations // see SetReservations
	encroached   bool         // see UsesReservation
	err          error        // first error of accountInode; chargeOwners returns it

	key []byte // scratch
}

// begin resets a for one attempt of a transaction.
func (a *accountant) begin(vol fsapi.VolumeID, r kv.Reader, w kv.Tx) {
	a.vol, a.r, a.w, a.overdraft = vol, r, w, fsapi.Usage{}
	a.owners, a.skipQuotas, a.exempt, a.err = a.owners[:0], false, nil, nil
	a.reserved, a.encroached = nil, false
	a.stretch, a.ownerStretch = 0, 0
}

// chargeVolume adds to the volume's usage.
func (a *accountant) chargeVolume(bytes, inodes int64) {
	a.addUsage(0, usageTreeBytes, bytes)
	a.addUsage(0, usageTreeInodes, inodes)
}

// chargeDir adds to the usage of a directory and of every quota at or above it. It ignores dir 0, which stands for an
// unlinked file.
func (a *accountant) chargeDir(dir fsapi.Ino, bytes, inodes int64) error {
	if dir == 0 || bytes == 0 && inodes == 0 {
		return nil
	}
	a.addUsage(dir, usageBytes, bytes)
	a.addUsage(dir, usageInodes, inodes)
	list, err := a.quotaChain(dir)
	for _, q := range list {
		a.addUsage(q.dir, usageTreeBytes, bytes)
		a.addUsage(q.dir, usageTreeInodes, inodes)
	}
	return err
}

func (a *accountant) addUsage(dir fsapi.Ino, kind byte, n int64) {
	if n != 0 {
		a.key = usageKey(a.key, a.vol, dir, kind)
		a.w.Add(a.key, n)
	}
}

// checkVolumeQuota returns an error if the store is full or the addition exceeds the volume quota. It peeks at the
// counters, so concurrent transactions may together exceed a quota.
func (a *accountant) checkVolumeQuota(bytes, inodes int64) error {
	if err := a.checkDiskSpace(); err != nil || a.exempt != nil {
		return err
	}
	q := a.volume.Quota
	if q.Bytes > 0 {
		q.Bytes += a.overdraft.Bytes
	}
	if q.Inodes > 0 {
		q.Inodes += a.overdraft.Inodes
	}
	if q != a.volume.Quota && a.checkQuota(dirQuota{0, q}, bytes, inodes) == nil {
		return nil
	}
	return a.checkQuota(dirQuota{0, a.volume.Quota}, bytes, inodes)
}

// SetOverdraft lets the rest of the transaction exceed the volume's quota by the usage of the files that it has replaced.
// They count while they are in the trash or open, but must not keep their replacements out.
func SetOverdraft(tx *Tx, replaced fsapi.Usage) { tx.acct.overdraft = replaced }

// checkDirQuotas returns fsapi.Quota if the addition exceeds a quota at or above dir.
func (a *accountant) checkDirQuotas(dir fsapi.Ino, bytes, inodes int64) error {
	list, err := a.quotaChain(dir)
	if err != nil {
		return err
	}
	var exempt []dirQuota
	if in := a.exempt; in != nil {
		if exempt, err = a.quotaChain(in.quotaDir()); err != nil {
			return err
		}
	}
	for _, q := range list {
		if slices.Contains(exempt, q) {
			continue
		}
		if err := a.checkQuota(q, bytes, inodes); err != nil {
			return err
		}
	}
	return nil
}

func (a *accountant) checkQuota(q dirQuota, bytes, inodes int64) error {
	if err := a.checkLimit(q.dir, usageTreeBytes, bytes, q.Bytes); err != nil {
		return err
	}
	return a.checkLimit(q.dir, usageTreeInodes, inodes, q.Inodes)
}

func (a *accountant) checkLimit(dir fsapi.Ino, kind byte, more, limit int64) error {
	if limit <= 0 || more <= 0 {
		return nil
	}
	used, err := a.treeCounter(dir, kind)
	if err != nil {
		return err
	}
	if (used+more)>>a.stretch <= limit {
		a.noteLeft(dir, kind, limit-used-more)
		if kind == usageTreeBytes {
			a.grants.forDir(a.vol, dir).Add(more)
		}
		return nil
	}
	if kind == usageTreeBytes {
		return ErrQuotaBytes(dir, used, more, limit)
	}
	where := "the volume"
	if dir != 0 {
		where = "directory " + utoa(uint64(dir))
	}
	return fsapi.Errorf(fsapi.Quota, "%s may hold %d inodes and holds %d", where, limit, used)
}

// treeCounter returns the bytes (including attributes) or inodes charged to a quota.
func (a *accountant) treeCounter(dir fsapi.Ino, kind byte) (int64, error) {
	n, err := a.usageCounter(dir, kind)
	if err != nil || kind != usageTreeBytes {
		return n, err
	}
	attrs, err := a.ledgerValue(ledgerTreeAttrs, uint64(dir))
	return n + attrs, err
}

func (a *accountant) treeUsage(dir fsapi.Ino) (u fsapi.Usage, err error) {
	if u.Bytes, err = a.treeCounter(dir, usageTreeBytes); err != nil {
		return u, err
	}
	u.Inodes, err = a.usageCounter(dir, usageTreeInodes)
	return u, err
}

func (a *accountant) usageCounter(dir fsapi.Ino, kind byte) (int64, error) {
	a.key = usageKey(a.key, a.vol, dir, kind)
	return a.r.Counter(a.key)
}

// sumTree sums the counters of dir and all directories below it. It returns the charged attribute bytes separately, and
// fsapi.CrossDevice if there are more than maxDirs directories.
func (a *accountant) sumTree(dir fsapi.Ino, maxDirs int) (sum fsapi.Usage, attrs int64, err error) {
	volumeAttrs, err := a.ledgerValue(ledgerTreeAttrs, 0)
	if err != nil {
		return sum, 0, err
	}
	dirs := 0
	err = walkDirs(a.r, a.vol, dir, func(d fsapi.Ino) error {
		if dirs++; dirs > maxDirs {
			return fsapi.Errorf(fsapi.CrossDevice, "at most %d directories move to another quota at once: move the folder in parts", maxDirs)
		}
		b, err := a.usageCounter(d, usageBytes)
		if err != nil {
			return err
		}
		n, err := a.usageCounter(d, usageInodes)
		sum.Bytes += b
		sum.Inodes += n
		if err != nil || volumeAttrs == 0 {
			return err
		}
		n, err = a.ledgerValue(ledgerDirAttrs, uint64(d))
		attrs += n
		return err
	})
	return sum, attrs, err
}

// checkEntryQuota returns fsapi.Quota if in does not fit in the quotas at and above dir.
func (a *accountant) checkEntryQuota(dir fsapi.Ino, in *Inode) error {
	if a.volume.quotaCount == 0 {
		return nil
	}
	attrs, _, err := a.attrBytes(in, "")
	if err != nil {
		return err
	}
	return a.checkDirQuotas(dir, in.Used+chargedAttrBytes(attrs, in.Used), 1)
}

func (a *accountant) setUsage(dir fsapi.Ino, kind byte, n int64) {
	a.key = usageKey(a.key, a.vol, dir, kind)
	setCounter(a.w, a.key, n)
}

// checkGrowthQuota returns an error if the volume or directory quotas do not let in grow by bytes.
func (a *accountant) checkGrowthQuota(in *Inode, bytes int64) error {
	if bytes <= 0 || a.skipQuotas {
		return nil
	}
	if err := a.checkVolumeQuota(bytes, 0); err != nil {
		return err
	}
	return a.checkDirQuotas(in.quotaDir(), bytes, 0)
}

// chargeReceived adds (n = 1) or subtracts (n = -1) an inode in the usage of the volume and of dir.
func (a *accountant) chargeReceived(dir fsapi.Ino, used, n int64) {
	a.chargeVolume(n*used, n)
	if dir != 0 {
		a.addUsage(dir, usageBytes, n*used)
		a.addUsage(dir, usageInodes, n)
	}
}
