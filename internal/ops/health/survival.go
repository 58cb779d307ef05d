package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/drill"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Survival judges which failures the volumes of one metadata group would survive. Its
// fields must not change after the first call; its methods are safe for concurrent use.
type Survival struct {
	Config  *config.Config
	Engine  kv.Engine
	Meta    *meta.Store
	Drives  *drives.Table
	Tally   *redundancy.Tally
	Volumes *volumes.Table
	Backups *backup.Manager
	Points  *upkeep.PointAdvancer
	Clock   clock.Clock
	Members *member.Table
	Voters  bool // the metadata is replicated among voters

	// VotersAdvice is survival.Store.VotersAdvice; it may be nil.
	VotersAdvice func() string
	Nodes        *leader.Nodes
	DataDir      string
	// Kit is admin.Kits.Reminder.
	Kit func(context.Context) *api.KitReminder
	// Declined is setup.Guide.Declined.
	Declined func(context.Context) []string
	// DrillFault is drill.Runner.Fault.
	DrillFault func() *api.DrillResult
}

// survivalInput builds the survival.Store that survival.Judge evaluates.
type survivalInput struct {
	*Survival
	store   survival.Store
	drives  map[fsapi.DriveID]survival.Place // those that can be read now
	domains map[string]string                // the failure domain of each local disk or bucket
	images  []string                         // the drives that count as disks although they are in temporary image files
	here    survival.Place                   // of this machine, without a Domain
}

// Judge reports which failures the volumes of this group would survive.
func (n *Survival) Judge(ctx context.Context) (*api.Survival, error) {
	return n.judge(ctx, n.DrillFault())
}

// JudgeRecords is like Judge, but ignores failed drills. It is the claim that a drill checks.
func (n *Survival) JudgeRecords(ctx context.Context) (*api.Survival, error) { return n.judge(ctx, nil) }

func (n *Survival) judge(ctx context.Context, failedDrill *api.DrillResult) (*api.Survival, error) {
	sum, err := n.Tally.Summary(ctx)
	if err != nil {
		return nil, err
	}
	in := survivalInput{Survival: n, store: survival.Store{
		Counted: sum.Ready && !sum.Stale, Lost: api.Amount(sum.Classes[redundancy.Lost]),
		Unverified: api.Amount(sum.Classes[redundancy.Unverified]), Nodes: leader.CountNodes(n.Members.Members()), Voters: n.Voters,
	}}
	in.store.Manual = in.store.Nodes >= faultTolerantNodes && n.Config.Group == 0 && !n.Members.Rules().Automatic
	if in.store.Nodes > 0 && n.VotersAdvice != nil {
		in.store.VotersAdvice = n.VotersAdvice()
	}
	if in.store.Policies, err = n.Policies(ctx); err != nil {
		return nil, err
	}
	if kit := n.Kit(ctx); kit != nil {
		in.store.NoKit = kit.State != api.KitSaved
	}
	if err := in.addPoints(ctx); err != nil {
		return nil, err
	}
	in.addDrives()
	in.addMetadata(sum.Seq)
	in.addFailures(&sum)
	if failedDrill != nil {
		in.addFailedDrill(failedDrill)
	}
	v := survival.Judge(&in.store)
	v.NoKit, v.Declined = in.store.NoKit, n.Declined(ctx)
	if len(in.images) > 0 {
		v.Assumptions = []string{fmt.Sprintf("temporary image files count as real disks, which suits a trial only: %s", strings.Join(in.images, ", "))}
	}
	return &v, nil
}

