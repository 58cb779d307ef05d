package setup

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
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
	return rest.JSON("GET", "/v1/admin/protection", rest.RoleWrite, "The copies that a path can have on the present drives, with their cost and what they survive.", g.protection).VolumeScoped()
}

func (g *Guide) protection(ctx context.Context, req api.ProtectionReq) (api.Protection, error) {
	out, at := api.Protection{Choices: []api.Proposal{}}, path.Clean("/"+req.Path)
	own, effective, err := g.policyAt(ctx, req.Volume, at)
	if err != nil {
		return out, err
	}
	if g.refusal() != nil {
		out.Note = "Named choices exist only for a single server that keeps its own metadata."
		return out, nil
	}
	p := plan(slices.DeleteFunc(g.places(ctx), func(d place) bool { return !d.writable }))
	if i := slices.IndexFunc(p, func(d place) bool { return !d.open }); i >= 0 {
		out.Note = "There are no named choices while drive " + p[i].name + " is unreachable: bring it back, or replace it."
		return out, nil
	}
	named := p.candidates()
	slices.SortStableFunc(named, func(a, b policy.Copies) int { return slices.Compare(p.rank(b), p.rank(a)) })
	isNamed := func(copies policy.Copies) bool {
		return slices.ContainsFunc(named, func(c policy.Copies) bool { return c.String() == copies.String() })
	}
	inherits := at != "/" && len(own.Copies) == 0
	choice := func(copies policy.Copies) api.Proposal {
		c := p.describe(copies)
		if !isNamed(copies) { // describe has no words for these, and they may share disks
			c.Title, c.Text, c.Space = "Custom copies ("+c.ID+")", "", ""
		}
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
	out.Note = p.note()
	return out, nil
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

// priceFor adds to a proposal the space and money that bytes of data take with its copies; without bytes, those of a TB.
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
			} else if d.kind == api.SetupDriveBucket && !d.inHouse {
				costs = append(costs, cost(&d))
			}
		}
	}
	if out.Cost = strings.Join(costs, " "); len(spaces) > 0 {
		out.Space = strings.TrimSpace("Takes " + words(spaces) + ". " + out.Space)
	}
}
