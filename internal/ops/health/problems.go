package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Reporter is a part of the cluster that has problems of its own.
type Reporter interface {
	Problems(ctx context.Context) []problem.Problem
}

// Nodes reports the problems of a cluster's nodes.
type Nodes interface {
	Reporter
	// ReportsUnreachable reports whether Problems covers the drive at where, through its node.
	ReportsUnreachable(where string) bool
}

// Checker finds everything that needs an operator's attention. Its fields must not change
// after the first call; its methods are safe for concurrent use.
type Checker struct {
	FS       osfs.FS
	DataDir  string
	Engine   kv.Engine
	Space    *space.Budget
	Drives   *drives.Manager
	Upkeep   *upkeep.Upkeep
	Tally    *redundancy.Tally
	Damage   *damage.Register
	Backups  *backup.Manager
	Copies   *admin.Copies
	Jobs     *admin.Jobs
	Survival *Survival
	Outages  *local.Outages
	Shared   kv.Engine // the engine in a bucket or in TiKV, or nil

	Nodes       Nodes
	Groups      *group.Groups
	Maintenance Reporter
	// Others returns the problems that are listed last, before those of Groups.
	Others func(context.Context) ([]problem.Problem, error)

	Following func() *api.Following // returns nil if this server writes
	Ready     func() error
	Unsaved   func() Unsaved
}

// measure fills in the figures that problems derive from: redundancy, survival, and the free space for
// metadata.
func (n *Checker) measure(ctx context.Context, out *api.Status) (err error) {
	n.Drives.Table.Guard.Check(ctx)
	if w := waitingCalls(n); w.Err != nil {
		out.Waiting = &api.Waiting{Reads: w.Reads, Writes: w.Writes, Syncs: w.Syncs, Since: w.Since, Reason: problem.FirstLine(w.Err.Error())}
	}
	if out.Redundancy, err = n.Copies.Redundancy(ctx); err != nil {
		return err
	}
	if out.Survival, err = n.Survival.Judge(ctx); err != nil {
		if ctx.Err() != nil {
			return err
		}
		// Damaged metadata must not silence status, which is what reports it.
		out.Survival = &api.Survival{Failures: []api.SurvivalFailure{}, Weaknesses: []api.Weakness{}}
	}
	if c, err := n.FS.StatFS(n.DataDir); err == nil {
		out.Metadata.DiskTotal, out.Metadata.DiskAvail = c.Total, c.Avail
	}
	return nil
}

// Problems returns all current problems. Its cost does not grow with the stored data. unknown lists
// the kinds that cannot be judged yet after a start.
func (n *Checker) Problems(ctx context.Context) (found []problem.Problem, unknown []string, err error) {
	return n.poll(ctx, new(api.Status))
}

// ForNotices is Problems with the missing safeguards, which must not fail a check.
func (n *Checker) ForNotices(ctx context.Context) (found []problem.Problem, unknown []string, err error) {
	var st api.Status
	found, unknown, err = n.poll(ctx, &st)
	if err == nil && n.Survival.Config.Group == 0 && !n.Drives.Table.Guard.ReadOnly() { // elsewhere nothing can be declined
		found = append(found, safeguardProblems(&st, found)...)
		if slices.ContainsFunc(found, isCause) { // it may hold the second copy
			const oneCopy = safeguardPrefix + api.RemindCopies
			found, unknown = slices.DeleteFunc(found, func(p problem.Problem) bool { return p.Kind == oneCopy }), append(unknown, oneCopy)
		}
	}
	return found, unknown, err
}

// poll implements Problems, and leaves its measurements in st.
func (n *Checker) poll(ctx context.Context, st *api.Status) (found []problem.Problem, unknown []string, err error) {
	st.Following = n.Following()
	if err := n.measure(ctx, st); err != nil {
		return nil, nil, err
	}
	if st.Redundancy.State == api.RedundancyCounting {
		unknown = []string{kindLost, kindUnverified, kindMissing, leader.KindTogether, api.WeakData,
			safeguardPrefix + api.RemindCopies, safeguardPrefix + api.RemindKit}
	}
	if _, complete := n.Drives.Table.Disks.Problems(); !complete {
		unknown = append(unknown, drives.KindDiskFailing)
	}
	st.Drives = n.Drives.Table.Failing()
	groups, _ := n.Groups.List(ctx) // first: a group may answer meanwhile
	found, err = n.problems(ctx, st)
	for i := range groups {
		if g := &groups[i]; g.Unasked && g.Settled { // a failover neither takes a group away nor ends its problems
			unknown = append(unknown, leader.KindGroup)
			found = slices.DeleteFunc(found, func(p problem.Problem) bool {
				return p.Kind == leader.KindGroup+"away" && p.Subject == fmt.Sprint(g.Number)
			})
		}
	}
	return found, unknown, err
}

