package topscreen

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/jedib0t/go-pretty/v6/text"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/units"
)

// topOrders lists the sort keys, in the order in which the s key cycles through them.
var topOrders = []string{"calls", "bytes", "latency", "errors"}

// View renders an api.Activity as a summary followed by sorted and filtered tables.
type View struct {
	Order  string // "calls", "bytes", "latency" or "errors"
	Filter string // show only rows that contain this text, ignoring case
	only   int    // 1-based index of the only table to show; 0 shows all
}

// Line is one line of output.
type Line struct {
	Text   string
	strong bool // a heading, shown in reverse video
}

// topRow is a line of a table.
type topRow struct {
	api.Rate
	name string
	text string // preformatted line, for rows without a Rate
}

type topTable struct {
	name string
	rows []topRow
}

// topTables builds the tables in the order of the keys 1 to 6 that select them.
func topTables(a *api.Activity) []topTable {
	ops, clients, files := topTable{name: "OPERATION"}, topTable{name: "CLIENT"}, topTable{name: "FILE"}
	drives, buckets, jobs := topTable{name: "DRIVE"}, topTable{name: "BUCKET"}, topTable{name: "JOB"}
	for _, o := range a.Operations {
		ops.rows = append(ops.rows, topRow{Rate: o.Rate, name: o.Operation})
	}
	for _, c := range a.Clients {
		name := ClientText(c.Door, c.Address, c.Uid, "", c.Program)
		clients.rows = append(clients.rows, topRow{Rate: c.Rate, name: cmp.Or(name, "(the server itself)")})
	}
	if a.Unlisted.Calls > 0 {
		clients.rows = append(clients.rows, topRow{Rate: a.Unlisted, name: "(all others)"})
	}
	for _, f := range a.Files {
		name := inert.Name(f.Volume) + ":" + inert.Name(f.Path)
		if f.Path == "" {
			name = fmt.Sprintf("%s: inode %d, deleted", inert.Name(f.Volume), f.Ino)
		}
		files.rows = append(files.rows, topRow{Rate: f.Rate, name: name})
	}
	for _, d := range a.Drives {
		name := inert.Name(d.Drive) + " (" + d.Tier + ")"
		if d.State != "online" {
			name += " " + strings.ToUpper(d.State)
		}
		drives.rows = append(drives.rows, topRow{Rate: d.Rate, name: name})
	}
	for _, b := range a.Buckets {
		r := api.Rate{Calls: b.Puts + b.Gets + b.Heads + b.Lists + b.Deletes, Errors: b.Retries, Read: b.Read, Written: b.Sent}
		buckets.rows = append(buckets.rows, topRow{Rate: r, name: fmt.Sprintf("%s: %s put, %s get, %s head, %s list, %s delete",
			inert.Name(b.Drive), formatRate(b.Puts), formatRate(b.Gets), formatRate(b.Heads), formatRate(b.Lists), formatRate(b.Deletes))})
	}
	for i := range a.Jobs {
		jobs.rows = append(jobs.rows, topRow{text: topJob(&a.Jobs[i])})
	}
	return []topTable{ops, clients, files, drives, buckets, jobs}
}

func topJob(j *api.Job) string {
	part := ""
	switch {
	case j.TotalBytes > 0:
		part = fmt.Sprintf("%d%% of %s", min(100, j.DoneBytes*100/j.TotalBytes), units.Size(j.TotalBytes).Short())
	case j.Total > 0:
		part = fmt.Sprintf("%d of %d", j.Done, j.Total)
	}
	line := fmt.Sprintf("%6d  %-9s %9s/s  %-16s  %s %s",
		j.ID, j.State, units.Size(j.BytesPerSecond).Short(), part, j.Kind, inert.Name(strings.Join(j.Args, " ")))
	if j.Error != "" {
		line += "  " + inert.Name(j.Error)
	}
	return strings.TrimRight(line, " ")
}

// formatRate formats a count per second compactly, as in "0.5", "120" or "150k".
func formatRate(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 9.95:
		return fmt.Sprintf("%.1f", v)
	case v < 99999.5:
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.0fk", v/1000)
}

func (r *topRow) String() string {
	if r.text != "" {
		return r.text
	}
	latency, slow := "-", "-"
	if r.Latency > 0 {
		latency = Duration(r.Latency)
	}
	if r.P99 > 0 {
		slow = Duration(r.P99)
	}
	return fmt.Sprintf("%8s %7s %9s %9s %8s %8s  %s", formatRate(r.Calls), formatRate(r.Errors),
		units.Size(int64(r.Read)).Short(), units.Size(int64(r.Written)).Short(), latency, slow, r.name)
}

