package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

type pendingCmd struct {
	inGroup
	Limit int `help:"Entries to list; 0: all." default:"100"`
}

func (c *pendingCmd) Run(g *globals) error {
	l := api.PendingList{Pending: []api.Pending{}}
	var err error
	l.More, err = pages(c.Limit, func(limit int) (int, bool, error) {
		req := api.PendingReq{Limit: limit}
		if n := len(l.Pending); n > 0 {
			req.After = l.Pending[n-1].Segment
		}
		page, err := client.Invoke(g.ctx, g.client(), apiv1.PendingCopies, req)
		l.GroupErrors = cmp.Or(l.GroupErrors, page.GroupErrors)
		l.Backlog, l.Redundancy, l.Pending = page.Backlog, page.Redundancy, append(l.Pending, page.Pending...)
		for _, d := range page.Drives {
			if !slices.ContainsFunc(l.Drives, func(o api.DriveTrouble) bool { return o.Name == d.Name }) {
				l.Drives = append(l.Drives, d)
			}
		}
		return len(l.Pending), page.More, err
	})
	if err != nil {
		return err
	}
	noteMissingGroups(l.GroupErrors)
	return g.out.value(l, func(w io.Writer) { printPending(w, l) })
}

// noteMissingGroups prints the GroupErrors of an answer, if it has any.
func noteMissingGroups(why string) {
	if why != "" {
		fmt.Fprintln(os.Stderr, "strake: not included:", printable(why))
	}
}

// pageSize is the maximum number of entries per list request.
const pageSize = 1000

// pages fetches a list until it has want entries, or all if want is 0, and reports whether more remain. next
// fetches up to limit further entries, and returns the total so far and whether more follow.
func pages(want int, next func(limit int) (have int, more bool, err error)) (bool, error) {
	if want < 0 {
		return false, fmt.Errorf("--limit=%d: want a number of entries, or 0 for all", want)
	}
	for have := 0; ; {
		limit := pageSize
		if want > 0 {
			limit = min(limit, want-have)
		}
		now, more, err := next(limit)
		if err != nil || !more || now == have || want > 0 && now >= want {
			return more, err
		}
		have = now
	}
}

func printPending(w io.Writer, l api.PendingList) {
	for _, line := range redundancyLines(&l.Redundancy) {
		fmt.Fprintln(w, line)
	}
	rebuilding := slices.ContainsFunc(l.Pending, func(p api.Pending) bool { return p.Job != 0 })
	if rebuilding {
		fmt.Fprintln(w, "drives are unreachable: Strake is rebuilding their data ('strake job list' shows the progress)")
	}
	if l.Backlog.Segments+l.Backlog.Paths > 0 || !rebuilding {
		fmt.Fprintln(w, backlogLine(l.Backlog))
	}
	var t [][]any
	for _, p := range l.Pending {
		what := strings.Join(p.Missing, ", ")
		if len(p.Surplus) > 0 {
			what = strings.TrimPrefix(what+"; to go: "+strings.Join(p.Surplus, ", "), "; ")
		}
		t = append(t, []any{p.Segment, size(p.Size), what, when(p.Since), p.Attempts, when(p.NextAttempt), p.BlockedBy, p.Error})
	}
	if len(t) > 0 {
		rows(w, []any{"SEGMENT", "SIZE", "OWED", "SINCE", "FAILED", "NEXT", "WAITS FOR", "LAST ERROR"}, t)
	}
	for _, d := range l.Drives {
		fmt.Fprintln(w, troubleLine(d))
	}
	if l.More {
		fmt.Fprintln(w, "there are more: --limit shows them")
	}
}

// troubleLine explains why a drive accepts no copies.
func troubleLine(d api.DriveTrouble) string {
	line := fmt.Sprintf("drive %s (%s) takes none: it is %s", d.Name, d.Tier, d.State)
	if d.Since != nil {
		line += " since " + when(*d.Since)
	}
	if d.Error != "" {
		line += ": " + strings.TrimPrefix(d.Error, "drive "+d.Name+": ")
	}
	if d.NextProbe != nil {
		line += "; it is tried at " + when(*d.NextProbe)
	}
	return line
}

// backlogLine summarizes the pending copies in one line.
func backlogLine(b api.Backlog) string {
	var parts []string
	if b.Segments > 0 {
		parts = append(parts, pendingSegments(b))
	}
	if b.Paths > 0 {
		parts = append(parts, pendingPaths(b.Paths))
	}
	if b.PathError != "" {
		parts = append(parts, b.PathError)
	}
	if b.BehindBytes > 0 {
		parts = append(parts, behindLine(b))
	}
	return cmp.Or(strings.Join(parts, "; "), nothingPending)
}

const nothingPending = "nothing is pending"

// behindLine describes the evictable copies that cannot be written now.
func behindLine(b api.Backlog) string {
	return fmt.Sprintf("tier warm lacks %s: %s", size(b.BehindBytes), b.BehindReason)
}

// pendingPaths describes n files and directories whose storage policy has changed.
func pendingPaths(n int64) string {
	return "the copies of " + number(n, "path") + " are being matched to the policy"
}

func pendingSegments(b api.Backlog) string {
	line := fmt.Sprintf("%d segments of %s have copies pending", b.Segments, size(b.Bytes))
	if b.Oldest != nil {
		line += ", the oldest since " + when(*b.Oldest)
	}
	if b.Failing > 0 {
		line += fmt.Sprintf("; the last attempt failed for %d", b.Failing)
	}
	return line
}
