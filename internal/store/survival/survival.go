// Package survival decides which single failures a store would survive (D16). Status, the
// cluster check, the console and the metrics all show its answer, so that they cannot differ.
//
// A failure is survived if both the stored data and a current copy of the metadata remain. A weakness is a
// lasting reason why some failure is not survived, or will not be once data is written. The package owns these
// decisions and their wording. It must not know how its input, a Store, is measured.
package survival

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// Place lists the failure domains of a drive or a copy of the metadata. A field is empty if it does not apply: a
// bucket, for example, is on no node.
type Place struct {
	Domain           string // its disk, or the wider failure domain that the disk is in
	Node, Rack, Site string
	// Spans lists the other domains in which its file system has disks.
	Spans []string
	// Unknown is set if its disks cannot be determined. They may then be any disks of Host, its machine or NAS.
	Unknown bool
	Host    string
}

// Drive is a drive that can be read now.
type Drive struct {
	Place
	Name, Tier string
	Disk       string // drives with the same one share a disk or a bucket
	Writable   bool
	Bucket     bool // in an object store
}

// Policy is the storage policy of a directory or file.
type Policy struct {
	Volume, Path string
	Copies       []fsapi.CopySpec
}

// MetadataCopy is a place from which all metadata can be restored.
type MetadataCopy struct {
	Place
	Primary bool          // the server works with this one
	Current bool          // it has every durable change
	Lacks   time.Duration // the age of the oldest change that it lacks; 0 if that is only seconds
}

// Failure is the hypothetical loss of one disk, machine, node, rack or site.
type Failure struct {
	Kind string // one of the api.Loss constants
	// Key is the Place.Domain of a disk, and the name of anything else.
	Key        string
	Unreadable api.Amount // stored data that could not be read without it
	Writing    api.Amount // the part of Unreadable that is new, and whose further copies are still being written
	NoQuorum   bool       // too few voters would be left
	Obstacle   *Obstacle  // nil: none

	hosts []string // places on these hosts whose disks are unknown fail too: see atWorst
}

// Obstacle is a reason why the surviving nodes might not serve all files, although they have a quorum.
type Obstacle struct {
	Stops      bool // none of them could become the leader
	Text, Todo string
}

// Store is the input of Judge: the state of a store at one moment.
type Store struct {
	Counted bool       // the amounts have been computed for the current set of drives
	Lost    api.Amount // data that is unreadable even without a failure
	// Unverified is data that is only on drives whose content has not been verified yet, and so may be missing.
	Unverified  api.Amount
	Drives      []Drive
	Unreachable int // drives that are not among Drives
	Policies    []Policy
	Failures    []Failure
	DataDir     Place
	Nodes       int // 0: there is no cluster
	// VotersAdvice explains how the cluster can get three voters. If it is empty, the advice is to name them.
	VotersAdvice string
	// Manual says that 'strake cluster auto' would give volumes a second copy.
	Manual bool
	// Voters is set if Raft replicates the metadata. Failure.NoQuorum then decides, and Metadata is ignored.
	Voters   bool
	Metadata []MetadataCopy
	// Unsynced is set if the record of a counted copy is not durable yet. That record would be lost with
	// DataDir, and a recovery would not find the copy.
	Unsynced bool
	// Points are the complete points of the tiers that get their copies later.
	Points []Point
	// Now is when the state was taken. Its location is that of the times in texts.
	Now time.Time
	// Unmirrored says why fsync waits only for DataDir; "" if it also waits for another disk, or the log is not in DataDir.
	Unmirrored string
	// NoKit says that no up-to-date recovery kit is known to be saved.
	NoKit bool
	// FailedDrill is a drill that found less than the records promise, and has not passed since; nil: there is none.
	FailedDrill *FailedDrill
}

// FailedDrill is the failure that a drill assumed, and its result.
type FailedDrill struct {
	Drives     []string // that it treated as lost
	DataDir    bool     // it treated Store.DataDir as lost
	LosesFiles bool     // other than the newest
	Command    string   // runs it again
}

func (d *FailedDrill) reason() string {
	return fmt.Sprintf("a drill found less than should be stored: after a repair, '%s' checks again", d.Command)
}

// failedInDrill reports whether f includes everything that the failed drill treated as lost. A drill has
// actually read the data, so its result overrides the records.
func (s *Store) failedInDrill(f *Failure) bool {
	d := s.FailedDrill
	return d != nil && (!d.DataDir || f.takes(s.DataDir)) &&
		!slices.ContainsFunc(s.Drives, func(o Drive) bool { return slices.Contains(d.Drives, o.Name) && !f.takes(o.Place) })
}

