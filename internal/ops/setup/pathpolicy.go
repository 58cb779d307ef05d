package setup

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/price"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/billing"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// ProtectionEndpoint returns the route that offers the guide's proposals for one path.
func (g *Guide) ProtectionEndpoint() rest.Endpoint {
	return rest.JSON(apiv1.ShowProtection, rest.RoleWrite, g.protection).VolumeScoped()
}

// protection lists the storage policies that a path can be given: its parent's, its current one, and the guide's
// candidates, each with its cost and the failures that it survives. It changes nothing.
func (g *Guide) protection(ctx context.Context, req api.ProtectionReq) (api.Protection, error) {
	out, at := api.Protection{Choices: []api.Proposal{}}, path.Clean("/"+req.Path)
	own, effective, err := g.policyAt(ctx, req.Volume, at)
	if err != nil {
		return out, err
	}
	p, note := g.presentPlan(ctx)
	named := p.candidates()
	slices.SortStableFunc(named, func(a, b policy.Copies) int { return slices.Compare(p.rank(b), p.rank(a)) })
	isNamed := func(copies policy.Copies) bool {
		return slices.ContainsFunc(named, func(c policy.Copies) bool { return c.String() == copies.String() })
	}
	inherits := at != "/" && len(own.Copies) == 0
	choice := func(copies policy.Copies) api.Proposal {
		c := p.describe(copies)
		if !isNamed(copies) { // describe knows only the candidates; custom copies may share disks
			c.Title, c.Text, c.Space = "Custom copies ("+c.ID+")", "", ""
		}
		p.qualify(&c, copies)
		c.Current = !inherits && c.ID == policy.Copies(effective.Copies).String()
		p.priceFor(&c, copies, req.Bytes, g.o.Node.Config.Prices)
		return c
	}
	if at != "/" {
		_, above, err := g.policyAt(ctx, req.Volume, path.Dir(at))
		if err != nil {
			return out, err
		}
		c := choice(above.Copies)
		c.ID, c.Title, c.Text, c.Current = api.InheritedProposal, "Same as the parent folder", c.Title+".", inherits
		out.Choices = append(out.Choices, c)
	}
	if !inherits && !isNamed(effective.Copies) {
		out.Choices = append(out.Choices, choice(effective.Copies))
	}
	for _, copies := range named {
		out.Choices = append(out.Choices, choice(copies))
	}
	out.Note = note
	return out, nil
}

// presentPlan returns the writable drives, and a note on the assumptions behind the choices. It includes
// unreachable drives, since an outage would otherwise leave only choices with fewer copies.
func (g *Guide) presentPlan(ctx context.Context) (p plan, note string) {
	p = slices.DeleteFunc(g.describeDrives(ctx), func(d driveInfo) bool { return !d.writable })
	for i := range p {
		d := &p[i]
		d.metadata = d.metadata && d.open
		if d.open || d.fs != "" {
			continue
		}
		// Its space is not known, and must not count against the choices that use it.
		d.fs, d.avail = d.name, unlimited
		if d.kind == api.SetupDriveDisk && d.tier == nasTier {
			d.kind = "" // a share that is not mounted looks like a disk
		}
	}
	switch {
	case g.o.Cluster():
		return p.byNode(), "This holds for the content of files, once the copies are written. " +
			"Safety shows whether the cluster and its metadata survive a failure."
	case g.o.Node.Config.Engine.Shared():
		return p, p.note() + " It is assumed that the metadata, which is kept elsewhere, is safe."
	}
	return p, p.note()
}

// qualify corrects the result of describe, which assumes a single server whose drives are all reachable.
func (p plan) qualify(out *api.Proposal, copies policy.Copies) {
	absent := slices.DeleteFunc(slices.Clone(p), func(d driveInfo) bool {
		return d.open || !slices.ContainsFunc(copies, func(c policy.Copy) bool { return c.Tier == d.tier })
	})
	switch {
	case len(absent) > 0:
		out.Space, out.UsableBytes, out.Survives, out.Survived = "", 0, api.Survives{}, ""
		out.NotSurvived = "What it survives is not known while " + joinAnd(absent.names()) + " cannot be reached."
	case len(p.nodes()) > 1:
		p.judgeNodes(out, copies)
	}
	out.SurvivesText = strings.TrimSpace(out.Survived + " " + out.NotSurvived)
}

func (g *Guide) policyAt(ctx context.Context, volume, at string) (own, effective policy.Policy, err error) {
	v, err := g.o.Volumes.Get(volume)
	if err != nil {
		return own, effective, err
	}
	a, err := vfs.Walk(ctx, v.Local, volumes.Admin, at, false)
	if err != nil {
		return own, effective, err
	}
	return v.Local.EffectivePolicy(ctx, a.Ino)
}

// priceFor adds to out the space and monthly cost of storing bytes with these copies, or of one TB if bytes is 0.
func (p plan) priceFor(out *api.Proposal, copies policy.Copies, bytes int64, own []config.Price) {
	var spaces, costs []string
	for _, c := range copies {
		on, factor := p.on(c.Tier), float64(c.Width())/float64(max(c.K, 1))
		if c.Evictable || len(on) == 0 {
			continue
		}
		space, tb, per := fmt.Sprintf("%.3g × its size", factor), factor, " for each TB"
		if bytes > 0 {
			space, tb, per = units.Size(factor*float64(bytes)).Short(), factor*float64(bytes)/price.TB, ""
		}
		switch {
		case on.all(api.SetupDriveBucket):
			space += " in the bucket"
		case on.all(api.SetupDriveNAS):
			space += " on the NAS"
		default:
			space += " on disk"
		}
		spaces = append(spaces, space)
		for _, d := range on {
			// One TB is priced, because a provider's minimum is not the cost of this folder.
			if rate := billing.Estimate(&api.BucketUse{Bucket: d.where, Drives: []string{d.name}, Stored: price.TB}, own); rate != nil {
				amount := price.Format(rate.Storage*tb/float64(len(on)), rate.Currency)
				if rate.Storage > 0 && amount == price.Format(0, rate.Currency) {
					amount = "less than " + price.Format(0.01, rate.Currency)
				}
				costs = append(costs, fmt.Sprintf("Storage in %s costs %s a month%s, at %s.", d.name, amount, per, rate.Prices))
			} else if d.kind == api.SetupDriveBucket && !d.onSite {
				costs = append(costs, cost(&d))
			}
		}
	}
	if out.Cost = strings.Join(costs, " "); len(spaces) > 0 {
		out.Space = strings.TrimSpace("Takes " + joinAnd(spaces) + ". " + out.Space)
	}
}
