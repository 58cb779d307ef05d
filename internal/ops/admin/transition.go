package admin

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// Tiers carries out the transitions of S3 lifecycle rules. It moves an object to a slower tier by evicting its
// copies from faster ones, as far as its storage policy allows.
type Tiers struct {
	volumes *volumes.Table
	routes  *route.Table
	upkeep  *upkeep.Upkeep
	log     *slog.Logger
}

// CheckDemoteTo implements s3.Tiers.
func (h *Tiers) CheckDemoteTo(ctx context.Context, volume string, dir fsapi.Ino, tier string) error {
	if rt := h.routes.Named(volume); rt != nil {
		_, err := h.inGroup(ctx, rt.Record(), api.Demotion{Ino: uint64(dir), Tier: tier, Check: true})
		return err
	}
	v, err := h.volumes.Get(volume)
	if err != nil {
		return err
	}
	_, effective, err := v.Local.EffectivePolicy(ctx, dir)
	if err != nil {
		return err
	}
	stays := slices.DeleteFunc(slices.Clone(effective.Copies), func(c policy.Copy) bool { return c.Evictable || !faster(c.Tier, tier) })
	if len(stays) == 0 {
		return nil
	}
	path, err := vfs.PathOf(ctx, v.Local, dir)
	if err != nil {
		return err
	}
	return fsapi.Errorf(fsapi.Invalid, "the policy of %s keeps copies=%s for good, on a tier faster than %s; first type %s",
		path, policy.Copies(stays), tier, shell.Inline("strake policy set %s copies=%s:1:evictable,%s:1 --volume %s", path, stays[0].Tier, tier, v.Name()))
}

// faster reports whether a tier is faster than another.
func faster(tier, than string) bool { return fsapi.TierRank(tier) < fsapi.TierRank(than) }

// DemoteTo implements s3.Tiers. A file may lie in segments that others share: they then are read
// from the slower tier as well.
func (h *Tiers) DemoteTo(ctx context.Context, volume string, ino fsapi.Ino, tier string) (gone bool, err error) {
	if rt := h.routes.Named(volume); rt != nil {
		return h.inGroup(ctx, rt.Record(), api.Demotion{Ino: uint64(ino), Tier: tier})
	}
	v, err := h.volumes.Get(volume)
	if err != nil {
		return false, err
	}
	gone = true
	_, dirty, err := h.volumes.SegmentsOf(ctx, v, ino, func(s *fsapi.Segment) error {
		for _, w := range s.Want {
			if faster(w.Tier, tier) {
				upkeep.KeepEvicted(ctx, h.upkeep, s, w.Tier)
			}
		}
		for i := range s.Copies {
			c := &s.Copies[i]
			if !faster(c.Tier, tier) {
				continue
			}
			if err := h.upkeep.Evict(ctx, s.ID, c.Tier); err != nil {
				h.log.Debug("a lifecycle leaves a copy on its tier for now", "segment", s.ID, "tier", c.Tier, "err", err)
				gone = false
			}
		}
		return ctx.Err()
	})
	return gone && dirty == 0, err
}

// inGroup has the further group that keeps a volume carry out a demotion.
func (h *Tiers) inGroup(ctx context.Context, rec route.Record, req api.Demotion) (gone bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
	defer cancel()
	req.Volume = rec.There
	out, err := client.Invoke(ctx, h.routes.Client(rec.Group), apiv1.Demote, req)
	if err != nil {
		return false, fsapi.Errorf(fsapi.KindOf(err), "%s", strings.ReplaceAll(err.Error(), rec.There, rec.Name))
	}
	return out.Complete, nil
}

// demote serves, in a further group, the request that inGroup sends.
func (h *Tiers) demote(ctx context.Context, req api.Demotion) (out api.Demoted, err error) {
	switch {
	case !slices.Contains(fsapi.Tiers(), req.Tier):
		return out, fsapi.Errorf(fsapi.Invalid, "%q is not a tier: want %s", req.Tier, strings.Join(fsapi.Tiers(), ", "))
	case req.Check:
		return out, h.CheckDemoteTo(ctx, req.Volume, fsapi.Ino(req.Ino), req.Tier)
	}
	out.Complete, err = h.DemoteTo(ctx, req.Volume, fsapi.Ino(req.Ino), req.Tier)
	return out, err
}
