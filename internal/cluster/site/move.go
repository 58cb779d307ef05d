package site

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
)

// MovingAs, followed by the target group's number, is the replica name that marks a move between groups.
const MovingAs = "moving-to-group-"

// movingTo returns the target group from the replica name of a move. ok is false for any other replica.
func movingTo(as string) (group uint32, ok bool) {
	rest, ok := strings.CutPrefix(as, MovingAs)
	n, err := strconv.ParseUint(rest, 10, 32)
	return uint32(n), ok && err == nil
}

// frozenWith returns the error for writes to a volume that is frozen for a replica; nil for the default error.
func frozenWith(as string) error {
	if _, moves := movingTo(as); moves {
		return volumes.ErrMoving
	}
	return nil
}

func (r *Replicas) moveEndpoints() []rest.Endpoint {
	const admin = rest.RoleAdmin
	return []rest.Endpoint{
		rest.JSON(apiv1.ReplicationOwn, admin, r.own),
		rest.JSON(apiv1.ReplicationRules, admin, r.setRules),
		rest.JSON(apiv1.ReplicationCopies, admin, r.completeCopies),
		rest.JSON(apiv1.ReplicationSame, admin, r.same),
	}
}

// own returns the state of a volume that replication does not copy, such as policies and quotas, so that a move
// can apply it to the target.
func (r *Replicas) own(ctx context.Context, req api.ReplicationOwn) (out api.ReplicationOwned, err error) {
	v, err := r.o.Volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	if out.FrozenFor, err = replica.FrozenFor(ctx, r.o.Meta, v.ID); err != nil {
		return out, err
	}
	standbys, err := replica.Standbys(ctx, r.o.Meta, v.ID)
	if err != nil {
		return out, err
	}
	for _, s := range standbys {
		if s.Name == replica.FormerSource && len(s.SyncPoints) > 0 {
			out.SyncPoint = s.SyncPoints[len(s.SyncPoints)-1]
		}
	}
	if err := r.o.Meta.CheckVolumeDeletable(ctx, v.ID); err != nil {
		out.Undeletable = err.Error()
	}
	quotas, err := v.Local.Quotas(ctx)
	if err != nil {
		return out, err
	}
	for _, q := range quotas.Owners {
		out.OwnerQuotas = append(out.OwnerQuotas, r.o.DescribeQuota(q, quotas.Counting))
	}
	if req.Brief {
		return out, nil
	}
	out.Rules, err = r.rules(ctx, v.ID)
	return out, err
}

// rules returns the policies and quotas that are set on inodes of a volume, by inode number.
func (r *Replicas) rules(ctx context.Context, id fsapi.VolumeID) ([]api.ReplicationRule, error) {
	policies, err := r.o.Meta.Policies(ctx, id)
	if err != nil {
		return nil, err
	}
	quotas, err := r.o.Meta.Quotas(ctx, id)
	if err != nil {
		return nil, err
	}
	all := map[fsapi.Ino]api.ReplicationRule{}
	for ino, p := range policies {
		all[ino] = api.ReplicationRule{Ino: uint64(ino), Policy: p.String()}
	}
	for ino, q := range quotas {
		rule := all[ino]
		rule.Ino, rule.QuotaBytes, rule.QuotaInodes = uint64(ino), q.Bytes, q.Inodes
		all[ino] = rule
	}
	return slices.SortedFunc(maps.Values(all), func(a, b api.ReplicationRule) int { return cmp.Compare(a.Ino, b.Ino) }), nil
}

func (r *Replicas) setRules(ctx context.Context, req api.ReplicationRules) (api.Empty, error) {
	v, err := r.o.Volumes.Get(req.Volume)
	if err != nil {
		return api.Empty{}, err
	}
	return api.Empty{}, v.Fenced(ctx, r.o.Meta, req.Fence, func() error {
		for _, rule := range req.Rules {
			if err := r.setRule(ctx, v, &rule, req.ValidateOnly); err != nil {
				return err
			}
		}
		if req.OwnerQuotas != nil {
			if err := r.o.ReplaceQuotas(ctx, v.Local, *req.OwnerQuotas); err != nil {
				return err
			}
		}
		if req.Set != nil {
			req.Set.Name = req.Volume
			if _, err := r.o.SetVolume(ctx, *req.Set); err != nil {
				return err
			}
		}
		if req.Schedule != nil {
			req.Schedule.Volume = req.Volume
			if _, err := r.o.Volumes.SetSchedule(ctx, *req.Schedule); err != nil {
				return err
			}
		}
		// These policies are not new to the moved volume, so it needs no grace period in which to undo them.
		if _, err := (meta.Graces{Store: r.o.Meta}).Release(ctx, v.ID, func(*meta.Grace) []fsapi.CopySpec { return nil }); err != nil {
			return err
		}
		return r.o.Meta.Sync(ctx)
	})
}

func (r *Replicas) setRule(ctx context.Context, v *volumes.Volume, rule *api.ReplicationRule, check bool) error {
	p, err := policy.Parse(rule.Policy)
	if err != nil {
		return err
	}
	if check {
		rec, err := r.o.Meta.Volume(ctx, v.ID)
		if err != nil {
			return err
		}
		return r.o.Drives.CheckPolicy(p, p.Or(rec.Policy))
	}
	ino, q := fsapi.Ino(rule.Ino), local.Quota{Bytes: rule.QuotaBytes, Inodes: rule.QuotaInodes}
	var has meta.Flags
	err = r.o.Meta.View(ctx, v.ID, func(tx *meta.Tx) error {
		in, err := tx.Inode(ino)
		if err == nil {
			has = in.Flags
		}
		return err
	})
	if err == nil && (!p.IsZero() || has&meta.HasPolicy != 0) {
		err = v.Local.SetPolicy(ctx, volumes.Admin, ino, p)
	}
	if err == nil && (q != local.Quota{} || has&meta.HasQuota != 0 && ino != fsapi.RootIno) { // the root's quota is the volume's
		err = v.Local.SetQuota(ctx, volumes.Admin, ino, q)
	}
	if errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist) {
		return nil // it was in the trash
	}
	return err
}

// same reports whether a volume is frozen and unchanged since a sync point.
func (r *Replicas) same(ctx context.Context, req api.ReplicationSame) (api.ReplicationEqual, error) {
	o, err := r.origin(req.Volume)
	if err != nil {
		return api.ReplicationEqual{}, err
	}
	same, err := o.FrozenAt(ctx, req.ReplicaName, req.SyncPoint)
	return api.ReplicationEqual{Unchanged: same}, err
}
