package health

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/problem"
)

// jobStates counts jobs by state.
func (n *Metrics) jobStates() map[job.State]int64 {
	states := map[job.State]int64{}
	jobs, err := n.Upkeep.Runner.Jobs(context.Background())
	if err != nil {
		n.Log.Warn("jobs cannot be counted", "err", err)
	}
	for _, j := range jobs {
		states[j.State]++
	}
	return states
}

const retriedAdvice = "It is retried automatically."

// jobProblems reports the failed jobs.
func (n *Maintenance) jobProblems() (out []problem.Problem) {
	jobs, err := n.Jobs.Failed()
	if err != nil {
		return []problem.Problem{problem.New("jobs_unknown", problem.Warning, "", "jobs cannot be read: %v", err)}
	}
	for _, j := range jobs {
		if j.Kind == upkeep.JobRescue && slices.ContainsFunc(jobs, rebuildsDrive) {
			continue // the failed rebuild covers the same data
		}
		what := n.Jobs.Name(j)
		p := problem.New("job_failed", problem.Warning, what, "job %d (%s) failed: %s", j.ID, what, problem.FirstLine(j.Err))
		if j.Kind == upkeep.JobRescue {
			out = append(out, p.WithAdvice(retriedAdvice+" This ends when the missing drives are back or replaced: see 'strake drive list'."))
			continue
		}
		if j.WillRetry() {
			out = append(out, p.WithAdvice(retriedAdvice+" This ends when the drives respond again: see 'strake drive list'."))
			continue
		}
		out = append(out, p.WithAdvice("When the cause is gone, start it again: 'strake job start %s'.", what))
	}
	return out
}

// rebuildsDrive reports whether a job rebuilds a whole drive.
func rebuildsDrive(j job.Job) bool { return j.Kind == upkeep.JobRepair || j.Kind == upkeep.JobReplace }
