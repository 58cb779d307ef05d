package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/client/transfer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// transferReport is the result of migrate or sync, and their JSON output.
type transferReport struct {
	DryRun    bool              `json:"dry_run,omitempty"`
	Files     int64             `json:"files"`
	Bytes     int64             `json:"bytes"`
	Dirs      int64             `json:"directories"`
	Links     int64             `json:"links"`
	Other     int64             `json:"other"`
	Attrs     int64             `json:"attributes"`
	Same      int64             `json:"unchanged"`
	SameBytes int64             `json:"unchanged_bytes"`
	Deleted   int64             `json:"deleted"`
	Excluded  int64             `json:"excluded"`
	Verified  int64             `json:"verified"`
	Failed    int64             `json:"failed"`
	Seconds   float64           `json:"seconds"`
	Failures  []transferFailure `json:"failures"`

	Differences []transferDifference `json:"differences"`
	Replaced    []string             `json:"replaced"`
	Backups     []string             `json:"backups,omitempty"`       // of those among Replaced that no trash keeps
	Newer       []string             `json:"skipped_newer,omitempty"` // with --update
	NotStored   []transferLoss       `json:"not_stored"`
	Erasable    *bool                `json:"source_can_be_erased,omitempty"` // only after a verification
	Verdict     string               `json:"verdict,omitempty"`              // likewise

	keepsEdits bool // transfer.Options.Backup
}

type transferFailure struct {
	Path  string `json:"path"`
	Error string `json:"error"`
}

type transferDifference struct {
	Path    string        `json:"path"`
	RawPath []byte        `json:"raw_path,omitempty"` // if Path is not valid UTF-8
	Kind    transfer.Kind `json:"kind"`
}

type transferLoss struct {
	What     string `json:"what"`
	Files    int64  `json:"files"`
	Example  string `json:"example"`
	Harmless bool   `json:"harmless"`
}

func reportOf(run *transfer.Run, dry bool, start time.Time) *transferReport {
	c, edits := &run.Counts, run.Edits()
	rep := &transferReport{
		DryRun: dry, Files: c.Files.Load(), Bytes: c.Bytes.Load(), Dirs: c.Dirs.Load(), Links: c.Links.Load(), Other: c.Other.Load(),
		Attrs: c.Attrs.Load(), Same: c.Same.Load(), SameBytes: c.SameBytes.Load(), Deleted: c.Deleted.Load(), Excluded: c.Excluded.Load(),
		Verified: c.Verified.Load(), Failed: c.Failed.Load(), Seconds: time.Since(start).Seconds(),
		Failures: []transferFailure{}, Differences: []transferDifference{}, NotStored: []transferLoss{},
		Replaced: append([]string{}, edits.Replaced...), Backups: edits.Backups, Newer: edits.Skipped,
	}
	for _, f := range run.Failures() {
		rep.Failures = append(rep.Failures, transferFailure{f.Path, f.Err.Error()})
	}
	for _, d := range run.Differences() {
		rep.Differences = append(rep.Differences, transferDifference{d.Path, api.RawIfNotUTF8(d.Path), d.Kind})
	}
	for _, l := range run.Losses() {
		rep.NotStored = append(rep.NotStored, transferLoss(l))
	}
	return rep
}

func (r *transferReport) paths(kind transfer.Kind) (list []string) {
	for _, d := range r.Differences {
		if d.Kind == kind {
			list = append(list, d.Path)
		}
	}
	return list
}

// lacks lists the parts of the source that the copy lacks even without failures: excluded names, and attributes
// that the destination cannot store.
func (r *transferReport) lacks() (list []string) {
	if r.Excluded > 0 {
		list = append(list, number(r.Excluded, "excluded name"))
	}
	for _, l := range r.NotStored {
		if !l.Harmless {
			list = append(list, l.What)
		}
	}
	return list
}

// judge decides after a verification whether the source can be erased. inUse are directories in the source that
// the server needs.
func (r *transferReport) judge(inUse []string) {
	r.Erasable = new(false)
	switch lacks, extra := r.lacks(), len(r.paths(transfer.Extra)); {
	case r.Failed > 0:
		r.Verdict = "Do not erase the source: the copy is not the same. --json lists every difference."
	case r.Verified == 0 && r.Excluded == 0 && len(inUse) == 0:
		r.Verdict = "The source is empty, so nothing was compared. Is it mounted?"
	case len(inUse) > 0:
		r.Verdict = "Do not erase the source as a whole: that would destroy the copy, which is stored or mounted in " +
			strings.Join(inUse, " and ") + ". The rest has been copied"
		if len(lacks) > 0 {
			r.Verdict += ", except for: " + strings.Join(lacks, ", ")
		}
		r.Verdict += "."
	case len(lacks) > 0:
		r.Verdict = "The copy is right, but erase the source only if you can do without: " + strings.Join(lacks, ", ") + "."
	case extra > 0: // an extra name may be a stale file from an unrecorded earlier copy
		r.Verdict = "The copy has all that the source has, and " + number(int64(extra), "name") +
			" more. Erase the source only when you have checked that these belong there."
	default:
		r.Erasable, r.Verdict = new(true), "The copy is the same as the source: the source can be erased."
	}
}