// Policies returns the copies that each volume asks for, at its root and below.
func (n *Survival) Policies(ctx context.Context) (list []survival.Policy, err error) {
	all := n.Volumes.All()
	slices.SortFunc(all, func(a, b *volumes.Volume) int { return cmp.Compare(a.ID, b.ID) })
	for _, v := range all {
		if n.Config.Group != 0 && v.Name() == n.Config.Volume.Name {
			continue // a further group has a default volume too, which no client reaches
		}
		var below []meta.CopyPolicy
		_, root, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
		if err == nil {
			below, err = n.Meta.CopyPolicies(ctx, v.ID)
		}
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.Closed) {
			continue // deleted just now
		}
		if err != nil {
			return nil, err
		}
		list = append(list, survival.Policy{Volume: v.Name(), Path: "/", Copies: root.Copies})
		for _, p := range below {
			list = append(list, survival.Policy{Volume: v.Name(), Path: p.Path, Copies: p.Copies})
		}
	}
	return list, nil
}

func survivalPlace(domain string, in [redundancy.UnitCount]string) survival.Place {
	return survival.Place{Domain: domain, Node: in[redundancy.Machine], Rack: in[redundancy.Rack], Site: in[redundancy.Site], Host: in[redundancy.Machine]}
}

func (in *survivalInput) addDrives() {
	self, _ := in.Members.Leader()
	in.here = survivalPlace("", leader.PlaceOfMember(self))
	in.here.Site = cmp.Or(in.singleSite(), in.here.Site)
	in.drives, in.domains = map[fsapi.DriveID]survival.Place{}, map[string]string{}
	places := in.Drives.Places()
	for _, d := range in.Drives.List() { // by name
		p := places[d.ID]
		if !p.Available || d.Watch == nil {
			in.store.Unreachable++
			continue
		}
		at := survivalPlace(p.Domain, p.UnitNames)
		at.Unknown, at.Host = d.UnknownDisks, cmp.Or(device.Server(d.Share), at.Host)
		bucket := strings.HasPrefix(d.Disk, drives.BucketDisk)
		if bucket { // it counts as a disk of its own, also on this machine
			at.Host = ""
		}
		if d.Image {
			in.images = append(in.images, d.Name)
		}
		in.drives[d.ID], in.domains[d.Disk] = at, p.Domain
		in.store.Drives = append(in.store.Drives, survival.Drive{
			Place: at, Name: d.Name, Tier: d.Tier, Disk: d.Disk, Writable: in.Drives.Wanted(d.DriveRecord).Writable(), Bucket: bucket,
		})
	}
}

// onDisk returns the failure domains of the data directory or a backup location on disk. These are not drives,
// but fail together with any drive that shares the disk.
func (in *survivalInput) onDisk(disk string) (at survival.Place) {
	if !strings.HasPrefix(disk, drives.BucketDisk) {
		at = in.here
	}
	for _, group := range slices.Sorted(maps.Keys(in.domains)) {
		if device.Overlap(group, disk) {
			at.Spans = append(at.Spans, in.domains[group])
		}
	}
	at.Domain = cmp.Or(cmp.Or(at.Spans...), "disk "+disk)
	if i := slices.IndexFunc(in.store.Drives, func(d survival.Drive) bool { return d.Disk == disk }); i >= 0 {
		at.Unknown, at.Host = in.store.Drives[i].Unknown, in.store.Drives[i].Host
	}
	return at
}

// singleSite returns the site of a store outside a cluster, and "" in a cluster.
func (in *survivalInput) singleSite() string {
	if in.store.Nodes > 0 {
		return ""
	}
	return drives.ThisSite
}

// located assigns at to this machine or to its site, if where is the URL of a bucket on loopback or on the local network.
func (in *survivalInput) located(at survival.Place, where string) survival.Place {
	if in.Drives.IsLocalBucket(where) {
		at.Node, at.Rack, at.Site = in.here.Node, in.here.Rack, in.here.Site
	}
	if drives.Nearby(where) {
		at.Site = cmp.Or(at.Site, in.singleSite())
	}
	return at
}

