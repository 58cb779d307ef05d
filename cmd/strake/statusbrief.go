package main

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/price"
)

const (
	briefWidth = 80
	// spaceTimeout is how long the short status waits for the free space, which a hung drive may delay.
	spaceTimeout = 3 * time.Second
	// unlimitedBytes is the threshold that distinguishes a bucket without a quota, which reports 1 PiB, from a drive
	// of limited size.
	unlimitedBytes = 1 << 49
)

// unbreakable matches a word, or a quoted command, which must stay on one line to be pasted.
var unbreakable = regexp.MustCompile(`\(?(?:'strake\s.*?'|"strake\s.*?")[.,;:)]*(?: |$)|\S+`)

// printField prints a label and a text, wrapped with a hanging indent. It prints nothing for an empty text.
func printField(w io.Writer, label, text string) {
	line := ""
	for _, word := range unbreakable.FindAllString(inert.Line(text), -1) {
		word = strings.TrimSuffix(word, " ")
		switch {
		case line == "":
			line = fmt.Sprintf("%-8s", label)
		case utf8.RuneCountInString(line+word) >= briefWidth:
			fmt.Fprintln(w, line)
			line = fmt.Sprintf("%8s", "")
		}
		line += " " + word
	}
	if line != "" {
		fmt.Fprintln(w, line)
	}
}

// printBrief prints the short status for a terminal. It lists every problem; the rest does not grow with the store.
func printBrief(g *globals, w io.Writer, prefix string, s *api.Status) {
	summary := s.Summarize()
	if len(prefix+summary) > briefWidth {
		prefix = strings.TrimSpace(prefix) + "\n"
	}
	fmt.Fprintln(w, prefix+summary)
	for _, p := range s.Problems {
		printField(w, "problem", strings.TrimSuffix(p, s.Advice[p]))
		printField(w, "", s.Advice[p])
	}
	if len(s.Problems) > 0 {
		fmt.Fprintln(w)
	}
	printScenarios(w, s)
	printField(w, "files", briefFiles(g, s))
	printField(w, "drives", briefDrives(s))
	printField(w, "nodes", briefNodes(s))
	if f := s.Following; f != nil {
		printField(w, "follows", f.URL+", read-only")
	}
	if len(s.Surplus) > 0 { // D25
		first := slices.MinFunc(s.Surplus, func(a, b api.Surplus) int { return a.Until.Compare(b.Until) })
		printField(w, "surplus", "copies that no policy asks for are removed after "+when(first.Until))
	}
	if s.Quarantine != nil {
		printField(w, "kept", quarantineSummary(s.Quarantine))
	}
	if prefix == "" { // a connected computer has already printed its own mount and address
		printField(w, "open", joinSome(" or ", s.Mount, strings.Join(s.URLs[:min(1, len(s.URLs))], "")))
	}
	label := "to do"
	for _, step := range nextSteps(s) {
		printField(w, label, step)
		label = ""
	}
	printField(w, "more", "'strake status --verbose'"+omitted(s))
}

// joinSome joins the parts that are not empty.
func joinSome(sep string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "" }), sep)
}

// printScenarios prints the outcome of each kind of failure. It merges consecutive failures that have the same
// long outcome.
func printScenarios(w io.Writer, s *api.Status) {
	if s.Survival == nil || !s.Survival.Known {
		return
	}
	list := s.Survival.Scenarios
	if list == nil { // an earlier release
		list = s.Survival.Verdicts
	}
	if slices.ContainsFunc(s.Drives, isUnreachable) || s.Nodes != nil && s.Nodes.Unreachable > 0 {
		fmt.Fprintln(w, "counting only the drives that can be reached now:")
	}
	for i := 0; i < len(list); i++ {
		condition, answer, gap := "  if "+list[i].If, list[i].Answer, " "
		if len(condition+": "+answer) > briefWidth {
			for gap = "\n    "; i+1 < len(list) && list[i+1].Answer == answer; i++ {
				condition += ", or " + list[i+1].If
			}
		}
		fmt.Fprintln(w, inert.Line(condition)+":"+gap+inert.Line(answer))
	}
}

func isUnreachable(d api.Drive) bool {
	return d.State == "offline" || d.State == "suspect" || d.State == "online" && d.Error != ""
}

// briefFiles formats the used and free space as df reports them (D30), and the cost of the buckets.
func briefFiles(g *globals, s *api.Status) string {
	volumes := s.Volumes
	if s.Health != api.HealthLost {
		ctx, cancel := context.WithTimeout(g.ctx, spaceTimeout)
		defer cancel()
		if l, err := client.Invoke(ctx, g.client(), apiv1.ListVolumes, api.VolumesReq{Free: true}); err == nil {
			volumes = l.Volumes
		}
	}
	var used, count int64
	var free []int64
	atLeast := ""
	for i := range volumes {
		switch v := &volumes[i]; {
		case v.Deleting:
			continue
		case v.Space != nil:
			used, free = used+v.Space.Used, append(free, v.Space.Free)
		case v.Error != "":
			atLeast = "at least "
		default:
			used += v.Bytes
		}
		count++
	}
	if count == 0 {
		return ""
	}
	text := atLeast + size(used) + " used"
	if count > 1 {
		text += " in " + number(count, "volume")
	}
	switch slices.Sort(free); {
	case len(free) == 0:
	case free[0] >= unlimitedBytes && len(s.Buckets) > 0:
		text += ", no limit"
	case size(free[0]) == size(free[len(free)-1]):
		text += ", " + size(free[0]) + " free"
	default:
		text += ", " + size(free[0]) + " free in the fullest"
	}
	return text + briefCost(s.Buckets)
}