// problems derives the problems from st, which measure has filled in and which lists the drives.
func (n *Checker) problems(ctx context.Context, st *api.Status) (out []problem.Problem, err error) {
	if f := st.Following; f != nil && f.Error != "" {
		out = append(out, problem.New("following_stuck", problem.Warning, "", "the latest changes of the writing server are not visible: %s", f.Error).
			WithAdvice("See that this machine reaches the bucket %s.", f.URL))
	}
	if err := n.Ready(); err != nil {
		out = append(out, notReady(err))
	}
	out = append(out, n.Drives.Table.Guard.Problems()...)
	failed, err := n.Jobs.Failed()
	if err != nil {
		return out, err
	}
	unreachable, leaving := n.missing(ctx)
	damaged, unreadable := n.Damage.Segments(ctx)
	stopped, err := n.Jobs.StoppedRebuild()
	if err != nil {
		return out, err
	}
	stuck := ""
	switch {
	case stopped.State == job.Paused:
		stuck = fmt.Sprintf("Their rebuild is paused: run 'strake job resume %d'.", stopped.ID)
	case stopped.State == job.Cancelled:
		stuck = fmt.Sprintf("Their rebuild was cancelled, and starts again within ten minutes. To start it now, run 'strake job start %s'.",
			n.Jobs.Name(stopped))
	case slices.ContainsFunc(failed, upkeep.IsRebuild) || len(damaged) > 0 || unreadable != nil:
		stuck = "They could not be rebuilt yet: another problem here says why."
	}
	out = append(out, redundancyProblems(&st.Redundancy, unreachable, leaving, n.deadAdvice(unreachable), stuck)...)
	if n.Space.BucketFull() != nil {
		kept := quarantineAdvice(ctx, n.Upkeep)
		out = append(out, problem.New("bucket_full", problem.Critical, "", "the bucket of the store is full, and no change is stored: "+
			"raise the provider's limit, or delete files and run 'strake trash empty' and 'strake gc --now'.%s", kept).
			WithText("The bucket of the store is full. Files can be read and deleted, but no change is stored").
			WithAdvice("Raise the provider's limit. Or delete files, and run 'strake trash empty' and 'strake gc --now'.%s", kept))
	}
	out = append(out, n.metaDiskProblems(&st.Metadata)...)
	for i := range st.Drives {
		d := &st.Drives[i]
		if d.Error != "" && !n.Drives.Table.GivenUp(d.Name) && !n.Nodes.ReportsUnreachable(d.Location) {
			out = append(out, unreachableProblem(d))
		}
	}
	out = append(append(out, n.Nodes.Problems(ctx)...), n.Drives.Problems()...)
	out = append(out, survivalProblems(st.Survival, leader.CountNodes(n.Survival.Members.Members()), out)...)
	failure := n.Engine.Stats().Failure
	if failure != nil && !errors.Is(failure, fsapi.Fenced) { // Ready has reported that
		why := watch.Cause(failure)
		out = append(out, problem.New("changes_refused", problem.Critical, "",
			"metadata in %s: changes are refused until its log can be written: %v", n.DataDir, why).
			WithText("Nothing can be written now: the metadata in %s cannot be stored: %v", n.DataDir, why).
			WithAdvice("Free some space on the disk of %s, or see what is wrong with it. Strake goes on by itself then.", n.DataDir))
	}
	out = append(out, n.Backups.Problems(n.Backups.Status())...)
	points, err := n.Survival.Points.Status(ctx)
	if err != nil {
		return out, err
	}
	out = append(append(out, pointProblems(points)...), n.Maintenance.Problems(ctx)...)
	if w := st.Waiting; w != nil {
		out = append(out, problem.New(kindWaiting, problem.Warning, "",
			"programs have been waiting for storage since %s (reads: %d, writes: %d, fsyncs: %d): %s",
			w.Since.UTC().Format("2006-01-02 15:04:05 MST"), w.Reads, w.Writes, w.Syncs, w.Reason).
			WithAdvice(bringBack+"the unreachable drives. The programs then continue by themselves."))
	}
	u := n.Unsaved()
	if u.Failed != nil {
		out = append(out, unsavedProblem(&u, failure != nil))
	}
	if losses := u.Losses(); losses != "" {
		out = append(out, problem.New("writes_lost", problem.Critical, "", "%s", losses).
			WithAdvice("After a node failure, start or reconnect the client that wrote them, which then sends them again. "+
				"Otherwise write these files again, or keep them as they are with 'strake flush --accept-loss'."))
	}
	others, err := n.Others(ctx)
	return markOutage(leader.FoldGroups(slices.Concat(out, others, n.Groups.Problems(ctx))), st.Drives), err
}

