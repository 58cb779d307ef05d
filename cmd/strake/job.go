package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/problem"
)

type jobCmd struct {
	inGroup
	List   jobListCmd   `cmd:"" help:"List jobs, newest first."`
	Show   jobShowCmd   `cmd:"" help:"Show one job."`
	Kinds  jobKindsCmd  `cmd:"" help:"List the kinds of jobs and their arguments."`
	Start  jobStartCmd  `cmd:"" help:"Start a job."`
	Pause  jobPauseCmd  `cmd:"" help:"Pause a job until it is resumed."`
	Resume jobResumeCmd `cmd:"" help:"Resume a paused job."`
	Cancel jobCancelCmd `cmd:"" help:"Cancel a job."`
	Rate   jobRateCmd   `cmd:"" help:"Change how fast all jobs may read, until the next start."`
}

type jobListCmd struct {
	All bool `help:"Include finished jobs." short:"a"`
}

func (c *jobListCmd) Run(g *globals) error {
	l, err := jobs(g)
	if err != nil {
		return err
	}
	if !c.All {
		l.Jobs = slices.DeleteFunc(l.Jobs, func(j api.Job) bool { return j.Ended != nil })
	}
	return g.out.value(l, func(w io.Writer) {
		if l.GroupErrors != "" {
			inert.Fprintf(w, "not listed: %s\n", l.GroupErrors)
		}
		if len(l.Jobs) == 0 {
			fmt.Fprintln(w, "no jobs (--all shows those that have ended)")
			return
		}
		var t [][]any
		for _, j := range l.Jobs {
			t = append(t, []any{
				j.ID, j.Kind, strings.Join(j.Args, " "), j.State, jobProgress(j), jobRate(j),
				when(j.Created), strings.TrimSpace(j.Error + " " + j.Note),
			})
		}
		rows(w, []any{"JOB", "KIND", "OF", "STATE", "DONE", "RATE", "CREATED", "NOTE"}, t)
	})
}

func jobs(g *globals) (api.Jobs, error) {
	return client.Invoke(g.ctx, g.client(), apiv1.ListJobs, api.Empty{})
}

// jobProgress formats the items and bytes that a job has processed.
func jobProgress(j api.Job) string {
	text := fmt.Sprint(j.Done)
	if j.State == "done" { // the rest needed no work any more
		j.Total, j.TotalBytes = 0, 0
	}
	if j.Total > 0 {
		text += fmt.Sprintf("/%d", j.Total)
	}
	if j.DoneBytes > 0 || j.TotalBytes > 0 {
		text += ", " + size(j.DoneBytes)
	}
	if j.TotalBytes > 0 {
		text += fmt.Sprintf(" of %s (%d%%)", size(j.TotalBytes), min(100, j.DoneBytes*100/j.TotalBytes))
	}
	return text
}

func jobRate(j api.Job) string {
	if j.State != "running" {
		return ""
	}
	return size(j.BytesPerSecond) + "/s"
}

type jobShowCmd struct {
	ID uint64 `arg:"" help:"Number of the job."`
}

func (c *jobShowCmd) Run(g *globals) error {
	return report(g, apiv1.ShowJob, api.JobID{ID: c.ID}, printJob)
}

func printJob(w io.Writer, j api.Job) {
	inert.Fprintf(w, "job      %d\nkind     %s\nof       %s\nstate    %s\ndone     %s\n", j.ID, j.Kind, strings.Join(j.Args, " "), j.State, jobProgress(j))
	fmt.Fprintf(w, "created  %s\nstarted  %s\nended    %s\n", when(j.Created), whenSet(j.Started), whenSet(j.Ended))
	for _, l := range [][2]string{{"rate", jobRate(j)}, {"note", j.Note}, {"error", j.Error}} {
		if l[1] != "" {
			inert.Fprintf(w, "%-8s %s\n", l[0], l[1])
		}
	}
}

func whenSet(t *time.Time) string {
	if t == nil {
		return "-"
	}
	return when(*t)
}

type jobKindsCmd struct{}

func (c *jobKindsCmd) Run(g *globals) error {
	l, err := jobs(g)
	if err != nil {
		return err
	}
	return g.out.value(l.Kinds, func(w io.Writer) {
		var t [][]any
		for _, k := range l.Kinds {
			t = append(t, []any{k.Kind, k.Usage, k.Help})
		}
		rows(w, []any{"KIND", "ARGUMENTS", "WHAT IT DOES"}, t)
	})
}