// addMetadata adds the copies of the metadata. A copy is current if it has every durable batch, and every batch
// up to counted: those record the locations of the data that the tally has counted.
func (in *survivalInput) addMetadata(counted kv.Seq) {
	s, durable := &in.store, in.Engine.DurableSeq()
	s.Unsynced = durable < counted
	if s.DataDir = in.here; s.Voters {
		return
	}
	s.DataDir = in.onDisk(device.Of(in.DataDir).Disk)
	primary := survival.MetadataCopy{Place: s.DataDir, Primary: true, Current: true}
	switch e := &in.Config.Engine; {
	case e.Bucket():
		primary.Place = in.onDisk(drives.PlaceOf(&meta.DriveRecord{Kind: drives.KindBucket, Where: e.URL}).Disk)
		primary.Place = in.located(primary.Place, e.URL)
	case e.TiKV():
		primary.Place = survival.Place{Site: in.singleSite()} // TiKV is responsible for its own redundancy
	}
	s.Metadata = append(s.Metadata, primary)
	if !in.Backups.Started() {
		return
	}
	shipped, mirrored := in.Backups.Status(), in.addMirror()
	for _, d := range shipped.Drives {
		at, there := in.drives[d.ID]
		if b := in.Backups.Find("", d.ID); b != nil {
			at, there = in.onDisk(b.Info().Disk), true
			for _, where := range in.Config.Backup.To {
				if in.Backups.Find(where, 0) == b {
					at = in.located(at, where)
				}
			}
		}
		// After a write has timed out, the drive still has its previous copy.
		if there && (d.Err == nil || d.Behind && d.Seq > 0 && fsapi.KindOf(d.Err) == fsapi.TimedOut) {
			d.Seq = max(d.Seq, mirrored[d.ID])
			c := survival.MetadataCopy{Place: at, Current: shipped.HasBase && !d.Behind && d.Seq >= max(durable, counted), Lacks: d.Lag}
			if d.Lacks != 0 {
				c.Lacks = max(c.Lacks, in.store.Now.Sub(d.Lacks.Time()))
			}
			s.Metadata = append(s.Metadata, c)
		}
	}
}

// addMirror notes why the log is not mirrored, and returns checkpoint.MirrorStatus.Drives.
func (in *survivalInput) addMirror() map[fsapi.DriveID]kv.Seq {
	mirror, ok := in.Backups.Mirror()
	switch {
	case !ok || len(mirror.Drives) > 0:
	case !in.Config.Journal.Mirror:
		in.store.Unmirrored = "journal.mirror is off"
	case mirror.Err != nil:
		in.store.Unmirrored = "the log cannot be mirrored to " + strings.ReplaceAll(mirror.Err.Error(), "\n", "; ")
	default:
		in.store.Unmirrored = "to mirror the log, the first tier needs a writable drive on another disk of this server that does not spin down"
	}
	return mirror.Drives
}

// addFailures adds one scenario for the loss of each disk, machine, rack and site.
func (in *survivalInput) addFailures(sum *redundancy.Summary) {
	s := &in.store
	add := func(kind, key string, loss redundancy.Loss, gone func(member.Member) bool) {
		if key == "" || slices.ContainsFunc(s.Failures, func(f survival.Failure) bool { return f.Kind == kind && f.Key == key }) {
			return
		}
		left, need := in.Nodes.VotesWithout(gone)
		s.Failures = append(s.Failures, survival.Failure{
			Kind: kind, Key: key, Unreadable: api.Amount(loss.Unreadable), Writing: api.Amount(loss.Writing), NoQuorum: left < need,
			Obstacle: leader.TakeoverObstacle(in.Nodes, gone),
		})
	}
	none := func(member.Member) bool { return false }
	for i := range s.Drives { // which disk of a voter has its metadata is not known here: any may
		d := &s.Drives[i]
		loss := redundancy.Loss{Unreadable: sum.Domains[d.Domain], Writing: sum.WritingInDomains[d.Domain]}
		add(api.LossDisk, d.Domain, loss, func(m member.Member) bool { return s.Voters && m.Name == d.Node })
	}
	add(api.LossDisk, s.DataDir.Domain, redundancy.Loss{}, none)
	if s.Nodes == 0 {
		add(api.LossMachine, drives.ThisMachine, sum.Units[redundancy.Machine][drives.ThisMachine], none)
		add(api.LossSite, drives.ThisSite, sum.Units[redundancy.Site][drives.ThisSite], none)
	}
	for of, kind := range []string{api.LossNode, api.LossRack, api.LossSite} {
		for _, m := range in.Members.Members() {
			name := leader.PlaceOfMember(m)[of]
			add(kind, name, sum.Units[of][name], func(o member.Member) bool { return leader.PlaceOfMember(o)[of] == name })
		}
	}
}

