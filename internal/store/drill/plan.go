package drill

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Kind is the type of a Place.
type Kind string

// The kinds of places.
const (
	KindDrive    Kind = "drive"    // file content, and usually a copy of the metadata
	KindBackup   Kind = "backup"   // a copy of the metadata
	KindData     Kind = "data"     // the data directory of a node
	KindMetadata Kind = "metadata" // the bucket or TiKV cluster that holds the metadata itself
	KindKey      Kind = "key"      // a password or key
)

// Place is a storage location that can be lost, with its failure domains.
type Place struct {
	Kind  Kind
	Name  string // of the drive or backup place, or "tikv"; for a data directory in a cluster, of its node
	Where string // path or URL
	// Node is the machine with which the place is lost, or "" if there is none.
	Node string
	// Remote says why Node is empty, as in "a bucket".
	Remote string
	// Caveat explains why the place might be lost in reality although the drill treats it as surviving.
	Caveat string
	// Disk and Domain are equal for places that fail together. An empty value matches nothing.
	Disk, Domain string
	// InData says that the place is inside the data directory of Node.
	InData bool
	// InEngineBucket says that the place is a drive in the bucket of KindMetadata, and so is no place to recover that from.
	InEngineBucket bool
	// Drive reads a drive or backup place; nil: it is unreachable now.
	Drive drive.Drive
	// Seq is the newest batch in this place's copy of the metadata, according to the server. It is 0 if the
	// server relies on no copy there.
	Seq kv.Seq
	// Find looks for the drive as a recovery would; nil: this machine cannot.
	Find func(context.Context) error

	undiscoverable bool // Find has met damage
}

// Layout is all places of a store at one moment.
type Layout struct {
	// Machine is the Node of the server: api.DrillMachine outside a cluster.
	Machine string
	// Places has one of KindData for each node.
	Places []Place
	// Voters counts the voters that are up and not lost, and how many are a majority;
	// nil: the metadata is not replicated between nodes.
	Voters func(lost func(node string) bool) (left, need int)
	// Takeover has the voters try a failover, and returns why those that are not lost might not serve all files, or "".
	// It is set with Voters.
	Takeover func(ctx context.Context, lost func(node string) bool) string
	// UnsyncedBytes were written, but are in memory only.
	UnsyncedBytes int64
	// MetadataBytes is about what a recovery reads: the size of one copy of the metadata.
	MetadataBytes int64
}

// plan is a failure applied to a layout.
type plan struct {
	*Layout
	loss    api.DrillLoss
	nodes   map[string]bool   // that were named
	disks   map[string]string // the failed disks, each with the drive by which it was named
	domains map[string]string // likewise for failure domains
}

// newPlan resolves the names in loss. It returns fsapi.NotExist for an unknown name, and fsapi.Invalid for an
// empty or contradictory request.
func newPlan(l *Layout, loss api.DrillLoss) (*plan, error) {
	if len(loss.Failed) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "name what to treat as lost: %s. For example: strake drill --without machine", l.choices())
	}
	p := &plan{Layout: l, loss: loss, nodes: map[string]bool{}, disks: map[string]string{}, domains: map[string]string{}}
	for _, name := range loss.Failed {
		known := name == api.DrillMachine
		if known {
			p.nodes[l.Machine] = true
		}
		for i := range l.Places {
			at := &l.Places[i]
			switch {
			case name == "" || at.Name != name:
				continue
			case at.Kind == KindData:
				p.nodes[name] = true
			case !loss.OnlyNamed:
				p.disks[at.Disk], p.domains[at.Domain] = name, name
			}
			known = true
		}
		if !known {
			return nil, fsapi.Errorf(fsapi.NotExist, "%q is not a drive or node: name one of %s", name, l.choices())
		}
	}
	delete(p.disks, "")
	delete(p.domains, "")
	for _, name := range loss.Spared {
		switch {
		case slices.Contains(loss.Failed, name):
			return nil, fsapi.Errorf(fsapi.Invalid, "%s cannot be both lost and kept", name)
		case !slices.ContainsFunc(l.Places, func(at Place) bool { return at.stores() && at.Name == name }):
			return nil, fsapi.Errorf(fsapi.NotExist, "%q is not a drive that could be kept: 'strake drive list' shows them", name)
		}
	}
	return p, nil
}

// choices lists the names that a failure may have.
func (l *Layout) choices() string {
	names := []string{api.DrillMachine}
	for i := range l.Places {
		if name := l.Places[i].Name; name != "" {
			names = append(names, name)
		}
	}
	const limit = 20
	if len(names) > limit {
		names = append(names[:limit], "… ('strake drive list' shows all)")
	}
	return strings.Join(names, ", ")
}

// stores reports whether a place is read as a drive.
func (at *Place) stores() bool { return at.Kind == KindDrive || at.Kind == KindBackup }

// sleeps reports whether reading a place would spin a disk up.
func (at *Place) sleeps() bool { return at.Drive != nil && at.Drive.Info().Spindown }

// judge says whether a place is lost, and why or why not.
func (p *plan) judge(at *Place) (lost bool, why string) {
	kept := at.stores() && slices.Contains(p.loss.Spared, at.Name)
	switch {
	case (at.stores() || at.Kind == KindMetadata) && slices.Contains(p.loss.Failed, at.Name), at.Kind == KindData && p.nodes[at.Node]:
		return true, ""
	case kept:
	case at.InData && p.dataLost(at.Node):
		return true, "inside the data directory"
	case p.nodes[at.Node] && at.Node != p.Machine, p.nodes[at.Node] && at.Node != api.DrillMachine && !p.loss.OnlyNamed:
		return true, "on node " + at.Node
	case p.nodes[at.Node] && !p.loss.OnlyNamed:
		return true, "on this machine"
	case p.disks[at.Disk] != "" && at.Remote != "":
		return true, "in one place with " + p.disks[at.Disk]
	case p.disks[at.Disk] != "":
		return true, "on the same disk as " + p.disks[at.Disk]
	case p.domains[at.Domain] != "":
		return true, "in the same failure domain as " + p.domains[at.Domain]
	}
	switch {
	case at.undiscoverable:
		return true, "a recovery would not find it"
	case at.stores() && at.Drive == nil:
		return true, whyUnreachable
	case kept:
		return false, "kept"
	}
	return false, cmp.Or(at.Remote, at.Caveat)
}

