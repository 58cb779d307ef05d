package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/transport/discovery"
)

type statusCmd struct {
	inGroup
	Verbose    bool `short:"v" help:"Print all details on a terminal, too. Output to a pipe always has them."`
	Check      bool `help:"For monitoring: print only what needs attention, and which failures would lose data. Exit with 0 if the data has the copies that its policies ask for, 1 if something needs attention (a drive is unreachable, copies are missing or share a disk, a cluster of three would not survive a node), 2 if data cannot be read or the server does not answer. On any node of a cluster, it reports on the whole store. Without this flag the exit code is 0 whenever the server answers; for a member on a connected computer it is 3 if the directory is not mounted or something is not saved."`
	Strict     bool `help:"Like --check, but also exit with 1 while files have one copy or no recovery kit is saved, unless you have declined that with 'strake setup --decline'."`
	AcceptLoss bool `help:"On a connected computer: stop reporting that the server has gone back to an earlier time."`
}

// Exit codes of 'status --check', by the convention of monitoring plugins.
const (
	exitAttention = 1
	exitLost      = 2
)

func (c *statusCmd) Run(g *globals) error {
	c.Check = c.Check || c.Strict
	saved, _ := g.connected() // g.client reports an error
	if saved != nil && !c.Check {
		return c.onConnected(g, saved)
	}
	s, err := client.Invoke(g.ctx, g.client(), apiv1.Status, api.Empty{})
	if saved != nil && errors.Is(err, fsapi.Access) { // a member checks their own computer
		return c.onConnected(g, saved)
	}
	// A storage node of an earlier release reports only its own state.
	if c.Check && err == nil && s.StorageNode != nil && s.Health != api.HealthLost && s.Redundancy.State == "" {
		s, err = client.Invoke(g.ctx, g.client(), apiv1.ClusterStatus, api.Empty{})
	}
	if err != nil {
		return c.withoutServer(g, err)
	}
	mounts := surveyMounts(g, false)
	if mounts.concernServer(g) {
		s.Problems = append(s.Problems, "a mount on this machine has not saved everything: 'strake spool' names the files")
		if s.Health == api.HealthOK {
			s.Health = api.HealthAttention
			s.Summary = s.Summarize()
		}
	}
	err = g.out.value(machineStatus{Status: &s, Mounts: mounts}, func(w io.Writer) {
		if c.Check {
			printCheck(w, &s)
		} else {
			c.print(g, w, "", &s)
		}
		mounts.print(w, false)
	})
	if err != nil || !c.Check {
		return err
	}
	if c.Strict && s.Health == api.HealthOK && len(s.Survival.MissingSafeguards()) > 0 {
		return exitError{exitAttention, nil}
	}
	return healthExit(s.Health)
}

// machineStatus is the server's status, if there is one, with what only this machine knows.
type machineStatus struct {
	*api.Status
	Connection *connectionStatus `json:"connection,omitempty"`
	Mounts     mountReports      `json:"mounts,omitempty"`
}

// withoutServer prints the state of this machine's mounts, and then fails with the reason why there is no more.
func (c *statusCmd) withoutServer(g *globals, reason error) error {
	if mounts := surveyMounts(g, true); len(mounts) > 0 {
		if err := g.out.value(machineStatus{Mounts: mounts}, func(w io.Writer) { mounts.print(w, true) }); err != nil {
			return err
		}
	}
	if c.Check {
		return exitError{exitLost, reason}
	}
	return reason
}

// isBrief reports whether the output is for a person who has not asked for details.
func (c *statusCmd) isBrief(w io.Writer) bool {
	_, ok := w.(terminal)
	return ok && !c.Verbose
}

// print prints the status of a server. prefix begins its first line.
func (c *statusCmd) print(g *globals, w io.Writer, prefix string, s *api.Status) {
	if c.isBrief(w) {
		printBrief(g, w, prefix, s)
		return
	}
	useRootPolicies(g, s.Volumes)
	fmt.Fprint(w, prefix)
	printStatus(w, *s)
}

// healthExit ends a check with the exit code for a state of health.
func healthExit(health string) error {
	switch health {
	case api.HealthOK:
		return nil
	case api.HealthAttention:
		return exitError{exitAttention, nil}
	}
	return exitError{exitLost, nil}
}