const topHeader = "%8s %7s %9s %9s %8s %8s  %s"

// compareRows sorts rows by v.Order and then by calls, both descending.
func (v *View) compareRows(a, b topRow) int {
	by := 0
	switch v.Order {
	case "bytes":
		by = cmp.Compare(b.Read+b.Written, a.Read+a.Written)
	case "latency":
		by = cmp.Compare(b.Latency, a.Latency)
	case "errors":
		by = cmp.Compare(b.Errors, a.Errors)
	}
	return cmp.Or(by, cmp.Compare(b.Calls, a.Calls))
}

// Lines renders a for a screen of the given width and height. Zero means unlimited.
func (v *View) Lines(a *api.Activity, width, height int) []Line {
	out := v.summary(a)
	if a.GroupErrors != "" {
		out = append(out, Line{Text: fmt.Sprintf("not included: %q", a.GroupErrors)})
	}
	all := topTables(a)
	var shown []topTable
	for i, t := range all {
		if v.only != 0 && v.only != i+1 {
			continue
		}
		t.rows = slices.DeleteFunc(t.rows, func(r topRow) bool {
			return v.Filter != "" && !strings.Contains(strings.ToLower(r.String()), strings.ToLower(v.Filter))
		})
		slices.SortStableFunc(t.rows, v.compareRows)
		if len(t.rows) > 0 || v.only != 0 {
			shown = append(shown, t)
		}
	}
	for i, n := range allotRows(shown, height-len(out)) {
		t := &shown[i]
		out = append(out, Line{}, Line{Text: topHead(t), strong: true})
		for _, r := range t.rows[:n] {
			out = append(out, Line{Text: r.String()})
		}
	}
	if width > 0 {
		for i := range out {
			out[i].Text = fit(out[i].Text, width)
		}
	}
	if height > 0 {
		out = out[:min(len(out), height)]
	}
	return out
}

func topHead(t *topTable) string {
	switch t.name {
	case "JOB":
		return fmt.Sprintf("%6s  %-9s %11s  %-16s  %s", "JOB", "STATE", "RATE", "DONE", "KIND")
	case "BUCKET":
		return fmt.Sprintf(topHeader, "REQUESTS", "RETRIES", "READ/S", "SENT/S", "", "", t.name)
	}
	return fmt.Sprintf(topHeader, "CALLS/S", "ERR/S", "READ/S", "WRITE/S", "MEAN", "P99", t.name)
}

// allotRows distributes the available lines round-robin, and returns how many rows each table may show. A table
// needs two extra lines for its heading. If lines is not positive, all rows are shown.
func allotRows(tables []topTable, lines int) []int {
	n := make([]int, len(tables))
	if lines <= 0 {
		for i := range tables {
			n[i] = len(tables[i].rows)
		}
		return n
	}
	for left, more := lines-2*len(tables), true; more; {
		more = false
		for i := range tables {
			if left > 0 && n[i] < len(tables[i].rows) {
				n[i]++
				left--
				more = true
			}
		}
	}
	return n
}

// summary returns the totals that appear above the tables.
func (v *View) summary(a *api.Activity) []Line {
	t := &a.Total
	hits := "no reads"
	if n := a.Cache.Hits + a.Cache.Misses; n > 0 {
		hits = fmt.Sprintf("%.0f%% of %s/s found", 100*a.Cache.Hits/n, formatRate(n))
	}
	var doors []string
	for _, d := range a.Doors {
		doors = append(doors, fmt.Sprintf("%s %s/s", inert.Name(d.Door), formatRate(d.Calls)))
	}
	return []Line{
		{Text: fmt.Sprintf("files  %s calls/s, %s errors/s, read %s/s, written %s/s, mean %s, 99%% within %s",
			formatRate(t.Calls), formatRate(t.Errors), units.Size(int64(t.Read)).Short(), units.Size(int64(t.Written)).Short(), Duration(t.Latency), Duration(t.P99))},
		{Text: "doors  " + cmp.Or(strings.Join(doors, ", "), "no requests")},
		{Text: fmt.Sprintf("cache  %s, %s; %s dirty, %s in the journal", units.Size(a.Cache.Bytes).Short(), hits,
			units.Size(a.Write.DirtyBytes).Short(), units.Size(a.Write.JournalBytes).Short())},
	}
}

// fit truncates s to width terminal columns.
func fit(s string, width int) string {
	columns := 0
	for i, r := range s {
		if columns += text.RuneWidth(r); columns > width {
			return s[:i]
		}
	}
	return s
}
