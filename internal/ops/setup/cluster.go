package setup

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
)

// nodes returns the names of the machines that have the drives, sorted.
func (p plan) nodes() (list []string) {
	for _, d := range p {
		if d.node != "" && d.kind != api.SetupDriveBucket {
			list = append(list, d.node)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// byNode returns the plan of a cluster. Where several nodes have drives of a tier, each node is one failure domain.
func (p plan) byNode() plan {
	out := slices.Clone(p)
	for i := range out {
		d := &out[i]
		d.onSite = d.onMachine || drives.Nearby(d.where)
		if d.kind == api.SetupDriveBucket {
			continue
		}
		if len(p.on(d.tier).nodes()) > 1 {
			d.kind, d.domain, d.unknownDisks = api.SetupDriveDisk, "node "+d.node, false
		}
		d.fs = d.node + " " + cmp.Or(d.fs, d.disk)
	}
	return out
}

// judgeNodes records in out whether the data survives the loss of any one node. It ignores the cluster's metadata
// and quorum, which do not depend on the storage policy.
func (p plan) judgeNodes(out *api.Proposal, copies policy.Copies) {
	store := survival.Store{Metadata: []survival.MetadataCopy{{Current: true}}}
	for _, d := range p {
		store.Drives = append(store.Drives, survival.Drive{Place: survival.Place{Node: d.node}, Name: d.name, Tier: d.tier, Disk: d.disk, Writable: true})
	}
	ok := !slices.ContainsFunc(p.nodes(), func(node string) bool {
		return !store.WouldSurvive(copies, survival.Failure{Kind: api.LossNode, Key: node})
	})
	out.Survives.Machine, out.Survives.Disk = ok, ok || out.Survives.Disk
	out.Survived, out.NotSurvived = "", "Does not survive the loss of a node."
	if ok {
		out.Survived, out.NotSurvived = "Survives the loss of any one node.", ""
	}
}