// printCheck prints the output of 'status --check': a summary line, then each problem and risk.
func printCheck(w io.Writer, s *api.Status) {
	if s.StorageNode != nil && s.Redundancy.State == "" {
		fmt.Fprintf(w, "%s: node %s does not know the state of the whole store\n", s.Health, s.StorageNode.Node)
	} else {
		fmt.Fprintf(w, "%s: %s\n", s.Health, redundancyLines(&s.Redundancy)[0])
	}
	for _, p := range s.Problems {
		inert.Fprintf(w, "%s\n", p)
	}
	if summary := s.Summarize(); s.Health == api.HealthOK && summary != api.AllWell { // "ok" alone would say more than is so
		fmt.Fprintln(w, summary)
	}
	printRisks(w, s)
	for _, r := range s.Survival.MissingSafeguards() {
		inert.Fprintf(w, "reminder: %s\n", r.Text)
	}
}

// risks returns the weaknesses that exist today, and are not among the problems.
func risks(s *api.Status) []api.Weakness {
	if s.Survival == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Survival.Weaknesses), func(k api.Weakness) bool {
		return k.Future || slices.ContainsFunc(s.Problems, func(p string) bool { return strings.Contains(strings.ToLower(p), strings.ToLower(k.Text)) })
	})
}

func printRisks(w io.Writer, s *api.Status) {
	if s.Survival == nil {
		return
	}
	for _, k := range risks(s) {
		inert.Fprintf(w, "risk: %s. %s\n", k.Text, k.Remedy)
	}
	for _, text := range survivalNotes(s.Survival) {
		inert.Fprintf(w, "note: %s\n", text)
	}
}

// survivalNotes returns the weaknesses that have not begun yet, and the assumptions.
func survivalNotes(v *api.Survival) (notes []string) {
	for _, k := range v.Weaknesses {
		if k.Future {
			notes = append(notes, k.Text+". "+k.Remedy)
		}
	}
	return append(notes, v.Assumptions...)
}

// survivalLines describes which failures the store would survive now. Each statement covers stored data, metadata
// and every policy. A line such as "any one drive may fail" replaces the safe verdicts that it implies.
func survivalLines(s *api.Status) (lines []string) {
	v := s.Survival
	if v == nil || !v.Known {
		return nil
	}
	healthy := s.Health == api.HealthOK // the survival calculation may not account for a current problem
	// Without a recovery kit, the disk that has the password must not fail.
	unsafeDisk := func(k api.Verdict) bool { return k.Failure == api.LossDisk && k.Outcome != api.OutcomeSafe }
	anyDrive := healthy && v.AnyDisk && !slices.ContainsFunc(v.Verdicts, unsafeDisk)
	anyNode := healthy && v.AnyNode
	verdicts := v.Verdicts
	if slices.ContainsFunc(v.Scenarios, func(k api.Verdict) bool { return k.Failure == api.LossBucket }) {
		verdicts = v.Scenarios // Verdicts counts a bucket as a drive, so that its loss would read as that of a disk
	}
	for i := range verdicts {
		k := &verdicts[i]
		implied := k.Failure == api.LossDisk && anyDrive || k.Failure == api.LossNode && anyNode
		if !implied || k.Outcome != api.OutcomeSafe {
			lines = append(lines, verdictLine(k))
		}
	}
	if anyNode {
		lines = slices.Insert(lines, 0, "any one node may fail without loss of data")
	}
	if anyDrive {
		lines = slices.Insert(lines, 0, "any one drive may fail without loss of data")
	}
	return lines
}

// verdictLine formats the outcome of one failure, for status, set-up and drills.
func verdictLine(v *api.Verdict) string {
	line := "if " + v.If + ": " + v.Answer
	if v.Why != "" {
		line += " (" + v.Why + ")"
	}
	return inert.Line(line)
}

func printReminders(w io.Writer, s *api.Status) {
	printKitReminder(w, s.Kit)
	for _, r := range s.Reminders {
		inert.Fprintf(w, "reminder: %s\n", r.Text)
	}
}

