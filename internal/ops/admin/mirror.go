package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
)

// mirrored returns copies with one more copy on tier: a first one there, or a second replica. It leaves the tier
// unchanged if it already tolerates a drive failure.
func mirrored(copies []policy.Copy, tier string) ([]policy.Copy, error) {
	copies = slices.Clone(copies)
	switch i := slices.IndexFunc(copies, func(c policy.Copy) bool { return c.Tier == tier }); {
	case i < 0:
		at := slices.IndexFunc(copies, func(c policy.Copy) bool { return faster(tier, c.Tier) })
		if at < 0 {
			at = len(copies)
		}
		return slices.Insert(copies, at, policy.Copy{Tier: tier, Replicas: 1}), nil
	case copies[i].Evictable:
		return nil, fsapi.Errorf(fsapi.Invalid, "tier %s keeps only the files that were used lately (copies=%s), and may be too small for all: "+
			"choose other copies with 'strake setup'", tier, policy.Copies(copies))
	case copies[i].FaultTolerance() == 0:
		copies[i] = policy.Copy{Tier: tier, Replicas: 2}
	}
	return copies, nil
}

// planMirror is a dry run of mirror.
func (h *pathAdmin) planMirror(ctx context.Context, req api.MirrorReq) (out api.Mirror, err error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	_, root, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
	if err != nil {
		return out, err
	}
	if i := slices.IndexFunc(root.Copies, func(c policy.Copy) bool { return !c.Evictable }); req.Tier == "" && i >= 0 {
		req.Tier = root.Copies[i].Tier
	}
	if !policy.ValidTier(req.Tier) {
		return out, fsapi.InField("tier", fsapi.Errorf(fsapi.Invalid, "tier %q is not hot, warm or cold", req.Tier))
	}
	copies, err := mirrored(root.Copies, req.Tier)
	if err != nil {
		return out, err
	}
	ds := stayingDrives(h.drives)
	var places []string
	for _, c := range copies {
		on := ds.on(c.Tier)
		switch {
		case c.Tier == req.Tier && len(on) < c.Width():
			return out, fsapi.Errorf(fsapi.Invalid, "another copy needs another drive of tier %s: "+
				"add one with 'strake drive add NAME PATH --tier %[1]s --mirror'", c.Tier)
		case c.Evictable || len(on) == 0:
		case c.K > 0:
			places = append(places, "with parity "+on.where())
		case c.Replicas <= 2:
			places = append(places, []string{"once ", "twice "}[c.Replicas-1]+on.where())
		default:
			places = append(places, fmt.Sprintf("%d times %s", c.Replicas, on.where()))
		}
	}
	out = api.Mirror{
		Before: policy.Copies(root.Copies).String(), Copies: policy.Copies(copies).String(),
		Text: "Each file is kept " + strings.Join(places, ", and ") + ".",
	}
	out.Note = h.drives.CrowdingWarning(slices.DeleteFunc(copies, func(c policy.Copy) bool { return c.Tier != req.Tier }))
	out.Recommended = out.Copies != out.Before && out.Note == "" && !addsNoDisk(h.drives, policy.Copy{Tier: req.Tier}, root.Copies)
	below, err := h.meta.CopyPolicies(ctx, v.ID)
	if len(below) > 0 {
		out.Note = problem.Lines(out.Note, "Folders with copies of their own keep theirs, such as "+below[0].Path+".")
	}
	if err == nil && h.inherited.isDefault(req.Volume) {
		var others string
		others, err = h.inherited.withoutCopies(ctx, out.Copies)
		out.Note = problem.Lines(out.Note, others)
	}
	return out, err
}

// mirror gives the files of a volume one more copy.
func (h *pathAdmin) mirror(ctx context.Context, req api.MirrorReq) (api.Mirror, error) {
	out, err := h.planMirror(ctx, req)
	if err == nil && out.Copies != out.Before {
		var set api.Policy
		set, err = h.setPolicy(ctx, api.PolicySet{Volume: req.Volume, Path: "/", Policy: "copies=" + out.Copies})
		out.Note = problem.Lines(out.Note, set.Warning)
	} else if err == nil {
		out.Note = problem.Lines(out.Note, h.inherited.propagate(ctx, req.Volume))
	}
	return out, err
}
