package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
)

// missing returns the names of the unreachable drives that hold data. Those that an operator has drained or
// retired are in leaving instead: their data is being rebuilt, if it can be.
func (n *Checker) missing(ctx context.Context) (names, leaving []string) {
	s, err := n.Tally.Summary(ctx)
	if err != nil {
		return nil, nil
	}
	for id, p := range n.Drives.Table.Places() {
		if p.Available || p.Unverified || s.Drives[id].Segments == 0 { // unverified drives are reported separately
			continue
		}
		rec, _ := n.Drives.Table.Record(id)
		if n.Drives.Table.Wanted(rec).Leaving() {
			leaving = append(leaving, rec.Name)
		} else {
			names = append(names, rec.Name)
		}
	}
	slices.Sort(names)
	slices.Sort(leaving)
	return names, leaving
}

// theDrives names one drive or several.
func theDrives(names []string) string {
	if len(names) == 1 {
		return "drive " + names[0]
	}
	return "drives " + strings.Join(names, ", ")
}

// Kinds of problems that are known only once all copies are counted.
const (
	kindLost       = "data_lost"
	kindMissing    = "copies_missing"
	kindUnverified = "data_unverified"
)

// redundancyProblems reports lost and under-replicated data. unreachable and leaving come from Checker.missing,
// and dead from deadAdvice. stuck explains why missing copies are not being rebuilt, and is "" if they are.
func redundancyProblems(r *api.Redundancy, unreachable, leaving []string, dead, stuck string) (out []problem.Problem) {
	add := func(kind string, level problem.Level, text, todo string) {
		f := problem.Fact{Kind: kind, Level: level, Text: text, Todo: todo}
		out = append(out, problem.Problem{Fact: f, Line: text + " " + todo})
	}
	if r.Lost.Segments > 0 {
		todo := "'strake fsck --online' names the files: restore them from a backup."
		if all := slices.Concat(unreachable, leaving); len(all) > 0 {
			list := shell.Inline("strake drive only %s", all[0])
			if r.Unverified.Segments > 0 { // that command would name those files, too
				list = "'strake fsck --online'"
			}
			todo = fmt.Sprintf("Bring back %s. %s names the files.", theDrives(all), list)
		} else if r.Outage {
			todo = "A drive is unreachable, or has only just returned. If this stays, 'strake fsck --online' names the files."
		}
		add(kindLost, problem.Critical, fmt.Sprintf("%s cannot be read: no copy is there now.", units.FormatSize(r.Lost.Bytes)), todo)
	}
	if r.Unverified.Segments > 0 {
		add(kindUnverified, problem.Warning, fmt.Sprintf("%s are only on drives that do not count yet, and are not known to be lost.",
			units.FormatSize(r.Unverified.Bytes)),
			"They count again when those drives are reconciled: 'strake status' shows which.")
	}
	if fewer := r.Critical.Bytes + r.Degraded.Bytes; r.Critical.Segments+r.Degraded.Segments > 0 {
		todo := cmp.Or(stuck, "Strake is rebuilding them: 'strake pending' and 'strake job list' show how far it is.")
		if len(unreachable) > 0 {
			todo = fmt.Sprintf("Bring back %s; %s.", theDrives(unreachable), dead)
		}
		text := fmt.Sprintf("%s have fewer copies than they should.", units.FormatSize(fewer))
		if r.Critical.Segments > 0 {
			worst := r.Critical.Bytes // of all drives together
			if len(r.Failures) > 0 {
				worst = r.Failures[0].Bytes // also new data that has one copy so far
			}
			text += fmt.Sprintf(" One more failure would lose %s.", units.FormatSize(worst))
			if worst > fewer {
				text += " That includes other data that has one copy now."
			}
		}
		add(kindMissing, problem.Warning, text, todo)
	}
	return out
}