const whyUnreachable = "unreachable now"

func (p *plan) lost(at *Place) bool {
	lost, _ := p.judge(at)
	return lost
}

// dataLost reports whether the data directory of a node is lost.
func (p *plan) dataLost(node string) bool {
	return slices.ContainsFunc(p.Places, func(at Place) bool { return at.Kind == KindData && at.Node == node && p.lost(&at) })
}

// surviving returns the drives and backup places that survive.
func (p *plan) surviving() (list []*Place) {
	for i := range p.Places {
		if at := &p.Places[i]; at.stores() && !p.lost(at) {
			list = append(list, at)
		}
	}
	return list
}

// shared returns the bucket or TiKV cluster that holds the metadata, or nil.
func (p *plan) shared() *Place {
	if i := slices.IndexFunc(p.Places, func(at Place) bool { return at.Kind == KindMetadata }); i >= 0 {
		return &p.Places[i]
	}
	return nil
}

// origin says where the metadata comes from after a failure.
type origin int

const (
	fromServer origin = iota // the server keeps running
	fromVoters               // a majority of voters keeps running
	fromShared               // another machine takes the bucket or TiKV over
	fromCopies               // it is restored from drives and backup places
)

func (p *plan) origin() origin {
	shared := p.shared()
	switch {
	case shared != nil && p.lost(shared):
		return fromCopies
	case p.Voters != nil:
		if left, need := p.Voters(p.dataLost); left < need {
			return fromCopies
		}
	}
	switch {
	case !p.dataLost(p.Machine):
		return fromServer
	case p.Voters != nil:
		return fromVoters
	case shared != nil:
		return fromShared
	}
	return fromCopies
}

// within reports whether f, a failure that status evaluates, includes every place that the plan loses.
func (p *plan) within(f *api.SurvivalFailure) bool {
	for i := range p.Places {
		at := &p.Places[i]
		switch {
		case !p.lost(at), at.stores() && at.Drive == nil: // status counts on no unreachable drive either
		case at.Kind == KindDrive && slices.Contains(f.Drives, at.Name):
		case at.Kind == KindData && (f.LosesDataDir && at.Node == p.Machine || f.Kind == api.LossNode && f.Name == at.Node):
		default:
			return false
		}
	}
	return true
}

// verdict returns the verdict of status on the failure that loses the same places as the plan, or nil if status
// evaluates no such failure.
func (p *plan) verdict(s *api.Survival) *api.Verdict {
	kind := api.LossDisk
	if len(p.nodes) > 0 {
		kind = map[bool]string{true: api.LossMachine, false: api.LossNode}[p.Machine == api.DrillMachine]
	}
	for i := range s.Failures {
		f := &s.Failures[i]
		spared := slices.ContainsFunc(p.surviving(), func(at *Place) bool { return at.Kind == KindDrive && slices.Contains(f.Drives, at.Name) })
		if f.Kind == kind && p.within(f) && !spared {
			return narrowVerdict(f.Verdict, s.Verdicts)
		}
	}
	return nil
}

// narrowVerdict rewords "a drive fails" as "only this drive fails" if v is better than the worst verdict of its
// kind. Status shows the worst, and the two would otherwise seem to disagree.
func narrowVerdict(v *api.Verdict, worst []api.Verdict) *api.Verdict {
	if v == nil || !slices.ContainsFunc(worst, func(w api.Verdict) bool { return w.Failure == v.Failure && w.Outcome != v.Outcome }) {
		return v
	}
	own := *v
	if rest, ok := strings.CutPrefix(v.If, "a "); ok {
		own.If = "only this " + rest
	}
	return &own
}

func (p *plan) describe() api.DrillPlan {
	out := api.DrillPlan{Lost: []api.DrillPlace{}, Surviving: []api.DrillPlace{}}
	for i := range p.Places {
		at := &p.Places[i]
		lost, why := p.judge(at)
		side := &out.Surviving
		if lost {
			side = &out.Lost
		}
		*side = append(*side, api.DrillPlace{Kind: string(at.Kind), Name: at.Name, Location: at.Where, Why: why})
	}
	return out
}

// failures returns the single failures that scheduled drills rotate through: one for each node and disk after
// whose loss the metadata can be read without waking a disk. If there is none it returns the machine, so that a
// drill still runs and reports the risk.
func (l *Layout) failures() (names []string) {
	seen := map[string]bool{}
	for i := range l.Places {
		at := &l.Places[i]
		if at.Kind != KindData && (at.Kind != KindDrive || at.Drive == nil) {
			continue
		}
		name := cmp.Or(at.Name, api.DrillMachine)
		if disk := at.Disk; at.Kind == KindDrive && disk != "" {
			if seen[disk] {
				continue
			}
			seen[disk] = true
		}
		p, err := newPlan(l, api.DrillLoss{Failed: []string{name}})
		if err == nil && (p.origin() != fromCopies || slices.ContainsFunc(p.surviving(), func(at *Place) bool { return at.Seq > 0 && !at.sleeps() })) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return []string{api.DrillMachine}
	}
	return names
}