// addFailedDrill adds a failed drill, if it simulated the loss of a drive or the data directory. Status does
// not judge other losses, such as that of a backup location.
func (in *survivalInput) addFailedDrill(r *api.DrillResult) {
	d := &survival.FailedDrill{LosesFiles: r.LostFiles > r.NewerFiles, Command: drill.Command(r.DrillLoss)}
	self, _ := in.Members.Leader()
	for _, at := range r.Lost {
		switch drill.Kind(at.Kind) {
		case drill.KindDrive:
			d.Drives = append(d.Drives, at.Name)
		case drill.KindData:
			d.DataDir = d.DataDir || !in.Voters && (at.Name == self.Name || at.Name == "")
		}
	}
	if len(d.Drives) > 0 || d.DataDir {
		in.store.FailedDrill = d
	}
}

// faultTolerantNodes is the size from which a cluster is expected to survive a node.
const faultTolerantNodes = 3

// survivalProblems returns the weaknesses that need attention and are not in found yet. One copy on a
// single machine is the owner's choice. Replicas on one disk are not, and neither is a cluster that is
// large enough to survive a node and would not.
func survivalProblems(v *api.Survival, nodes int, found []problem.Problem) (out []problem.Problem) {
	reported := func(kinds ...string) bool {
		return slices.ContainsFunc(found, func(p problem.Problem) bool { return slices.Contains(kinds, p.Kind) })
	}
	for _, w := range v.Weaknesses {
		switch {
		case w.Kind == api.WeakSharedDisk:
		case w.Failure != api.LossNode || nodes < faultTolerantNodes:
			continue
		case w.Kind == api.WeakMetadata && reported(leader.KindVoters, leader.KindVotersMissing),
			w.Kind == api.WeakData && reported(kindMissing, leader.KindTogether):
			continue
		}
		out = append(out, leader.WeaknessProblem(w))
	}
	return out
}

// safeguardPrefix, followed by the kind of an api.Reminder, is the kind of its notice.
const safeguardPrefix = "unprotected_"

// safeguardProblems returns the missing safeguards as problems for notices. Status does not list them as problems,
// because its health sets an exit code. A store without data may still be in its set-up, and has none.
func safeguardProblems(st *api.Status, found []problem.Problem) (out []problem.Problem) {
	if st.Redundancy.Stored.Segments == 0 {
		return nil
	}
	reported := slices.ContainsFunc(found, func(p problem.Problem) bool { return p.Kind == api.WeakOneCopy })
	for _, r := range st.Survival.MissingSafeguards() {
		if r.Kind != api.RemindCopies || !reported {
			text, todo, _ := strings.Cut(r.Text, ". ")
			out = append(out, problem.New(safeguardPrefix+r.Kind, problem.Warning, "", "%s", text).WithAdvice("%s", todo))
		}
	}
	return out
}

// survivalSamples returns the survival verdicts of status as metrics.
func (n *Metrics) survivalSamples(ctx context.Context) []telemetry.Sample {
	v, err := n.Survival.Judge(ctx)
	if err != nil {
		v = &api.Survival{}
	}
	groups := n.GroupSurvival(ctx, v)
	is := map[bool]int{true: 1}
	const help = "1 while any one disk, or any one node, may fail without loss, for stored data and for every policy."
	out := []telemetry.Sample{telemetry.Gauge("survives_any", help, is[v.AnyDisk], "failure", api.LossDisk)}
	if len(n.Survival.Members.Members()) > 0 {
		out = append(out, telemetry.Gauge("survives_any", help, is[v.AnyNode], "failure", api.LossNode))
	}
	return append(out, n.Risks.Samples(ctx, v, groups)...)
}