// takes reports whether a place is lost in the failure.
func (f *Failure) takes(p Place) bool {
	switch f.Kind {
	case api.LossDisk:
		return p.Domain == f.Key || slices.Contains(p.Spans, f.Key) || p.Unknown && slices.Contains(f.hosts, p.Host)
	case api.LossRack:
		return p.Rack == f.Key
	case api.LossSite:
		return p.Site == f.Key
	}
	return p.Node == f.Key
}

// Judge returns the consequences of each of s.Failures, and the store's weaknesses with their remedies.
func Judge(s *Store) api.Survival {
	out := api.Survival{Known: s.Counted, Failures: []api.SurvivalFailure{}, Weaknesses: []api.Weakness{}}
	for i := range s.Failures {
		cost := s.assess(&s.Failures[i])
		cost.Verdict = s.verdict(&s.Failures[i], &cost)
		out.Failures = append(out.Failures, cost)
	}
	// Nodes come first. Data that is lost with a disk is also lost with its node, and is reported only once.
	for _, kind := range []string{api.LossNode, api.LossDisk} {
		for _, w := range slices.Concat(s.metadataWeakness(kind), s.policyWeaknesses(kind)) {
			if !slices.ContainsFunc(out.Weaknesses, func(o api.Weakness) bool { return o.Kind == w.Kind && o.Subject == w.Subject }) {
				out.Weaknesses = append(out.Weaknesses, w)
			}
		}
		if !slices.ContainsFunc(out.Weaknesses, func(w api.Weakness) bool { return w.Kind != api.WeakMetadata && !w.Bucket }) {
			reported := slices.ContainsFunc(out.Weaknesses, func(w api.Weakness) bool { return w.Kind != api.WeakMetadata })
			out.Weaknesses = append(out.Weaknesses, s.dataWeakness(kind, reported)...)
		}
	}
	out.Weaknesses = append(out.Weaknesses, s.takeoverWeakness()...) // stays non-nil: clients expect a list
	out.Weaknesses = append(out.Weaknesses, s.unknownDisksWeakness()...)
	summarize(&out)
	return out
}

// summarize derives the summary fields of v from its Failures and Weaknesses.
func summarize(v *api.Survival) {
	all := func(kind string) bool {
		some := false
		for i := range v.Failures {
			if f := &v.Failures[i]; f.Kind == kind {
				if some = true; !f.Survives || kind == api.LossNode && f.CausesOutage {
					return false
				}
			}
		}
		return some && v.Known
	}
	v.Verdicts, v.Scenarios = worstVerdicts(v.Failures), scenarios(v.Failures)
	v.AnyDisk = all(api.LossDisk) && len(v.Weaknesses) == 0
	v.AnyNode = all(api.LossNode) && !slices.ContainsFunc(v.Weaknesses, func(w api.Weakness) bool { return w.Failure == api.LossNode })
}

// assess evaluates one failure for the data that is stored now. Unlike verdict, it disregards future writes.
func (s *Store) assess(f *Failure) api.SurvivalFailure {
	out := api.SurvivalFailure{
		Kind: f.Kind, Name: f.Key, Drives: s.drivesOf(f), LosesDataDir: f.takes(s.DataDir), Unreadable: f.Unreadable,
		CausesOutage: f.NoQuorum || f.Obstacle != nil && f.Obstacle.Stops,
	}
	switch f.Kind {
	case api.LossDisk:
		out.Name = cmp.Or(strings.Join(out.Drives, "+"), "metadata")
		out.Bucket = s.isBucket(f)
	case api.LossMachine:
		out.Name = "this machine"
	case api.LossSite:
		if s.Nodes == 0 {
			out.Name = "this house"
		}
	}
	left, current := s.metadataWithout(f)
	if !s.Voters {
		out.CausesOutage = out.CausesOutage || out.LosesDataDir ||
			slices.ContainsFunc(s.Metadata, func(c MetadataCopy) bool { return c.Primary && f.takes(c.Place) })
	}
	switch {
	case !s.Counted:
		out.Why = "the copies are being counted"
	case s.Lost.Segments > 0:
		out.Why = size(s.Lost) + " cannot be read already"
	case f.Unreadable.Segments > 0:
		out.Why = size(f.Unreadable) + " would be lost"
	case s.Unverified.Segments > 0:
		out.Why = size(s.Unverified) + " are only on drives that do not count yet"
	case !left && s.Voters:
		out.Why = "too few voters would be left"
	case !left:
		out.Why = "no copy of the metadata would be left"
	case f.Obstacle != nil:
		out.Why = f.Obstacle.Text
	case s.failedInDrill(f):
		out.Why = s.FailedDrill.reason()
	case s.dependsOnUnknownDisks(f):
		out.Why = "the disks of some drives cannot be determined, and they may fail with it"
	case !current || s.Unsynced && (out.LosesDataDir || s.Voters && s.onNode(f, s.DataDir.Node)):
		out.Why = "the copies of the metadata that would be left lack the newest changes"
	case out.CausesOutage:
		out.Survives, out.Why = true, "the store would have to be recovered, which needs a recovery kit or a copy of its password"
	default:
		out.Survives = true
	}
	return out
}

