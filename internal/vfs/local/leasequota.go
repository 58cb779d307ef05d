package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Under a quota, each directory lease has space reserved for all that its client can have acknowledged and not yet sent
// (L3 in lease.go). Deferred changes take from it, and after each batch it is filled up or the lease is recalled. Any other
// change that needs the space recalls the leases first, so a reservation never makes a write fail.

// leaseReservation is that space. It exceeds a client's backlog by far, since concurrent changes may together take a little.
var leaseReservation = fsapi.Usage{Bytes: 16 << 20, Inodes: 2560}

// leaseReservations records the quotas under which each lease has space. Safe for concurrent use.
type leaseReservations struct {
	total atomic.Pointer[meta.Reservations] // immutable; nil: none

	mu       sync.Mutex
	byHolder map[*vfs.LeaseHolder][]meta.QuotaID // guarded by mu
}

// set replaces the quotas of a holder by change's result.
func (rs *leaseReservations) set(h *vfs.LeaseHolder, change func([]meta.QuotaID) []meta.QuotaID) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.byHolder == nil {
		rs.byHolder = map[*vfs.LeaseHolder][]meta.QuotaID{}
	}
	if rs.byHolder[h] = change(slices.Clone(rs.byHolder[h])); len(rs.byHolder[h]) == 0 {
		delete(rs.byHolder, h)
	}
	total := meta.Reservations{}
	for _, ids := range rs.byHolder {
		for _, id := range ids {
			total[id] = fsapi.Usage{Bytes: total[id].Bytes + leaseReservation.Bytes, Inodes: total[id].Inodes + leaseReservation.Inodes}
		}
	}
	rs.total.Store(&total)
}

func (rs *leaseReservations) drop(h *vfs.LeaseHolder) {
	if len(rs.all()) > 0 {
		rs.set(h, func([]meta.QuotaID) []meta.QuotaID { return nil })
	}
}

func (rs *leaseReservations) of(h *vfs.LeaseHolder) []meta.QuotaID {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.byHolder[h]
}

func (rs *leaseReservations) holders(id meta.QuotaID) (list []*vfs.LeaseHolder) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for h, ids := range rs.byHolder {
		if slices.Contains(ids, id) {
			list = append(list, h)
		}
	}
	return list
}

func (rs *leaseReservations) all() meta.Reservations {
	if total := rs.total.Load(); total != nil {
		return *total
	}
	return nil
}

// binding returns the reservations that a call must leave alone.
func (rs *leaseReservations) binding(ctx context.Context) meta.Reservations {
	if all := rs.all(); len(all) > 0 && vfs.RecallModeOf(ctx) != vfs.RecallExempt {
		return all
	}
	return nil
}

// ReserveForLease reserves space for what c creates below a directory that is leased to h, until the lease ends. It returns
// false if a quota is nearly used up, and on any error.
func (fs *FS) ReserveForLease(ctx context.Context, h *vfs.LeaseHolder, c *fsapi.Cred, dir *fsapi.Attr) (terms vfs.LeaseTerms, ok bool) {
	var ids []meta.QuotaID
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		var owners []fsapi.Owner
		if terms.OwnerQuotas, err = tx.HasOwnerQuotas(); err != nil {
			return err
		} else if terms.OwnerQuotas {
			owners = []fsapi.Owner{{ID: c.Uid}, {Group: true, ID: c.Gid}}
		}
		if terms.OwnerQuotas && dir.Mode&fsapi.ModeSetgid != 0 && dir.Gid != c.Gid {
			owners = append(owners, fsapi.Owner{Group: true, ID: dir.Gid})
		}
		ids, err = meta.QuotasOf(tx, dir.Ino, owners)
		return err
	})
	if err != nil || len(ids) == 0 {
		return terms, err == nil
	}
	terms.Quota = ids[0].Dir
	t, added := &fs.leases, []meta.QuotaID(nil)
	t.mu.Lock()
	defer func() {
		if !ok && len(added) > 0 {
			t.reserved.set(h, func(has []meta.QuotaID) []meta.QuotaID {
				return slices.DeleteFunc(has, func(id meta.QuotaID) bool { return slices.Contains(added, id) })
			})
			t.ended.Notify()
		}
	}()
	if ok = t.holdsLocked(h); ok { // else nothing would end the reservation
		t.reserved.set(h, func(has []meta.QuotaID) []meta.QuotaID {
			added = slices.DeleteFunc(slices.Clone(ids), func(id meta.QuotaID) bool { return slices.Contains(has, id) })
			return append(has, added...)
		})
	}
	t.mu.Unlock()
	return terms, ok && fs.admission.hasReservedSpace(ctx, ids)
}

// HasReservation reports whether the space that is reserved for the lease of h is free. It returns false on any error.
func (fs *FS) HasReservation(ctx context.Context, h *vfs.LeaseHolder) bool {
	ids := fs.leases.reserved.of(h)
	return len(ids) == 0 || fs.admission.hasReservedSpace(ctx, ids)
}

// hasReservedSpace reports whether all reservations fit under some quotas. It counts every dirty byte of the server against
// each, which saves a flush.
func (adm *admission) hasReservedSpace(ctx context.Context, ids []meta.QuotaID) bool {
	total, dirty := adm.leases.reserved.all(), adm.writeback.budget.unstored()
	for _, id := range ids {
		need, limit, fits := total[id], &quotaLimit{ino: id.Dir}, false
		if id.Dir == 0 {
			limit.owner = &id.Owner
		}
		need.Bytes += dirty + adm.unlinkedBytes(limit)
		if err := adm.view(ctx, func(tx *meta.Tx) (err error) {
			fits, err = meta.FitsQuota(tx, id, need)
			return err
		}); err != nil || !fits {
			return false
		}
	}
	return true
}

// spareReservation recalls the leases that have space reserved under r, if a write of length bytes may need it. The caller
// holds no lock.
func (adm *admission) spareReservation(ctx context.Context, r *quotaLimit, length int64) error {
	id := meta.QuotaID{Dir: r.ino}
	if r.owner != nil {
		id.Owner = *r.owner
	}
	reserved := adm.leases.reserved.binding(ctx)[id].Bytes
	if reserved == 0 {
		return nil
	}
	if fits, err := adm.hasHeadroom(ctx, r, reserved+length); err != nil || fits {
		return err
	}
	return adm.leases.recallAndWait(ctx, func() []*vfs.LeaseHolder { return adm.leases.reserved.holders(id) })
}

func (adm *admission) hasHeadroom(ctx context.Context, r *quotaLimit, bytes int64) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.headroom-(adm.grantedBytes(r)-r.granted) >= bytes {
		return true, nil
	}
	err := adm.measureHeadroom(ctx, r)
	return r.headroom >= bytes, err
}