const kindWaiting = "calls_waiting"

// unsavedProblem reports files that are only in memory. refused means that the metadata cannot be
// written, which is a problem of its own.
func unsavedProblem(u *Unsaved, refused bool) problem.Problem {
	why, todo := problem.FirstLine(u.Failed.Error()), "Bring back the unreachable drives, or free some space: 'strake status' shows them."
	if refused {
		why, todo = "the metadata cannot be written", "Strake stores them by itself when the metadata can be written again."
	}
	return problem.New("writes_unsaved", problem.Critical, "", "%v cannot be stored, and are only in memory or in the intent log: %s", u, why).
		WithAdvice("Do not stop the server, and keep its data directory. %s", todo)
}

// notReady converts the error of Checker.Ready to a problem.
func notReady(err error) problem.Problem {
	switch fsapi.KindOf(err) {
	case fsapi.Fenced:
		return problem.New("taken_over", problem.Critical, "", "%v", err).WithAdvice("If this server is to write, stop the other one and start this one again.")
	case fsapi.NoDevice:
		return problem.New("mount_gone", problem.Critical, "", "%v", err)
	}
	return problem.New(kindStarting, problem.Info, "", "%v", err)
}

// kindStarting is shown by status, but never becomes a notice.
const kindStarting = "starting"

// metaLow is the free space, in bytes, below which the metadata's disk counts as full, if that is also
// under a twentieth of the disk.
const metaLow = 1 << 30

func (n *Checker) metaDiskProblems(m *api.Metadata) []problem.Problem {
	switch {
	case m.DiskTotal == 0:
		return []problem.Problem{problem.New("metadata_disk_unknown", problem.Warning, "",
			"the disk of the metadata cannot be measured: see what 'df %s' says", n.DataDir)}
	case m.DiskAvail < metaLow && m.DiskAvail < m.DiskTotal/20, n.Space.DiskFull() != nil:
		return []problem.Problem{problem.New("metadata_disk_full", problem.Critical, "",
			"the disk of %s has %s left: free some, changes are refused when the metadata has no room",
			n.DataDir, units.FormatSize(m.DiskAvail)).
			WithText("The disk of the metadata, %s, has only %s left. Nothing can be written when it is full", n.DataDir, units.FormatSize(m.DiskAvail)).
			WithAdvice("Delete something else on that disk, or make it larger: 'df %s' shows it.", n.DataDir)}
	}
	return nil
}

// problemAdvice returns api.Status.Advice: the next step for each problem whose line does not already give one.
// The long line of an outage ends with its advice, which a display can then set apart.
func problemAdvice(list []problem.Problem) map[string]string {
	advice := map[string]string{}
	for _, p := range list {
		if p.Kind == kindUnreachable || p.Level != problem.Info && !strings.Contains(p.Line, p.Todo) && !strings.Contains(p.Line, "'strake ") {
			advice[p.Line] = p.Todo
		}
	}
	return advice
}

// problemLines formats problems for status. Informational ones appear only as notices.
func problemLines(list []problem.Problem) []string {
	out := make([]string, 0, len(list))
	for _, p := range list {
		if p.Level != problem.Info || p.Kind == kindStarting {
			out = append(out, p.Line)
		}
	}
	return out
}