// metadataWithout reports whether a failure leaves a copy of the metadata, and a current one.
func (s *Store) metadataWithout(f *Failure) (left, current bool) {
	if s.Voters {
		return !f.NoQuorum, !f.NoQuorum
	}
	for _, c := range s.Metadata {
		if !f.takes(c.Place) {
			left, current = true, current || c.Current
		}
	}
	return left, current
}

// onNode reports whether a failure takes a drive of a node.
func (s *Store) onNode(f *Failure, node string) bool {
	return slices.ContainsFunc(s.Drives, func(d Drive) bool { return d.Node == node && f.takes(d.Place) })
}

func (s *Store) drivesOf(f *Failure) []string {
	names := []string{}
	for i := range s.Drives {
		if f.takes(s.Drives[i].Place) {
			names = append(names, s.Drives[i].Name)
		}
	}
	slices.Sort(names)
	return names
}

// isBucket reports whether a failure takes buckets, and no disk.
func (s *Store) isBucket(f *Failure) bool {
	return f.Kind == api.LossDisk && len(s.drivesOf(f)) > 0 && !f.takes(s.DataDir) &&
		!slices.ContainsFunc(s.Drives, func(d Drive) bool { return !d.Bucket && f.takes(d.Place) })
}

// onlyBuckets reports whether every failure of the given kind that satisfies holds is the loss of a bucket.
func (s *Store) onlyBuckets(kind string, holds func(*Failure) bool) bool {
	return s.describeFailures(kind, func(f *Failure) bool { return holds(f) && !s.isBucket(f) }) == ""
}

// maxNamed bounds the failures that one sentence names.
const maxNamed = 4

// describeFailures describes the failures of the given kind that satisfy holds, as in "drive a or drive b". It returns "" if
// there are none.
func (s *Store) describeFailures(kind string, holds func(*Failure) bool) string {
	var names []string
	for i := range s.Failures {
		f := &s.Failures[i]
		if f.Kind != kind || !holds(f) {
			continue
		}
		switch drives := s.drivesOf(f); {
		case kind != api.LossDisk:
			names = append(names, kind+" "+f.Key)
		case len(drives) == 0:
			names = append(names, "the disk of the metadata")
		case len(drives) == 1:
			names = append(names, "drive "+drives[0])
		default:
			names = append(names, "the disk or domain of drives "+joinAnd(drives))
		}
	}
	if n := len(names) - maxNamed; n > 0 {
		names = append(names[:maxNamed], fmt.Sprintf("%d more", n))
	}
	return strings.Join(names, " or ")
}

// metadataWeakness reports a single point of failure for the metadata or, in a cluster, for the service.
func (s *Store) metadataWeakness(kind string) []api.Weakness {
	fatal := func(f *Failure) bool {
		left, _ := s.metadataWithout(f)
		return !left || f.NoQuorum
	}
	w, which := api.Weakness{Kind: api.WeakMetadata, Failure: kind, Bucket: s.onlyBuckets(kind, fatal)}, s.describeFailures(kind, fatal)
	switch {
	case which == "":
		return nil
	case s.Voters:
		w.Text = fmt.Sprintf("if %s fails, too few voters are left and no file can be reached", which)
		w.Remedy = cmp.Or(s.VotersAdvice, "Bring back the unreachable voters, or name three with 'strake cluster voters'.")
	case kind == api.LossNode:
		w.Text = fmt.Sprintf("if %s fails, no file can be reached: no other node can take over", which)
		w.Remedy = "Name three nodes with 'strake cluster voters'."
		if s.Nodes < 3 {
			w.Remedy = "That takes three nodes: add them with 'strake cluster invite', then run 'strake cluster voters'."
		}
		w.Remedy = cmp.Or(s.VotersAdvice, w.Remedy)
	default:
		w.Text = fmt.Sprintf("if %s fails, every copy of the metadata is lost, and all files with it", which)
		w.Remedy = "Add a drive on another disk with 'strake drive add', or set backup.to in the configuration."
		if s.Unreachable > 0 {
			w.Remedy = "Bring back the unreachable drives, or replace them: see 'strake drive list'."
		}
	}
	return []api.Weakness{w}
}