// briefCost formats the month's total cost. It returns "" unless all buckets have prices in the same currency.
func briefCost(list []api.BucketUse) string {
	var total float64
	for i := range list {
		c := list[i].Cost
		if c == nil || c.Currency != list[0].Cost.Currency {
			return ""
		}
		total += c.Total
	}
	if total == 0 {
		return ""
	}
	return "; about " + price.Format(total, list[0].Cost.Currency) + " this month"
}

// briefDrives lists the drives by state, or counts them if there are many, and adds the pending copies.
func briefDrives(s *api.Status) string {
	const maxNames = 24 // columns
	names, states := map[string][]string{}, []string{"unreachable", "online"}
	for _, d := range s.Drives {
		if isUnreachable(d) {
			d.State = states[0]
		} else if d.State == "draining" && d.Segments == 0 && s.StorageNode == nil && s.Redundancy.State == api.RedundancyFull {
			d.State = "not used for files" // set-up leaves the system disk in this state permanently
		}
		if names[d.State] = append(names[d.State], d.Name); !slices.Contains(states, d.State) {
			states = append(states, d.State)
		}
	}
	var parts []string
	for _, state := range states {
		which := strings.Join(names[state], ", ")
		if len(which) > maxNames && state != states[0] {
			which = fmt.Sprint(len(names[state]))
		}
		if which != "" {
			parts = append(parts, which+" "+state)
		}
	}
	if s.StorageNode != nil && len(parts) > 0 {
		parts[0] = "on this node, " + parts[0]
	}
	switch r := &s.Redundancy; { // missing copies are among the problems
	case r.Writing.Segments > 0:
		parts = append(parts, size(r.Writing.Bytes)+" are still to be copied")
	case r.PendingPaths > 0:
		parts = append(parts, "copies are being adjusted")
	}
	return strings.Join(parts, "; ")
}

func briefNodes(s *api.Status) string {
	n := s.Nodes
	if n == nil {
		return ""
	}
	text := fmt.Sprintf("%d of %d online", n.Total-n.Unreachable, n.Total)
	if len(n.Cordoned) > 0 {
		text += fmt.Sprintf(", %d cordoned or drained", len(n.Cordoned))
	}
	if l := s.StorageNode; l != nil && l.Leader != "" {
		text += "; the leader is " + l.Leader
	}
	return text
}

// nextSteps names the protection that the store lacks, with the commands that add it.
func nextSteps(s *api.Status) (steps []string) {
	var lacks []string
	if v := s.Survival; v != nil && s.Health == api.HealthOK { // otherwise the problems come first
		switch i := slices.IndexFunc(v.Weaknesses, func(k api.Weakness) bool { return !k.Bucket }); {
		case i < 0, slices.Contains(v.Declined, api.RemindCopies) && slices.ContainsFunc(v.Weaknesses, api.Weakness.IsOneCopy):
		case len(s.Drives) == 1 && s.Nodes == nil:
			lacks = append(lacks, "a second copy")
		case v.Weaknesses[i].Failure == api.LossNode:
			steps = append(steps, "'strake cluster check' shows how to survive the loss of a node.")
		case v.Weaknesses[i].Kind == api.WeakOneCopy:
			steps = append(steps, "Keep a second copy. "+v.Weaknesses[i].Remedy)
		default:
			steps = append(steps, "'strake status --check' shows how to survive the loss of a disk.")
		}
	}
	for _, r := range s.Reminders {
		lacks = append(lacks, r.Kind)
	}
	if n := len(lacks) - 1; n >= 0 {
		steps = append(steps, "Add "+joinSome(" and ", strings.Join(lacks[:n], ", "), lacks[n])+" with 'strake setup'.")
	}
	switch {
	case s.Kit == nil || s.Kit.Reminder == "":
	case s.Kit.State == api.KitNone:
		steps = append(steps, "Save a recovery kit with 'strake kit'.")
	default:
		steps = append(steps, s.Kit.Reminder)
	}
	return steps
}

// omitted counts the risks and notes that only the long form prints.
func omitted(s *api.Status) string {
	var notes, parts []string
	for i := range s.Drives {
		if note := s.Drives[i].Note; note != "" && !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	if s.Survival != nil {
		notes = append(notes, survivalNotes(s.Survival)...)
	}
	if n := len(risks(s)); n > 0 {
		parts = append(parts, number(int64(n), "risk"))
	}
	if n := len(notes); n > 0 {
		parts = append(parts, number(int64(n), "note"))
	}
	if len(parts) == 0 {
		return " has the details"
	}
	return " has the details, with " + strings.Join(parts, " and ")
}