func printStatus(w io.Writer, s api.Status) {
	fmt.Fprintln(w, s.Summarize())
	for _, p := range s.Problems {
		inert.Fprintf(w, "problem: %s\n", p)
	}
	printRisks(w, &s)
	printSurplus(w, s.Surplus)
	if s.Quarantine != nil {
		fmt.Fprintln(w, "quarantine:", quarantineSummary(s.Quarantine))
	}
	printReminders(w, &s)
	fmt.Fprintf(w, "\nstrake %s, up since %s\ndata   %s\n", s.Version, when(s.Started), s.DataDir)
	if s.StorageNode != nil {
		printStorageNode(w, &s)
		return
	}
	if s.Mount != "" {
		fmt.Fprintf(w, "mount  %s\n", s.Mount)
	}
	if discovery.IsNonLoopback(s.Rest) && len(s.URLs) > 0 {
		fmt.Fprintf(w, "rest   %s\n", s.URLs[0])
	} else if s.Rest != "" {
		fmt.Fprintf(w, "rest   %s\n", s.Rest)
	}
	for _, d := range s.Doors {
		if d.URL != "" {
			fmt.Fprintf(w, "%-6s %s\n", d.Name, d.URL)
		}
	}
	printNodeCount(w, s.Nodes)
	m := &s.Metadata
	fmt.Fprintf(w, "meta   %s, batch %d (durable %d, on drives %d), %s", m.Engine, m.LastSeq, m.DurableSeq, m.BackupSeq, size(m.DiskBytes))
	if m.DiskTotal > 0 {
		fmt.Fprintf(w, ", %s free on its disk", size(m.DiskAvail))
	}
	fmt.Fprintln(w)
	if f := s.Following; f != nil {
		fmt.Fprintf(w, "follows %s, read-only, to batch %d\n", f.URL, f.Seq)
	}
	fmt.Fprintf(w, "write  %s dirty, %s in the journal\n", size(s.Write.DirtyBytes), size(s.Write.JournalBytes))
	copies := append(redundancyLines(&s.Redundancy), survivalLines(&s)...)
	// Do not print "nothing is pending" while copies are missing that are not queued.
	if s.Backlog.Segments > 0 || !lacksCopies(&s.Redundancy) {
		copies = append(copies, backlogLine(s.Backlog)+pendingMetadata(&s))
	}
	fmt.Fprintf(w, "copies %s\n", strings.Join(copies, "\n       "))
	fmt.Fprintf(w, "scrub  %s\n", scrubText(s.Scrubs))
	fmt.Fprintf(w, "drill  %s\n", drillText(s.Drill))
	fmt.Fprintf(w, "kept   %s in the trash (%s), %s by %s\n",
		size(s.Trash.Bytes), number(s.Trash.Count, "entry"), size(s.Snapshots.Bytes), number(s.Snapshots.Count, "snapshot"))
	fmt.Fprintf(w, "cache  %s, %d hits, %d misses\n", size(s.Cache.Bytes), s.Cache.Hits, s.Cache.Misses)
	if m := s.Memory; m != nil && m.Limit != 0 && m.Origin != string(config.FromDefault) {
		fmt.Fprintf(w, "memory limit %s (%s): up to %s for chunks, %s for metadata, %s dirty\n",
			size(m.Limit), m.Origin, size(m.Chunks), size(m.Metadata), size(m.Dirty))
	}
	printOverhead(w, s.Overhead)
	printBuckets(w, s.Buckets)
	for i := range s.Replicas {
		r := &s.Replicas[i]
		fmt.Fprintf(w, "sites  %s follows %s: %s, lag %s\n", r.Volume, r.From, r.State, lagText(r))
	}
	if lines := doorLines(s.Doors); len(lines) > 0 {
		fmt.Fprintf(w, "doors  %s\n", strings.Join(lines, "\n       "))
	}
	fmt.Fprintln(w)
	printVolumes(w, s.Volumes)
	fmt.Fprintln(w)
	printDrives(w, s.Drives, true)
}

// lacksCopies reports whether any segment has fewer usable copies than it should.
func lacksCopies(r *api.Redundancy) bool {
	return r.Lost.Segments+r.Unverified.Segments+r.Critical.Segments+r.Degraded.Segments+r.Writing.Segments > 0
}

// pendingMetadata returns a suffix for "nothing is pending" while the newest changes are still being copied.
func pendingMetadata(s *api.Status) string {
	if backlogLine(s.Backlog) == nothingPending && s.Survival != nil && slices.ContainsFunc(s.Survival.Failures, func(f api.SurvivalFailure) bool {
		return !f.Survives && f.Verdict != nil && (f.Verdict.Outcome == api.OutcomePending || f.Verdict.Outcome == api.OutcomeNeedsKit)
	}) {
		return " but the copy of the newest changes"
	}
	return ""
}