// takeoverWeakness reports each node after whose failure the others could not fully take over.
func (s *Store) takeoverWeakness() (out []api.Weakness) {
	for i := range s.Failures {
		if f := &s.Failures[i]; f.Kind == api.LossNode && f.Obstacle != nil {
			text := fmt.Sprintf("if node %s fails, files may be unavailable: %s", f.Key, f.Obstacle.Text)
			out = append(out, api.Weakness{Kind: api.WeakTakeover, Failure: f.Kind, Text: text, Remedy: f.Obstacle.Todo})
		}
	}
	return out
}

// dataWeakness reports stored data that has a single point of failure although the current policies have none.
// Such data was written under an earlier policy, or has lost copies. New data that is still being copied does
// not count. skipBuckets is set if the loss of a bucket has been reported already.
func (s *Store) dataWeakness(kind string, skipBuckets bool) []api.Weakness {
	var worst api.Amount
	which := s.describeFailures(kind, func(f *Failure) bool {
		if skipBuckets && s.isBucket(f) {
			return false
		}
		if f.Unreadable.Bytes > worst.Bytes {
			worst = f.Unreadable
		}
		return f.Unreadable.Segments > f.Writing.Segments
	})
	if which == "" {
		return nil
	}
	return []api.Weakness{{
		Kind: api.WeakData, Failure: kind, Text: fmt.Sprintf("if %s fails, up to %s are lost", which, size(worst)),
		Remedy: "'strake drive only NAME' lists the files, and 'strake pending' the copies that are being made. " +
			"'strake job start relayout VOLUME' gives older data, the trash and snapshots the copies of today's policies.",
	}}
}

// Merge adds the result of another metadata group, which keeps its volumes on the same nodes and disks. group is
// nil if it did not reply, and then no failure counts as survived. text and advice rewrite the group's messages
// for the whole cluster.
func Merge(into, group *api.Survival, number uint32, text, advice func(group uint32, words string) string) {
	prefix := fmt.Sprintf("group %d: ", number)
	into.Known = into.Known && group != nil && group.Known
	for i := range into.Failures {
		f := &into.Failures[i]
		if group == nil {
			f.Survives, f.Why = false, prefix+"it does not report which failures it would survive"
			mergeVerdict(f, &api.Verdict{Outcome: api.OutcomeUnknown, Answer: notKnown, Why: "it does not report which failures it would survive"}, prefix)
			continue
		}
		for j := range group.Failures {
			g := &group.Failures[j]
			shared := slices.ContainsFunc(g.Drives, func(d string) bool { return slices.Contains(f.Drives, d) })
			if g.Kind != f.Kind || g.Name != f.Name && !shared {
				continue
			}
			if g.Verdict != nil {
				g.Verdict.Why = text(number, g.Verdict.Why)
			}
			mergeVerdict(f, g.Verdict, prefix)
			f.CausesOutage = f.CausesOutage || g.CausesOutage
			f.Unreadable.Segments += g.Unreadable.Segments
			f.Unreadable.Bytes += g.Unreadable.Bytes
			if f.Survives && !g.Survives {
				f.Survives, f.Why = false, prefix+text(number, g.Why)
			}
		}
	}
	if group != nil {
		for _, w := range group.Weaknesses {
			if w.Kind == api.WeakMetadata && slices.Contains(into.Weaknesses, w) { // the same voters
				continue
			}
			w.Text, w.Remedy = prefix+text(number, w.Text), advice(number, w.Remedy)
			into.Weaknesses = append(into.Weaknesses, w)
		}
	}
	disk, node := into.AnyDisk, into.AnyNode
	summarize(into)
	into.AnyDisk = into.AnyDisk && disk && group != nil && group.AnyDisk // it may have drives of its own
	into.AnyNode = into.AnyNode && node && group != nil && group.AnyNode
}

func size(a api.Amount) string { return units.Size(a.Bytes).Short() }