// finish prints the report, and returns the command's error.
func (r *transferReport) finish(g *globals) error {
	if err := g.out.value(r, func(w io.Writer) {
		r.printNotes(os.Stderr)
		if r.print(w); r.Erasable != nil {
			inert.Fprintf(w, "%s\n", r.Verdict)
		}
	}); err != nil || r.Failed == 0 {
		return err
	}
	if r.Erasable != nil {
		return fsapi.Errorf(fsapi.Other, "the copy failed verification, so keep the source: fix the errors above and run it again")
	}
	return fsapi.Errorf(fsapi.Other, "%d of the files were not copied completely: fix the errors above and run it again", r.Failed)
}

func (r *transferReport) print(w io.Writer) {
	did := "copied"
	if r.DryRun {
		did = "would copy"
	}
	fmt.Fprintf(w, "%s %d files, %s; %d directories, %d links, %d others; attributes of %d; %d unchanged (%s); deleted %d",
		did, r.Files, size(r.Bytes), r.Dirs, r.Links, r.Other, r.Attrs, r.Same, size(r.SameBytes), r.Deleted)
	if r.Verified > 0 {
		fmt.Fprintf(w, "; verified %d", r.Verified)
	}
	fmt.Fprintf(w, "; %d failed, in %.1f s\n", r.Failed, r.Seconds)
}

func (r *transferReport) printNotes(w io.Writer) {
	for _, l := range r.NotStored {
		inert.Fprintf(w, "note: the destination cannot store %s (%s, such as %s)\n", l.What, number(l.Files, "file"), l.Example)
	}
	listPaths(w, "only in the destination, and left alone", r.paths(transfer.Extra))
	if r.DryRun {
		listPaths(w, "created or changed in the destination, and would be replaced", r.Replaced)
	} else {
		listPaths(w, "created or changed in the destination, and replaced", r.Replaced)
		listPaths(w, "kept as", r.Backups)
		if len(r.Backups) < len(r.Replaced) && r.keepsEdits {
			fmt.Fprintln(w, "note: strake trash list shows the replaced files")
		}
	}
	listPaths(w, "newer in the destination, and left alone", r.Newer)
	for _, f := range r.Failures {
		inert.Fprintf(w, "strake: %s: %s\n", f.Path, f.Error)
	}
	if n := len(r.paths(transfer.Leftover)); n > 0 {
		if r.Erasable == nil { // else they are among the failures
			listPaths(w, "no longer in the source", r.paths(transfer.Leftover))
		}
		fmt.Fprintf(w, "warning: the source no longer has %s that earlier runs brought. A program may misread such a file, as a database its old log: "+
			"run this again with --delete to move them to the trash\n", number(int64(n), "name"))
	}
}

// listPaths prints the first paths, each after a label.
func listPaths(w io.Writer, label string, paths []string) {
	const limit = 100
	for _, p := range paths[:min(len(paths), limit)] {
		inert.Fprintf(w, "%s: %s\n", label, p)
	}
	if len(paths) > limit {
		fmt.Fprintf(w, "%s: %d more, which --json lists\n", label, len(paths)-limit)
	}
}

// withProgress calls do while it shows the progress, rate and remaining time on a terminal. counts returns the
// files done, the bytes transferred, and the bytes skipped as unchanged.
func withProgress(g *globals, o transfer.Options, do func(context.Context) error, counts func() (files, bytes, passed int64)) error {
	bar := newProgress(g)
	if !bar.live || o.OnChange != nil {
		return do(g.ctx)
	}
	ctx, cancel := context.WithCancel(g.ctx)
	var wg sync.WaitGroup
	var total atomic.Int64
	var counted atomic.Bool
	wg.Go(func() {
		for _, s := range o.Sources {
			if _, local := s.Tree.(*transfer.Local); local {
				countBytes(ctx, &o, s, "", &total)
			}
		}
		counted.Store(ctx.Err() == nil)
	})
	wg.Go(func() {
		start := time.Now()
		for clock.Sleep(ctx, clock.Real, 200*time.Millisecond) == nil {
			files, bytes, passed := counts()
			rate, left := float64(bytes)/time.Since(start).Seconds(), total.Load()-bytes-passed
			line := fmt.Sprintf("%d files %s/s", files, size(int64(rate)))
			if counted.Load() && rate > 0 && left > 0 {
				line += " " + time.Duration(float64(left)/rate*float64(time.Second)).Round(time.Second).String() + " left"
			}
			bar.show(line, bytes+passed, total.Load(), size)
		}
	})
	err := do(g.ctx)
	cancel()
	wg.Wait()
	bar.clear()
	return err
}

// countBytes adds up the sizes of the files below a directory of a source. What cannot be read is reported by the copy.
func countBytes(ctx context.Context, o *transfer.Options, s transfer.Source, dir string, total *atomic.Int64) {
	for e, err := range s.Tree.List(ctx, dir) {
		if err != nil || ctx.Err() != nil {
			return
		}
		switch isDir := e.Type == fsapi.TypeDirectory; {
		case o.Exclude.Match(path.Join(s.Into, e.Path), isDir):
		case isDir:
			countBytes(ctx, o, s, e.Path, total)
		default:
			total.Add(e.Size)
		}
	}
}
