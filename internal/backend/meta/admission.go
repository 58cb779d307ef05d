package meta

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file lets write-back check quotas when it accepts a write, before any transaction stores the data.

// SkipQuotas exempts the transaction from quotas and from Options.CheckDiskSpace. Write-back uses it, because its data was
// already checked and acknowledged at write time. Usage is still counted and may exceed a quota.
func (tx *Tx) SkipQuotas() { tx.acct.skipQuotas = true }

// SkipQuotasOf exempts the transaction from the quotas that apply to in. Use it to copy the data of a file that the
// caller is about to remove. Usage is still counted.
func (tx *Tx) SkipQuotasOf(in *Inode) {
	if in.Nlink > 0 {
		tx.acct.exempt = in
	}
}

// StretchQuotas calls add, which may fill up to twice each quota. Use it to keep old content where a refusal would stop
// a writer. The quotas of owners are checked when the transaction ends, so they stay stretched.
func StretchQuotas(tx *Tx, add func() error) error {
	tx.acct.stretch, tx.acct.ownerStretch = 1, 1
	defer func() { tx.acct.stretch = 0 }()
	return add()
}

// CheckDiskSpace returns the error of Options.CheckDiskSpace if the metadata disk is too full to add data, or nil.
func (s *Store) CheckDiskSpace() error {
	if s.checkDiskSpace == nil {
		return nil
	}
	return s.checkDiskSpace()
}

// ByteLimit is a quota on bytes. Dir is RootIno for the volume's.
type ByteLimit struct {
	Dir   fsapi.Ino
	Bytes int64
}

// ByteLimits returns the byte quotas that apply to in through its primary name, innermost first.
func (tx *Tx) ByteLimits(in *Inode) (limits []ByteLimit, err error) {
	list, err := tx.quotaChain(in.quotaDir())
	if err != nil {
		return nil, err
	}
	for _, q := range list {
		if q.Bytes > 0 {
			limits = append(limits, ByteLimit{q.dir, q.Bytes})
		}
	}
	if n := tx.volume.Quota.Bytes; n > 0 {
		limits = append(limits, ByteLimit{fsapi.RootIno, n})
	}
	return limits, nil
}

// grantCounters counts the bytes that each quota has granted to transactions. Quotas are hashed onto a fixed number of
// counters; a collision can only make a count too high.
type grantCounters [251]atomic.Int64

// forDir returns the counter of a directory quota. 0 and RootIno select the volume quota.
func (g *grantCounters) forDir(vol fsapi.VolumeID, dir fsapi.Ino) *atomic.Int64 {
	return &g[(uint64(vol)*31+uint64(max(dir, fsapi.RootIno)))%uint64(len(g))]
}

// GrantedBytes returns a monotonic counter that grows by at least the bytes added under the quota of dir (RootIno for the volume),
// except by transactions that call SkipQuotas. Callers use it to estimate the remaining quota without reading the usage.
func (s *Store) GrantedBytes(vol fsapi.VolumeID, dir fsapi.Ino) int64 {
	return s.grants.forDir(vol, dir).Load()
}

func (g *grantCounters) forOwner(vol fsapi.VolumeID, o fsapi.Owner) *atomic.Int64 {
	return g.forDir(vol, fsapi.RootIno+1+fsapi.Ino(ownerID(o)))
}

// GrantedBytesOfOwner is GrantedBytes for the quota of a user or group.
func (s *Store) GrantedBytesOfOwner(vol fsapi.VolumeID, o fsapi.Owner) int64 {
	return s.grants.forOwner(vol, o).Load()
}
