package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/inert"
)

type infoCmd struct{ target }

func (c *infoCmd) Run(g *globals) error {
	return report(g, apiv1.PathInfo, c.req(), func(w io.Writer, i api.Info) {
		inert.Fprintf(w, "path    %s\nvolume  %s\ninode   %d\ntype    %s\nsize    %s (%s used)\n", i.Path, i.Volume, i.Ino, i.Type, size(i.Size), size(i.Used))
		if i.Type == "directory" {
			fmt.Fprintf(w, "holds   %s, %s\n", number(i.Files, "file"), number(i.Dirs, "directory"))
		} else {
			fmt.Fprintf(w, "chunks  %d\n", i.Chunks)
		}
		fmt.Fprintf(w, "policy  %s\n", i.Policy)
	})
}

type explainCmd struct {
	target
	Chunks bool `help:"List each chunk separately instead of merging adjacent ones."`
}

func (c *explainCmd) Run(g *globals) error {
	return report(g, apiv1.Explain, c.req(), func(w io.Writer, x api.Explain) { printExplain(w, x, c.Chunks) })
}

func printExplain(w io.Writer, x api.Explain, chunks bool) {
	inert.Fprintf(w, "%s: inode %d, %s, %s used, %s not stored yet\npolicy %s\n", x.Path, x.Ino, size(x.Size), size(x.Used), size(x.Dirty), x.Policy)
	if x.PolicyPending {
		fmt.Fprintln(w, "its copies are being matched to this policy: some may be missing below")
	}
	fmt.Fprintln(w)
	if chunks {
		printChunks(w, x.Extents)
	} else {
		printRuns(w, x.Extents)
	}
	if len(x.Segments) == 0 {
		return
	}
	fmt.Fprintln(w)
	var t [][]any
	for _, s := range x.Segments {
		var copies []string
		for _, c := range s.Copies {
			copies = append(copies, copyText(c))
		}
		toCome := missingCopiesText(s.Pending)
		if x.PolicyPending && s.Pending == nil {
			toCome = "not known yet"
		}
		t = append(t, []any{s.ID, size(s.Size), size(s.LiveBytes), strings.Join(copies, "; "), survivesText(s.ToleratedFailures), toCome})
	}
	rows(w, []any{"SEGMENT", "SIZE", "LIVE", "COPIES", "SURVIVES LOSS OF", "STILL TO COME"}, t)
}

func printChunks(w io.Writer, extents []api.ExplainExtent) {
	var t [][]any
	for _, e := range extents {
		t = append(t, []any{e.Off, e.Len, e.Kind, short(e.Chunk), fmt.Sprintf("%d+%d", e.ChunkOff, e.ChunkLen), extentLocation(e)})
	}
	rows(w, []any{"OFFSET", "LENGTH", "KIND", "CHUNK", "IN CHUNK", "LOCATION"}, t)
}

// printRuns prints one row for each run of extents that are adjacent both in the file and in storage.
func printRuns(w io.Writer, extents []api.ExplainExtent) {
	var t [][]any
	for len(extents) > 0 {
		n := 1
		for n < len(extents) && adjacent(extents[n-1], extents[n]) {
			n++
		}
		first, last := extents[0], extents[n-1]
		run := first
		run.StoredLen = last.SegOff + last.StoredLen - first.SegOff
		chunks := ""
		if first.Chunk != "" {
			chunks = fmt.Sprint(n)
		}
		t = append(t, []any{first.Off, last.Off + last.Len - first.Off, first.Kind, chunks, extentLocation(run)})
		extents = extents[n:]
	}
	rows(w, []any{"OFFSET", "LENGTH", "KIND", "CHUNKS", "LOCATION"}, t)
}

// adjacent reports whether b continues a, both in the file and in storage.
func adjacent(a, b api.ExplainExtent) bool {
	return a.Off+a.Len == b.Off && a.Kind == b.Kind && a.Journal == b.Journal && a.Segment == b.Segment && (a.Chunk == "") == (b.Chunk == "") &&
		(a.Journal || a.Segment == "" || a.SegOff+a.StoredLen == b.SegOff)
}

// copyText formats a copy's tier, its erasure-coding layout if it has one, and its drives.
func copyText(c api.ExplainCopy) string {
	drives := make([]string, len(c.Drives))
	for i, d := range c.Drives {
		if drives[i] = d; d == "" {
			drives[i] = "(missing)"
		}
	}
	tier := c.Tier
	if strings.Contains(c.Layout, "+") {
		tier += " " + c.Layout
	}
	return tier + ": " + strings.Join(drives, ", ")
}

func survivesText(n int) string {
	if n < 0 {
		return "cannot be read now"
	}
	return number(int64(n), "drive")
}

// missingCopiesText formats the copies that a segment still lacks, with the last error.
func missingCopiesText(p *api.Pending) string {
	if p == nil {
		return ""
	}
	text := strings.Join(p.Missing, ", ")
	if p.Error != "" {
		text += fmt.Sprintf(" (%d attempts failed: %s)", p.Attempts, p.Error)
	}
	return text
}

func extentLocation(e api.ExplainExtent) string {
	switch {
	case e.Journal:
		return "journal"
	case e.Segment == "":
		return "metadata"
	}
	return fmt.Sprintf("%s+%d (%d bytes)", e.Segment, e.SegOff, e.StoredLen)
}

func short(id string) string {
	if len(id) > 16 {
		return id[:16]
	}
	return id
}
