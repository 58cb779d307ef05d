package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/vfs"
)

// surplus lists this group's surplus copies: those that a policy change has dropped, but that stay for a grace
// period so that the change can be undone cheaply. It leaves the Undo commands to AllGroups.Surplus.
func (h *pathAdmin) surplus(ctx context.Context) (out []api.Surplus, err error) {
	list, err := meta.Graces{Store: h.meta}.List(ctx)
	for _, g := range list {
		v := h.volumes.ByID(g.Volume)
		if v == nil {
			continue
		}
		s := api.Surplus{Volume: v.Name(), Until: g.Until, Drives: []string{}}
		if g.Scope != meta.GraceMany {
			_, effective, err := v.Local.EffectivePolicy(ctx, g.Ino)
			if g.Held = policy.Uncovered(g.Held, effective.Copies); err != nil || len(g.Held) == 0 {
				continue // deleted, or another policy asks for the copies again
			}
			s.Policy = "copies=" + copiesToKeep(ctx, h.meta, &g, effective.Copies)
		}
		if g.Scope == meta.GraceInode {
			if s.Path, err = vfs.PathOf(ctx, v.Local, g.Ino); err != nil {
				err = nil
				continue // in the trash
			}
		}
		s.Copies = g.Held.String()
		for _, c := range g.Held {
			s.Drives = append(s.Drives, stayingDrives(h.drives).on(c.Tier).names()...)
		}
		out = append(out, s)
	}
	return out, err
}

// copiesToKeep returns the value of "copies" that asks for the surplus copies of g again. That is the former value,
// unless it lacks one of them or one of the current copies, as after a further change. Then it is the union of both.
func copiesToKeep(ctx context.Context, m *meta.Store, g *meta.Grace, current []fsapi.CopySpec) string {
	var former policy.Policy
	var err error
	if g.Undo != "" {
		former, err = policy.Parse("copies=" + g.Undo)
	} else {
		err = m.View(ctx, g.Volume, func(tx *meta.Tx) error {
			in, err := tx.Inode(g.Ino)
			if err == nil {
				former, err = meta.PolicyAbove(tx, in)
			}
			return err
		})
	}
	all := fsapi.JoinCopies(current, g.Held)
	if err == nil && len(policy.Uncovered(all, former.Or(policy.Default()).Copies)) == 0 {
		return cmp.Or(g.Undo, policy.Inherit)
	}
	slices.SortFunc(all, func(a, b fsapi.CopySpec) int { return cmp.Compare(fsapi.TierRank(a.Tier), fsapi.TierRank(b.Tier)) })
	return policy.Copies(all).String()
}

// Surplus lists the copies that are in their grace period: those of the first group, and of the further groups whose
// statuses are given by number.
func (h *AllGroups) Surplus(ctx context.Context, groups map[uint32]*api.Status) ([]api.Surplus, error) {
	list, err := h.paths.surplus(ctx)
	name := h.volumeNames()
	for number, g := range groups {
		for i := 0; g != nil && i < len(g.Surplus); i++ {
			s := g.Surplus[i]
			s.Volume = name(number, s.Volume)
			list = append(list, s)
		}
	}
	for i := range list {
		switch s := &list[i]; {
		case s.Policy == "":
		case s.Path == "":
			s.Undo = shell.Command("strake volume set %s --policy %s", s.Volume, s.Policy)
		default:
			s.Undo = shell.Command("strake policy set %s %s --volume %s", s.Path, s.Policy, s.Volume)
		}
	}
	slices.SortFunc(list, func(a, b api.Surplus) int {
		return cmp.Or(strings.Compare(a.Volume, b.Volume), strings.Compare(a.Path, b.Path))
	})
	return list, err
}

// endGraces asks for confirmation to drop the surplus copies of all groups, and ends the grace periods in this
// one.
func (h *AllGroups) endGraces(ctx context.Context) error {
	var losses []string
	groups := map[uint32]*api.Status{}
	for _, a := range route.CallEach(ctx, h.routes, apiv1.Status, api.Empty{}) {
		if a.Err != nil { // the group may be back when it is told to collect
			losses = append(losses, fmt.Sprintf("Surplus copies that cannot be listed now may be removed, too (%s).", problem.OneLine(a.Err)))
			continue
		}
		groups[a.Group] = &a.Value
	}
	list, err := h.Surplus(ctx, groups)
	if err != nil {
		return err
	}
	for _, s := range list {
		losses = append(losses, fmt.Sprintf("The surplus copies %s of %s in volume %s are removed from %s. Asking for them again then copies all data.",
			s.Copies, cmp.Or(s.Path, "the files"), s.Volume, strings.Join(s.Drives, ", ")))
	}
	if err := rest.Confirm(ctx, losses...); err != nil {
		return err
	}
	return h.paths.upkeep.Grace.EndAll(ctx)
}