// redundancySamples are the metrics to alert on.
func (n *Metrics) redundancySamples(ctx context.Context) []telemetry.Sample {
	r, err := n.Copies.Redundancy(ctx)
	if err != nil || r.State == api.RedundancyCounting {
		return nil
	}
	var out []telemetry.Sample
	for _, x := range []struct {
		class string
		api.Amount
	}{{"lost", r.Lost}, {"unverified", r.Unverified}, {"one_failure_from_loss", r.Critical}, {"fewer_copies", r.Degraded}, {"being_written", r.Writing}} {
		labels := map[string]string{"state": x.class}
		out = append(out,
			telemetry.Sample{
				Name: "redundancy_missing_bytes", Help: "Bytes with fewer copies than they should have, by how bad that is.",
				Gauge: true, Value: float64(x.Bytes), Labels: labels,
			},
			telemetry.Sample{Name: "redundancy_missing_segments", Help: "Segments of these bytes.", Gauge: true, Value: float64(x.Segments), Labels: labels})
	}
	out = append(out, telemetry.Sample{
		Name: "redundancy_stored_bytes", Help: "Bytes of segments in use, each counted once.",
		Gauge: true, Value: float64(r.Stored.Bytes),
	})
	for _, f := range r.Failures {
		out = append(out, telemetry.Sample{
			Name: "redundancy_domain_only_bytes", Help: "Bytes that would be lost with a failure domain.",
			Gauge: true, Value: float64(f.Bytes), Labels: map[string]string{"domain": f.Domain},
		})
	}
	return out
}

// unreachableCause says in everyday words what may have happened to a drive.
func unreachableCause(d *api.Drive) string {
	if drives.IsURL(d.Location) {
		return "the network may be down, or the bucket refuses this server"
	}
	return "its disk or NAS may be off, unplugged or dead"
}

// unreachableAdvice is the advice for an unreachable drive. No command replaces the disk of a node: the node
// serves the new disk, which then becomes a drive by itself.
func unreachableAdvice(d *api.Drive) string {
	if node, _, onNode := drives.SplitNodePath(d.Location); onNode {
		return fmt.Sprintf("Mount its disk on node %s. %s.", node, drives.NewDiskAdvice(d.Name, node))
	}
	if strings.HasPrefix(d.Location, "s3:") || strings.HasPrefix(d.Location, "az:") {
		return fmt.Sprintf("See that this machine reaches the bucket. If its keys were changed, run %s. If it is gone, run %s.",
			shell.Inline("strake drive set %s --access-key ID", d.Name), shell.Inline("strake drive replace %s URL", d.Name))
	}
	if drives.IsURL(d.Location) {
		return fmt.Sprintf("See that this machine reaches the bucket. If it is gone, run %s.", shell.Inline("strake drive replace %s URL", d.Name))
	}
	return fmt.Sprintf("Check its power and cables, and that it is mounted. Strake then uses it again by itself. "+
		"If it is dead, mount another disk or NAS and run %s, where PATH is a folder on it.",
		shell.Inline("strake drive replace %s PATH", d.Name))
}

// deadAdvice returns a clause that tells the user what to do if the named drives are dead.
func (n *Checker) deadAdvice(names []string) string {
	var own, onNode []string
	for _, name := range names {
		if n.Drives.Table.Kind(n.Drives.Table.ByName(name)) == drives.KindNode {
			onNode = append(onNode, name)
		} else {
			own = append(own, name)
		}
	}
	var parts []string
	if len(own) == 1 && n.Drives.Table.Kind(n.Drives.Table.ByName(own[0])) == drives.KindDir {
		parts = append(parts, fmt.Sprintf("if %s is dead, mount another disk or NAS and run %s", own[0], shell.Inline("strake drive replace %s PATH", own[0])))
	} else if len(own) == 1 {
		parts = append(parts, "if the bucket is gone, run "+shell.Inline("strake drive replace %s URL", own[0]))
	} else if len(own) > 1 {
		parts = append(parts, "'strake drive replace' replaces a dead drive with a new disk")
	}
	if len(onNode) == 1 {
		parts = append(parts, fmt.Sprintf("if %s is dead, %s has its copies written again on others",
			onNode[0], shell.Inline("strake drive remove %s", onNode[0])))
	} else if len(onNode) > 1 {
		parts = append(parts, "if a node's drive is dead, 'strake drive remove' has its copies written again on others")
	}
	return strings.Join(parts, "; ")
}