func printNodeCount(w io.Writer, n *api.NodeCount) {
	if n == nil {
		return
	}
	rest := ""
	if len(n.Cordoned) > 0 {
		rest = "; cordoned or drained: " + strings.Join(n.Cordoned, ", ")
	}
	fmt.Fprintf(w, "nodes  %d, %d unreachable%s ('strake cluster status' lists them)\n", n.Total, n.Unreachable, rest)
}

// printStorageNode prints the rest of the status of a cluster node that is not the leader.
func printStorageNode(w io.Writer, s *api.Status) {
	called := "no heartbeat yet"
	if s.StorageNode.LastHeartbeat != nil {
		called = "last heartbeat at " + when(*s.StorageNode.LastHeartbeat)
	}
	// With failover, these are the addresses of all voters, including dead ones.
	leader := cmp.Or(s.StorageNode.Leader, "at "+strings.Join(s.StorageNode.LeaderAddresses, " or "))
	fmt.Fprintf(w, "node   %s is in a cluster, and does not lead it\nleader %s; %s\n", s.StorageNode.Node, leader, called)
	printNodeCount(w, s.Nodes)
	if s.Redundancy.State != "" {
		fmt.Fprintf(w, "copies %s\n", strings.Join(append(redundancyLines(&s.Redundancy), survivalLines(s)...), "\n       "))
	}
	printBuckets(w, s.Buckets)
	fmt.Fprintln(w)
	printDrives(w, s.Drives, false)
}

// redundancyLines returns a line on how much data lacks copies and, if known, a line on the worst next failure.
func redundancyLines(r *api.Redundancy) []string {
	if r.State == api.RedundancyCounting || r.State == "" { // "": an older server
		return []string{"the copies of all data are being counted"}
	}
	line := r.State + ": "
	if r.State == api.RedundancyLost && r.Outage {
		line = "unreadable: "
	}
	switch {
	case r.Stored.Segments == 0:
		line += "no segments yet; small data is on the drives with the metadata"
	case r.State == api.RedundancyFull:
		line += "all " + size(r.Stored.Bytes) + " have every copy they should have"
	case r.PendingPaths > 0 && !lacksCopies(r):
		line += pendingPaths(r.PendingPaths)
	default:
		var parts []string
		for _, p := range []struct {
			api.Amount
			what string
		}{
			{r.Lost, "cannot be read now"}, {r.Unverified, "are only on drives that do not count yet"}, {r.Critical, "are one more failure from being lost"},
			{r.Degraded, "have fewer copies than they should"}, {r.Writing, "are new and still being copied"},
		} {
			if p.Segments > 0 {
				parts = append(parts, size(p.Bytes)+" "+p.what)
			}
		}
		if text := strings.Join(parts, ", "); strings.HasPrefix(text, size(r.Stored.Bytes)+" ") {
			line += "all " + text
		} else {
			line += "of " + size(r.Stored.Bytes) + " " + text
		}
	}
	if r.Stale {
		line += " (may be out of date: recounting after a drive change, or a metadata record is unreadable)"
	}
	lines := []string{line}
	if len(r.Failures) > 0 {
		f := r.Failures[0]
		which := "drive %s, which alone has %s"
		if len(f.Drives) > 1 {
			which = "drives %s on one disk or in one domain, which alone have %s"
		}
		lines = append(lines, "worst next failure: "+fmt.Sprintf(which, strings.Join(f.Drives, " and "), size(f.Bytes)))
	}
	return lines
}

// scrubText formats the time and findings of the latest scrubs.
func scrubText(scrubs []api.Scrub) string {
	if len(scrubs) == 0 {
		return "not yet; 'strake job start scrub deep' reads and checks everything"
	}
	var parts []string
	for _, s := range scrubs {
		found := "no damage found"
		if s.Bad > 0 {
			found = fmt.Sprintf("%d parts were missing or damaged, %d of them are repaired", s.Bad, s.Repaired)
		}
		parts = append(parts, fmt.Sprintf("%s at %s: %s, %s", s.Kind, when(s.Ended), size(s.Bytes), found))
		for _, b := range s.Buckets {
			parts = append(parts, "  "+inert.Line(b.Text))
		}
	}
	return strings.Join(parts, "\n       ")
}
