package survival

import (
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/tolerance"
)

const bringBackDrives = "Bring back the unreachable drives, or replace them: see 'strake drive list'."

// policyWeaknesses reports the policies under which one failure of the given kind can lose data, even if none
// has been written yet. Policies with the same copies are reported together.
func (s *Store) policyWeaknesses(kind string) (out []api.Weakness) {
	var order []string
	same := map[string][]*Policy{}
	for i := range s.Policies {
		name := policy.Copies(s.Policies[i].Copies).String()
		if same[name] == nil {
			order = append(order, name)
		}
		same[name] = append(same[name], &s.Policies[i])
	}
	for _, name := range order {
		p := same[name][0]
		fatal := func(f *Failure) bool { return s.exposed(p.Copies, f) }
		which := s.describeFailures(kind, fatal)
		if which == "" {
			continue
		}
		where := p.name()
		if more := len(same[name]) - 1; more > 0 {
			where += fmt.Sprintf(" (and %d more)", more)
		}
		w := api.Weakness{Kind: api.WeakCopiesTogether, Failure: kind, Subject: name, Bucket: s.onlyBuckets(kind, fatal)}
		lasting := slices.DeleteFunc(slices.Clone(p.Copies), func(c fsapi.CopySpec) bool { return c.Evictable })
		if len(lasting) == 1 && lasting[0].FaultTolerance() == 0 {
			if evicted, ok := s.evictionWeakness(w, p, where); ok {
				out = append(out, evicted)
				continue
			}
			w.Kind, w.Remedy = api.WeakOneCopy, s.secondCopy(p, lasting[0], kind)
			if s.Unreachable > 0 && len(s.writable(lasting[0].Tier)) == 0 {
				w.Remedy = bringBackDrives
			}
			if s.Manual && kind == api.LossNode {
				w.Remedy += " 'strake cluster auto' does that for every volume without an explicit policy."
			}
			w.Text = fmt.Sprintf("%s keeps one copy: its data is lost if %s fails", where, which)
			out = append(out, w)
			continue
		}
		w.Text = fmt.Sprintf("the copies of %s cannot be kept apart: its data is lost if %s fails", where, which)
		w.Remedy = "Add a drive on another disk with 'strake drive add'."
		if kind == api.LossNode {
			w.Remedy = "Give other nodes more drives of that tier."
		}
		if s.Unreachable > 0 {
			w.Remedy = "Bring back the unreachable drives, or " + strings.ToLower(w.Remedy)
		}
		if shared := s.sharedDisk(lasting); shared != "" {
			w.Kind, w.Text = api.WeakSharedDisk, w.Text+"; drives "+shared+" are on one disk"
		}
		out = append(out, w)
	}
	return out
}

// name returns the place of a policy as a sentence has it.
func (p *Policy) name() string {
	if p.Path == "/" {
		return "volume " + p.Volume
	}
	return p.Path + " in volume " + p.Volume
}

// evictionWeakness completes w if p keeps its one lasting copy in a bucket by design, behind evictable ones. The set-up
// guide recommends that, so the text says when it begins to matter, and the remedy is not a second bucket.
func (s *Store) evictionWeakness(w api.Weakness, p *Policy, where string) (_ api.Weakness, ok bool) {
	i := slices.IndexFunc(s.Failures, func(f Failure) bool { return f.Kind == w.Failure && s.exposed(p.Copies, &f) })
	if !w.Bucket || !s.sparesEvictable(p.Copies, &s.Failures[i]) {
		return w, false
	}
	w.Kind = api.WeakOneCopy
	cache := s.lastCache([]Policy{*p}, &s.Failures[i])
	if cache == "" { // a drive is unreachable, and may be the one that data leaves last
		w.Text, w.Remedy = fmt.Sprintf("the least used files of %s may be only in the bucket", where), bringBackDrives
		return w, s.Unreachable > 0
	}
	w.Future = !slices.ContainsFunc(s.Failures, func(f Failure) bool { return s.isBucket(&f) && f.Unreadable.Segments > 0 })
	w.Text = fmt.Sprintf("the least used files of %s have left %s, and are only in the bucket", where, cache)
	if w.Future {
		w.Text = fmt.Sprintf("when %s fills up, the least used files of %s will be only in the bucket", cache, where)
	}
	w.Remedy = "To keep every file in a second place, choose other copies with 'strake setup'."
	return w, true
}

// secondCopy returns advice on how to turn a policy's only permanent copy into two replicas.
func (s *Store) secondCopy(p *Policy, only fsapi.CopySpec, kind string) string {
	copies := slices.Clone(p.Copies)
	copies[slices.Index(copies, only)] = fsapi.CopySpec{Tier: only.Tier, Replicas: 2}
	command := shell.Inline("strake policy set %s copies=%s --volume %s", p.Path, policy.Copies(copies), p.Volume)
	if p.Path == "/" {
		command = shell.Inline("strake drive mirror --volume %s", p.Volume)
	}
	switch {
	case s.describeFailures(kind, func(f *Failure) bool { return s.exposed(copies, f) }) == "":
		return "Run " + command + "."
	case kind == api.LossNode:
		return fmt.Sprintf("Give another node a drive of tier %s, then run %s.", only.Tier, command)
	}
	return fmt.Sprintf("Add a drive on another disk with 'strake drive add NAME PATH --tier %s', then run %s.", only.Tier, command)
}

// sharedDisk names drives that share a disk and must hold parts of the same copy, because their tier has too few
// disks. It returns "" if there are none.
func (s *Store) sharedDisk(copies []fsapi.CopySpec) string {
	for _, c := range copies {
		on := map[string][]string{}
		var shared string
		for _, d := range s.writable(c.Tier) {
			if on[d.Disk] = append(on[d.Disk], d.Name); len(on[d.Disk]) > 1 && shared == "" {
				shared = d.Disk
			}
		}
		if shared != "" && len(on) < c.Width() {
			return strings.Join(on[shared], " and ")
		}
	}
	return ""
}

func (s *Store) writable(tier string) (list []*Drive) {
	for i := range s.Drives {
		if d := &s.Drives[i]; d.Tier == tier && d.Writable {
			list = append(list, d)
		}
	}
	return list
}

// exposed reports whether f loses data that is written with these copies, under the worst placement.
func (s *Store) exposed(copies []fsapi.CopySpec, f *Failure) bool {
	writable := make([]tolerance.Drive, 0, len(s.Drives))
	for i := range s.Drives {
		if d := &s.Drives[i]; d.Writable {
			writable = append(writable, tolerance.Drive{Tier: d.Tier, Disk: d.Disk, Node: d.Node, Fails: f.takes(d.Place)})
		}
	}
	return tolerance.AtWorst(s.asWritten(copies), writable) == tolerance.Lost
}

// asWritten returns the copies that new data gets. If a tier has drives for the data shards but for no parity, package
// blob writes two replicas instead. It does so only for the copy that it writes first, which is not known here if
// there are several.
func (s *Store) asWritten(copies []fsapi.CopySpec) []fsapi.CopySpec {
	if len(copies) != 1 {
		return copies
	}
	if c := copies[0]; c.K > 1 && c.M > 0 && c.Min == 0 && len(s.writable(c.Tier)) == c.K {
		return []fsapi.CopySpec{{Tier: c.Tier, Replicas: 2}}
	}
	return copies
}
