package local

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ownerQuotas caches the quotas of users and groups. It is replaced as a whole when any of them changes.
type ownerQuotas struct {
	knownEmpty atomic.Bool // the volume is known to have none

	mu     sync.Mutex
	limits map[fsapi.Owner]*quotaLimit // guarded by mu
}

// ownerLimit returns the byte quota of a user or group, or nil if it has none.
func (adm *admission) ownerLimit(ctx context.Context, o fsapi.Owner) (*quotaLimit, error) {
	all := adm.quotas.owners.Load()
	if all.knownEmpty.Load() {
		return nil, nil
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	r, known := all.limits[o]
	if known {
		return r, nil
	}
	err := adm.view(ctx, func(tx *meta.Tx) error {
		hasQuotas, err := tx.HasOwnerQuotas()
		if err != nil || !hasQuotas {
			all.knownEmpty.Store(err == nil)
			return err
		}
		q, err := tx.OwnerQuota(o)
		if q.Quota.Bytes > 0 {
			r = &quotaLimit{owner: &o, limit: q.Quota.Bytes}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if all.limits == nil || len(all.limits) > maxCachedQuotas {
		all.limits = map[fsapi.Owner]*quotaLimit{}
	}
	all.limits[o] = r
	return r, nil
}

func ownersOf(a *fsapi.Attr) [2]fsapi.Owner {
	return [2]fsapi.Owner{{ID: a.Uid}, {Group: true, ID: a.Gid}}
}

// admitOwners charges a write to the quotas of the file's user and group.
func (adm *admission) admitOwners(ctx context.Context, n *node, off, length int64) error {
	if adm.quotas.owners.Load().knownEmpty.Load() {
		return nil
	}
	a := n.attr()
	for _, o := range ownersOf(&a) {
		r, err := adm.ownerLimit(ctx, o)
		if err == nil && r != nil {
			err = adm.chargeQuota(ctx, r, n, off, length, false)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// OwnerQuota is the quota of a user or group in the volume, with its usage.
type OwnerQuota struct {
	Owner fsapi.Owner
	Quota Quota
	Used  fsapi.Usage // counted only while some user or group has a quota
}

// DirQuota is the quota of a directory, with its usage.
type DirQuota struct {
	Dir   fsapi.Ino
	Quota Quota
	Used  fsapi.Usage
}

// QuotaList is all quotas of a volume.
type QuotaList struct {
	Dirs   []DirQuota   // by number; the root's is the volume's
	Owners []OwnerQuota // users, then groups, by number
	// Counting is set while usage is still being counted and may be too low.
	Counting bool
}

// Quotas lists the quotas of the volume. Usage excludes dirty data.
func (fs *FS) Quotas(ctx context.Context) (list QuotaList, err error) {
	err = fs.o.Meta.View(ctx, fs.vol, func(tx *meta.Tx) error {
		list = QuotaList{}
		dirs, err := tx.DirQuotas()
		if err != nil {
			return err
		}
		q, err := tx.Quota(fsapi.RootIno)
		if err != nil {
			return err
		}
		if q != (meta.Quota{}) {
			dirs[fsapi.RootIno] = q
		}
		for dir, q := range dirs {
			u, err := tx.Usage(dir)
			if err != nil {
				return err
			}
			list.Dirs = append(list.Dirs, DirQuota{dir, Quota(q), u})
		}
		owners, err := tx.OwnerQuotas()
		if err != nil {
			return err
		}
		for _, q := range owners {
			list.Owners = append(list.Owners, OwnerQuota{q.Owner, Quota(q.Quota), q.Used})
		}
		counted, err := tx.UsageCounted()
		list.Counting = !counted
		return err
	})
	slices.SortFunc(list.Dirs, func(a, b DirQuota) int { return cmp.Compare(a.Dir, b.Dir) })
	return list, err
}

// OwnerQuota returns the quota of a user or group, which is zero if it has none. counting is as in QuotaList.
func (fs *FS) OwnerQuota(ctx context.Context, o fsapi.Owner) (q OwnerQuota, counting bool, err error) {
	err = fs.o.Meta.View(ctx, fs.vol, func(tx *meta.Tx) error {
		stored, err := tx.OwnerQuota(o)
		if err != nil {
			return err
		}
		counted, err := tx.UsageCounted()
		q, counting = OwnerQuota{o, Quota(stored.Quota), stored.Used}, !counted
		return err
	})
	return q, counting, err
}

// SetOwnerQuota sets the quota of a user or group; the zero Quota removes it. The first such quota in a volume starts a
// background count of every owner's usage. Until that ends, quotas admit too much; CountUsage waits for it.
func (fs *FS) SetOwnerQuota(c *fsapi.Cred, o fsapi.Owner, q Quota) error {
	if c.Uid != 0 || c.Unprivileged {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets quotas")
	}
	if fs.closed.Load() {
		return fs.errClosed()
	}
	resume, err := fs.leases.suspend(fs.ctx)
	if err != nil {
		return err
	}
	defer resume()
	err = fs.updateShared(func(tx *meta.Tx) error { return tx.SetOwnerQuota(o, meta.Quota(q)) })
	if err == nil {
		fs.admission.quotas.owners.Store(new(ownerQuotas))
		fs.admission.wakeUsageCounter()
	}
	return err
}

// CountUsage completes the volume's usage counters, and returns early if the volume is frozen or closed. It works in
// short transactions and blocks no other changes. A replica is counted when it is promoted. Safe for concurrent use.
func (fs *FS) CountUsage(ctx context.Context) error {
	for more, worked := true, false; more && !fs.readOnly() && !fs.closed.Load(); worked = true {
		var err error
		if more, err = fs.o.Meta.CountUsage(ctx, fs.vol); err != nil {
			return err
		}
		if !more && worked { // the cached headroom was based on incomplete usage
			fs.admission.quotas.gen.Add(1)
			fs.admission.quotas.owners.Store(new(ownerQuotas))
		}
	}
	return nil
}

func (adm *admission) wakeUsageCounter() { chans.Wake(adm.quotas.wakeCounter) }

// runUsageCounter runs CountUsage at the start and whenever it is woken, until the volume is closed.
func (fs *FS) runUsageCounter() {
	for {
		if err := fs.CountUsage(fs.ctx); err != nil {
			fs.o.Log.Warn("usage could not be counted, so quotas may admit too much; retrying", "volume", fs.vol, "err", err)
			select {
			case <-fs.stop:
				return
			case <-fs.o.Clock.After(janitorInterval):
				continue
			}
		}
		select {
		case <-fs.stop:
			return
		case <-fs.admission.quotas.wakeCounter:
		}
	}
}
