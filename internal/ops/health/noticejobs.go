package health

import (
	"context"
	"fmt"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/ops/admin"
)

// jobWatch announces the start and end of jobs that operators wait for. A failed job is reported as a
// problem instead.
type jobWatch struct {
	began bool
	seen  map[uint64]job.State
}

// jobTexts are the notice texts for the start and the end of a kind of job.
type jobTexts struct{ began, done string }

// announcedJobs are the kinds of jobs that are announced. %s is the drive.
var announcedJobs = map[string]jobTexts{
	upkeep.JobRepair:   {"Strake is rebuilding the data of drive %s.", "Drive %s has been rebuilt"},
	upkeep.JobReplace:  {"Strake is moving the data of drive %s to its replacement.", "The replacement of drive %s has all of its data"},
	upkeep.JobEvacuate: {"Strake is moving the data of drive %s to other drives.", "Drive %s has been evacuated"},
}

// poll announces the jobs whose state has changed since the last poll. The first poll only records the states,
// because the previous server has already announced them.
func (j *jobWatch) poll(ctx context.Context, w *watcher) {
	list, err := w.o.Upkeep.Runner.Jobs(ctx)
	if err != nil {
		return // it is reported as a problem
	}
	seen := map[uint64]job.State{}
	for i := len(list) - 1; i >= 0; i-- { // the oldest first
		x := &list[i]
		seen[x.ID] = x.State
		was, known := j.seen[x.ID]
		switch {
		case !j.began || known && was == x.State:
		case x.Kind == upkeep.JobScrub && x.State == job.Done:
			w.scrubbed(ctx, x)
		case announcedJobs[x.Kind].done == "" || len(x.Args) == 0:
		default:
			w.announceJob(x, known && was != job.Queued)
		}
	}
	j.seen, j.began = seen, true
}

// announceJob announces a job about a drive. begun means that its start was announced already.
func (w *watcher) announceJob(x *job.Job, begun bool) {
	texts := announcedJobs[x.Kind]
	name := w.driveOf(x)
	if !begun && x.State != job.Queued {
		w.log.add(problem.Fact{
			Kind: x.Kind + "_started", Level: problem.Info, Subject: name, Text: fmt.Sprintf(texts.began, name),
			Todo: fmt.Sprintf("'strake job show %d' shows how far it is.", admin.ClusterJobID(w.o.Node.Config.Group, x.ID)),
		}, nil)
	}
	if x.State == job.Done {
		w.log.add(problem.Fact{
			Kind: x.Kind + "_ended", Level: problem.Info, Subject: name, Text: fmt.Sprintf(texts.done, name) + copiedText(x.Progress.DoneBytes),
		}, nil)
	}
}

// driveOf names the drive that a job is about. One that was replaced is gone when all is copied,
// and the drive that took its place has its name.
func (w *watcher) driveOf(x *job.Job) string {
	for _, arg := range x.Args {
		if id, err := fsapi.ParseDriveID(arg); err == nil && w.o.Drives.Recorded(id) {
			return w.o.Drives.Label(id)
		}
	}
	return "(removed)"
}

func copiedText(bytes int64) string {
	if bytes == 0 {
		return "."
	}
	return fmt.Sprintf(": %s were copied.", units.FormatSize(bytes))
}

// scrubbed announces the result of a scrub.
func (w *watcher) scrubbed(ctx context.Context, x *job.Job) {
	kind := x.Args[0]
	name := strings.TrimPrefix(w.o.Jobs.Name(*x), upkeep.JobScrub+" "+kind+" ")
	f := problem.Fact{
		Kind: "scrub_ended", Level: problem.Info, Subject: kind, Text: fmt.Sprintf("A %s scrub of drive %s has ended.", kind, name),
		Todo: "'strake status' says whether something is damaged.",
	}
	if len(x.Args) == 1 || x.Args[1] == upkeep.ScrubAuto { // of all drives
		if all, err := w.o.Upkeep.LastScrubs(ctx); err == nil {
			for _, s := range all {
				if s.Kind == kind {
					f = scrubFact(&s)
				}
			}
		}
	}
	w.log.add(f, nil)
}

func scrubFact(s *upkeep.ScrubResult) problem.Fact {
	f := problem.Fact{Kind: "scrub_ended", Level: problem.Info, Subject: s.Kind}
	f.Text = fmt.Sprintf("A %s scrub has checked %s on all drives: everything is right.", s.Kind, units.FormatSize(s.Bytes))
	if s.Bad > 0 {
		f.Level = problem.Warning
		f.Text = fmt.Sprintf("A %s scrub has checked %s on all drives: %d replicas or shards were missing or damaged, and %d of them are repaired.",
			s.Kind, units.FormatSize(s.Bytes), s.Bad, s.Repaired)
		f.Todo = "A drive that damages data should be replaced: 'strake drive list' shows errors."
	}
	for _, b := range scrubbedBuckets(s) {
		f.Text += " Of " + b.Text + "."
	}
	return f
}
