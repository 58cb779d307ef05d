package local

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// ownerQuotas caches the quotas of users and groups. A change of any replaces it.
type ownerQuotas struct {
	none atomic.Bool // the volume is known to have none

	mu    sync.Mutex
	roots map[fsapi.Owner]*quotaRoot // guarded by mu
}

// ownerRoot is the quota on bytes of a user or group; nil: it has none.
func (fs *limits) ownerRoot(ctx context.Context, o fsapi.Owner) (*quotaRoot, error) {
	all := fs.quotas.owners.Load()
	if all.none.Load() {
		return nil, nil
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	r, known := all.roots[o]
	if known {
		return r, nil
	}
	err := fs.view(ctx, func(tx *meta.Tx) error {
		some, err := tx.HasOwnerQuotas()
		if err != nil || !some {
			all.none.Store(err == nil)
			return err
		}
		q, err := tx.OwnerQuota(o)
		if q.Quota.Bytes > 0 {
			r = &quotaRoot{owner: &o, limit: q.Quota.Bytes}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if all.roots == nil || len(all.roots) > maxQuotaRoots {
		all.roots = map[fsapi.Owner]*quotaRoot{}
	}
	all.roots[o] = r
	return r, nil
}

func ownersOf(a *fsapi.Attr) [2]fsapi.Owner {
	return [2]fsapi.Owner{{ID: a.Uid}, {Group: true, ID: a.Gid}}
}

// admitOwners is admit for the quotas of a file's user and group.
func (fs *limits) admitOwners(ctx context.Context, n *node, off, length int64) error {
	if fs.quotas.owners.Load().none.Load() {
		return nil
	}
	a := n.attr()
	for _, o := range ownersOf(&a) {
		r, err := fs.ownerRoot(ctx, o)
		if err == nil && r != nil {
			err = fs.take(ctx, r, n, off, length)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// storeBeforeChown stores the unsaved data of a file that is about to come under the quota of
// another user or group, which must see its size.
func (fs *limits) storeBeforeChown(ctx context.Context, n *node, s *vfs.SetAttr) error {
	if n.typ != fsapi.TypeRegular || s.Uid == nil && s.Gid == nil {
		return nil
	}
	a := n.attr()
	was := ownersOf(&a)
	a.Uid, a.Gid = *cmp.Or(s.Uid, &a.Uid), *cmp.Or(s.Gid, &a.Gid)
	for i, o := range ownersOf(&a) {
		if o == was[i] {
			continue
		}
		r, err := fs.ownerRoot(ctx, o)
		if err != nil {
			return err
		}
		if r != nil {
			return fs.writeback.flushNode(n)
		}
	}
	return nil
}

// OwnerQuota is the quota of a user or group in the volume, and what counts to it.
type OwnerQuota struct {
	Owner fsapi.Owner
	Quota Quota
	Used  fsapi.Usage // counted only while some user or group has a quota
}

// DirQuota is the quota of a directory, and what counts to it.
type DirQuota struct {
	Dir   fsapi.Ino
	Quota Quota
	Used  fsapi.Usage
}

// QuotaList is all quotas of a volume.
type QuotaList struct {
	Dirs   []DirQuota   // by number; the root's is the volume's
	Owners []OwnerQuota // users, then groups, by number
	// Counting says that usage is still being counted, and may be too low.
	Counting bool
}

// Quotas lists the quotas of the volume. Usage is that of what is stored.
func (fs *FS) Quotas(ctx context.Context) (list QuotaList, err error) {
	err = fs.o.Meta.View(ctx, fs.vol, func(tx *meta.Tx) error {
		list = QuotaList{}
		dirs, err := tx.DirQuotas()
		if err != nil {
			return err
		}
		if q := tx.Volume().Quota; q != (meta.Quota{}) {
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

// OwnerQuota is the quota of a user or group, zero where it has none. counting is as in QuotaList.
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

// SetOwnerQuota sets the quota of a user or group; the zero Quota removes it. After the first one
// of a volume, what everybody owns is counted in the background; until then quotas admit too
// much. CountUsage waits for that.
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
	_, err = fs.updateShared(func(tx *meta.Tx) error { return tx.SetOwnerQuota(o, meta.Quota(q)) })
	if err == nil {
		fs.limits.quotas.owners.Store(new(ownerQuotas))
		fs.limits.wakeCounter()
	}
	return err
}

// CountUsage returns when the usage of the volume is completely counted, or the volume is frozen
// or closed. It works in short steps, between which the volume changes as always. A replica is
// counted when it is promoted. Safe for concurrent use.
func (fs *FS) CountUsage(ctx context.Context) error {
	for more, worked := true, false; more && !fs.readOnly() && !fs.closed.Load(); worked = true {
		var err error
		if more, err = fs.o.Meta.CountUsage(ctx, fs.vol); err != nil {
			return err
		}
		if !more && worked { // estimates of what is left were made from too little usage
			fs.limits.quotas.gen.Add(1)
			fs.limits.quotas.owners.Store(new(ownerQuotas))
		}
	}
	return nil
}

func (fs *limits) wakeCounter() {
	select {
	case fs.quotas.count <- struct{}{}:
	default:
	}
}

// counter runs CountUsage at the start and whenever it is woken, until the volume is closed.
func (fs *FS) counter() {
	for {
		if err := fs.CountUsage(fs.ctx); err != nil {
			fs.o.Log.Warn("usage could not be counted, so quotas may admit too much; retrying", "volume", fs.vol, "err", err)
			select {
			case <-fs.stop:
				return
			case <-fs.o.Clock.After(trashCheck):
				continue
			}
		}
		select {
		case <-fs.stop:
			return
		case <-fs.limits.quotas.count:
		}
	}
}
