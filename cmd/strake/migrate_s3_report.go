package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client/s3migrate"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/inert"
)

// bucketReport is the JSON output of an S3 migration. findingSpool adds the field "findings".
type bucketReport struct {
	DryRun    bool    `json:"dry_run,omitempty"`
	Buckets   int64   `json:"buckets"`
	Versions  int64   `json:"versions"`
	Markers   int64   `json:"delete_markers"`
	Bytes     int64   `json:"bytes"`
	Unchanged int64   `json:"unchanged"`
	Updated   int64   `json:"updated"`
	Deleted   int64   `json:"deleted"`
	Verified  int64   `json:"verified"`
	Failed    int64   `json:"failed"`
	Seconds   float64 `json:"seconds"`

	Erasable *bool `json:"source_can_be_erased,omitempty"` // nil: without --verify
	verdict  string
}

func (r *bucketReport) count(run *s3migrate.Run, took time.Duration) {
	r.Buckets, r.Versions, r.Markers, r.Bytes = run.Buckets.Load(), run.Versions.Load(), run.Markers.Load(), run.Bytes.Load()
	r.Unchanged, r.Updated, r.Deleted = run.Unchanged.Load(), run.Updated.Load(), run.Deleted.Load()
	r.Verified, r.Failed, r.Seconds = run.Verified.Load(), run.Failed.Load(), took.Seconds()
}

func (r *bucketReport) print(w io.Writer) {
	did := "copied"
	if r.DryRun {
		did = "would copy"
	}
	fmt.Fprintf(w, "%s: %s %s, %s, and %s; %d unchanged; updated %d; deleted %d",
		number(r.Buckets, "bucket"), did, number(r.Versions, "version"), size(r.Bytes), number(r.Markers, "delete marker"), r.Unchanged, r.Updated, r.Deleted)
	if r.Verified > 0 {
		fmt.Fprintf(w, "; verified %d", r.Verified)
	}
	fmt.Fprintf(w, "; %d failed, in %.1f s\n", r.Failed, r.Seconds)
	if r.Erasable != nil {
		fmt.Fprintln(w, r.verdict)
	}
}

// judge decides after --verify whether the source can be erased. all is set if the run covered all buckets, and
// users if it had --iam.
func (r *bucketReport) judge(failures int64, all, users bool) {
	r.Erasable = new(failures == 0 && !r.DryRun && r.Buckets > 0)
	switch {
	case r.DryRun:
		r.verdict = "Do not erase the source: a dry run verifies nothing."
	case failures > 0:
		r.verdict = fmt.Sprintf("Do not erase the source: see the %s above.", number(failures, "error"))
	case r.Buckets == 0:
		r.verdict = "Do not erase the source: it shows no bucket to this access key, so nothing was verified."
	case all:
		r.verdict = fmt.Sprintf("Strake has all that the source lists for this access key, in %s: the source can be erased.", number(r.Buckets, "bucket"))
	default:
		r.verdict = fmt.Sprintf("Strake has all that the source lists in the %s that you named: that part of the source can be erased.",
			number(r.Buckets, "bucket"))
	}
	if *r.Erasable && all && !users {
		r.verdict += " Its users were not compared."
	}
}

// findingSpool keeps findings in a temporary file: there may be one for each of millions of keys.
type findingSpool struct {
	file *os.File
	w    *bufio.Writer
	err  error // the first
}

func (s *findingSpool) add(f s3migrate.Finding) {
	if s.err != nil {
		return
	}
	separator := ","
	if s.file == nil {
		if s.file, s.err = os.CreateTemp("", "strake-findings-"); s.err != nil {
			return
		}
		_ = os.Remove(s.file.Name()) // the open file stays, and a killed run leaves none
		s.w, separator = bufio.NewWriter(s.file), ""
	}
	var text []byte
	if text, s.err = json.MarshalIndent(f, "    ", "  "); s.err == nil {
		_, s.err = fmt.Fprintf(s.w, "%s\n    %s", separator, text)
	}
}

// writeReport writes a report as JSON, with all findings.
func (s *findingSpool) writeReport(w io.Writer, r *bucketReport) error {
	findings := io.Reader(strings.NewReader(""))
	if s.err == nil && s.file != nil {
		findings = io.MultiReader(io.NewSectionReader(s.file, 0, math.MaxInt64), strings.NewReader("\n  "))
		s.err = s.w.Flush()
	}
	if s.err != nil {
		return fmt.Errorf("keep the findings in a temporary file: %w: set TMPDIR to a directory with free space, and run again", s.err)
	}
	head, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		open := strings.TrimSuffix(string(head), "\n}") + ",\n  \"findings\": ["
		_, err = io.Copy(w, io.MultiReader(strings.NewReader(open), findings, strings.NewReader("]\n}\n")))
	}
	return err
}

func (s *findingSpool) close() {
	if s.file != nil {
		_ = s.file.Close() // its content is no longer needed
	}
}

// bucketScreen prints findings between the lines of progress. Safe for concurrent use.
type bucketScreen struct {
	mu    sync.Mutex
	bar   *progress
	start time.Time
}

func (s *bucketScreen) line(w io.Writer, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bar.clear()
	inert.Fprintf(w, "%s\n", text)
}

func (s *bucketScreen) ask(g *globals, question string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bar.clear()
	return askYesNo(g, question)
}

func (s *bucketScreen) finding(f s3migrate.Finding) {
	text := "note: "
	if f.Failed {
		text = "error: "
	}
	if f.Key != "" {
		text += f.Bucket + "/" + f.Key + ": "
	} else if f.Bucket != "" {
		text += f.Bucket + ": "
	}
	s.line(os.Stderr, text+f.Text)
}

// follow shows progress until stop is called: on a terminal all the time, in a log once a minute.
func (s *bucketScreen) follow(ctx context.Context, run *s3migrate.Run) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	every := time.Minute
	if s.bar.live {
		every = 200 * time.Millisecond
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for clock.Sleep(ctx, clock.Real, every) == nil {
			bytes := run.Bytes.Load()
			text := fmt.Sprintf("%d of %d buckets done, %d versions copied, %d unchanged, %s/s,",
				run.Buckets.Load(), run.Total(), run.Versions.Load(), run.Unchanged.Load(), size(int64(float64(bytes)/time.Since(s.start).Seconds())))
			if !s.bar.live {
				s.line(os.Stderr, text+" "+size(bytes))
			}
			s.mu.Lock()
			s.bar.show(text, bytes, 0, size)
			s.mu.Unlock()
		}
	})
	return func() {
		cancel()
		wg.Wait()
		s.bar.clear()
	}
}