type jobStartCmd struct {
	Kind string   `arg:"" help:"Kind of job, as in 'strake job kinds'."`
	Args []string `arg:"" optional:"" help:"Its arguments."`
	Wait bool     `help:"Wait until it has ended; exit 1 if it failed."`
	Yes  bool     `short:"y" help:"Do not ask on a terminal before a deep scrub that downloads a bucket. The warning is still printed."`
}

// jobPoll is the polling interval of commands that wait for the server or a mount.
const jobPoll = 200 * time.Millisecond

func (c *jobStartCmd) Run(g *globals) error {
	if c.Kind == "relayout" && len(c.Args) == 2 { // VOLUME PATH
		if err := g.resolvePaths(&c.Args[0], pathArg{word: &c.Args[1]}); err != nil {
			return err
		}
	}
	j, err := postConfirmed(g, yesFlag{Yes: c.Yes}, apiv1.StartJob, api.JobStart{Kind: c.Kind, Args: c.Args})
	if err != nil {
		return err
	}
	others := j.SiblingIDs
	if j, err = c.await(g, j); err != nil {
		return err
	}
	j.SiblingIDs = others
	var failed error
	var notes string
	for _, id := range others {
		o, err := showJob(g, id)
		if err == nil {
			o, err = c.await(g, o)
		}
		if err != nil {
			return err
		}
		notes = problem.Lines(notes, strings.TrimSuffix(fmt.Sprintf("job %d of group %d is %s: %s", o.ID, o.Group, o.State, o.Note), ": "))
		failed = errors.Join(failed, jobFailure(&o))
	}
	text := fmt.Sprintf("job %d (%s) is %s", j.ID, strings.TrimSpace(j.Kind+" "+strings.Join(j.Args, " ")), j.State)
	if j.Note != "" {
		text += ": " + j.Note
	}
	if err := g.out.done(j, "%s%s", text, noteText(notes)); err != nil {
		return err
	}
	return errors.Join(jobFailure(&j), failed)
}

// await returns a job when it has ended, or without --wait at once.
func (c *jobStartCmd) await(g *globals, j api.Job) (_ api.Job, err error) {
	for err == nil && c.Wait && j.Ended == nil {
		if err = clock.Sleep(g.ctx, clock.Real, jobPoll); err == nil {
			j, err = showJob(g, j.ID)
		}
	}
	return j, err
}

func showJob(g *globals, id uint64) (api.Job, error) {
	return client.Invoke(g.ctx, g.client(), apiv1.ShowJob, api.JobID{ID: id})
}

func jobFailure(j *api.Job) error {
	switch j.State {
	case "failed":
		return fsapi.Errorf(fsapi.Other, "job %d failed: %s", j.ID, j.Error)
	case "cancelled":
		return fsapi.Errorf(fsapi.Other, "job %d was cancelled before it finished: start it again", j.ID)
	}
	return nil
}

type jobPauseCmd struct {
	ID uint64 `arg:"" help:"Number of the job."`
}

func (c *jobPauseCmd) Run(g *globals) error { return setJobState(g, c.ID, apiv1.PauseJob) }

type jobResumeCmd struct {
	ID uint64 `arg:"" help:"Number of the job."`
}

func (c *jobResumeCmd) Run(g *globals) error { return setJobState(g, c.ID, apiv1.ResumeJob) }

type jobCancelCmd struct {
	ID uint64 `arg:"" help:"Number of the job."`
}

func (c *jobCancelCmd) Run(g *globals) error { return setJobState(g, c.ID, apiv1.CancelJob) }

func setJobState(g *globals, id uint64, route apiv1.JSON[api.JobID, api.Job]) error {
	j, err := client.Invoke(g.ctx, g.client(), route, api.JobID{ID: id})
	if err != nil {
		return err
	}
	return g.out.done(j, "job %d is %s", j.ID, j.State)
}

type jobRateCmd struct {
	Rate rateFlag `arg:"" help:"Bytes per second, as in 64MiB; 0: no limit."`
}

func (c *jobRateCmd) Run(g *globals) error {
	rate := cmp.Or(int64(c.Rate), -1)
	r, err := client.Invoke(g.ctx, g.client(), apiv1.SetJobRate, api.JobRate{Rate: rate})
	if err != nil {
		return err
	}
	g.noteShared("the rate of jobs")
	if r.Rate < 0 {
		return g.out.done(r, "jobs read without a rate limit")
	}
	return g.out.done(r, "jobs read at most %s/s", size(r.Rate))
}
