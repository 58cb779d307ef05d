package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/price"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/survival"
)

// describe builds the proposal for a policy: its title, explanation, capacity, cost and the failures that it
// survives.
func (p plan) describe(copies policy.Copies) api.Proposal {
	out := api.Proposal{ID: copies.String(), UsableBytes: p.usable(copies), Space: "No limit to the space."}
	if !p.fits(copies) {
		out.Space = "Too small for the files that you have."
	} else if out.UsableBytes != unlimited {
		out.Space = "Room for about " + units.Size(out.UsableBytes).Short() + " of new files."
	}
	var titles, texts, costs []string
	for i, c := range copies {
		cached := i > 0 && copies[i-1].Evictable
		on := p.on(c.Tier)
		title, text := on.describeCopy(c, i == 0, cached)
		titles, texts = append(titles, title), append(texts, text)
		for _, d := range on {
			if d.kind == api.SetupDriveBucket && !d.onSite {
				costs = append(costs, cost(&d))
				if cached {
					costs = append(costs, "Each time data leaves a full disk or NAS, its copy in the bucket is downloaded as a check.")
				}
			}
		}
		if c.Evictable {
			out.Space += " " + on.describeCache()
		}
	}
	out.Title = joinAnd(titles)
	out.Title, out.Text, out.Cost = strings.ToUpper(out.Title[:1])+out.Title[1:], strings.Join(texts, " "), strings.Join(costs, " ")
	var bucket bool
	out.Survives, bucket = p.survives(copies)
	out.Survived, out.NotSurvived = survival.Sentences(out.Survives, bucket)
	if !bucket && len(copies) > 1 && copies[len(copies)-2].Evictable { // until then, every file has another copy
		cache := strings.Join(p.on(copies[len(copies)-2].Tier).names(), " or ")
		out.NotSurvived = strings.TrimSuffix(out.NotSurvived, ".") + " once " + cache + " has filled up."
	}
	out.SurvivesText = strings.TrimSpace(out.Survived + " " + out.NotSurvived)
	return out
}

func (p plan) names() (list []string) {
	for _, d := range p {
		list = append(list, d.name)
	}
	return list
}

// describeCache returns a sentence on how much data an evictable copy keeps on p, the drives of one tier.
func (p plan) describeCache() string {
	if len(p) == 0 {
		return ""
	}
	bytes, counted := p.tierSize(p[0].tier), map[string]bool{}
	for _, d := range p {
		if !counted[d.fs] {
			bytes -= min(d.headroom, d.avail+d.reusable)
			counted[d.fs] = true
		}
	}
	if bytes <= 0 {
		return "Files do not stay on " + joinAnd(p.names()) + ": too little space is free there."
	}
	return "About " + units.Size(bytes).Short() + " stay on " + joinAnd(p.names()) + "."
}

// describeCopy returns a title fragment and an explanation for one copy on p, the drives of its tier. first marks
// the copy that is written synchronously. cached is set if the preceding copy is evictable.
func (p plan) describeCopy(c policy.Copy, first, cached bool) (title, text string) {
	names, unit := p.names(), "disks"
	if nodes := p.nodes(); len(nodes) > 1 {
		names, unit = nodes, "nodes"
	}
	at := "on " + strings.Join(names, " or ")
	switch {
	case p.all(api.SetupDriveBucket):
		title, at = "in the bucket", "in the bucket ("+strings.Join(names, " or ")+")"
	case p.all(api.SetupDriveNAS):
		title = "on the NAS"
	case p.all(api.SetupDriveDisk) && !cached:
		title = "on a disk"
	default:
		title = at
	}
	switch {
	case c.Evictable && cached:
		return "more " + title, "Older ones stay " + at + " until that fills up, too."
	case cached:
		return "everything " + title, "Every file gets an encrypted copy " + at + ", in the background."
	case c.Evictable:
		return "recent files " + title, "Files that were used lately stay " + at + " while there is room. Others open as usual, but more slowly."
	case c.K > 0:
		return fmt.Sprintf("spread over %d %s with parity", c.Width(), unit),
			fmt.Sprintf("Each file is cut into %d parts and one of parity, each on another of %s. It takes %.3g times its size.",
				c.K, joinAnd(names), float64(c.Width())/float64(c.K))
	case c.Replicas == 2:
		return "two copies on two " + unit, "Each file is stored twice, on different " + unit + " (" + strings.Join(names, ", ") + ")."
	case c.Replicas == 3:
		return "three copies on three " + unit, "Each file is stored three times, on different " + unit + "."
	case first:
		return "one copy " + title, "Each file is stored " + at + "."
	}
	return "a copy " + title, "An encrypted copy follows in the background, " + at + ", with the names, folders and users."
}

func cost(d *driveInfo) string {
	s, known := serviceOf(d.where)
	l, priced := price.ByID(s.ID)
	if !known || !priced {
		return "The provider of " + d.name + " charges for the size of your files."
	}
	return fmt.Sprintf("%s charges roughly %s per TB and month (as of %s); %s. Its price list has today's figures.",
		s.Name, price.Format(l.Storage, l.Currency), l.AsOf, s.terms)
}

// note returns the assumptions behind the proposals, and advice on how to make the data safer.
func (p plan) note() string {
	list := []string{"This holds once the copies are written. Bringing files back on a new machine takes the recovery kit."}
	bucket := false
	for _, d := range p {
		if d.unknownDisks && slices.ContainsFunc(p, func(o driveInfo) bool { return o.host == d.host && o.domain != d.domain }) {
			list = append(list, fmt.Sprintf("The disks below %s cannot be determined. If no other drive is on them, run %s.",
				d.name, shell.Inline("strake drive set %s --domain disk-of-%s", d.name, d.name)))
		}
		if d.kind != api.SetupDriveBucket {
			continue
		}
		bucket = true
		if _, known := serviceOf(d.where); d.onMachine {
			list = append(list, "The address of "+d.name+" is on this machine, so it counts as lost with it.")
		} else if d.onSite {
			list = append(list, "The address of "+d.name+" is a local one, so it counts as in the house.")
		} else if !known {
			list = append(list, "It is assumed that "+d.name+" is not in your house.")
		}
	}
	if !bucket && p.smallDisk() {
		list = append(list, "Two copies limit the space to that of the disk, and files that are only on the NAS are lost with it. "+
			"Add a bucket for both space and safety, also in a fire or burglary.")
	} else if !bucket {
		list = append(list, "Add a bucket to survive a fire or burglary.")
	}
	return strings.Join(list, " ")
}
