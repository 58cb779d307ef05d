package health

import (
	"context"
	"regexp"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Maintenance reports what background maintenance could not do. Its fields must not change
// after the first call.
type Maintenance struct {
	Dir       datadir.Layout
	Shared    bool // the metadata is in a bucket or in TiKV
	Engine    kv.Engine
	MetaScrub *metascrub.Scrubber
	Upkeep    *upkeep.Upkeep
	Meta      *meta.Store
	Drives    *drives.Table
	Volumes   *volumes.Table
	Backups   *backup.Manager
	Jobs      *admin.Jobs
}

// copyDetail matches the parts of a failed copy's error that tell an owner nothing. 'strake pending' shows them.
var copyDetail = regexp.MustCompile(`^copy a segment: |create seg/\S+: `)

// Problems reports damage that could not be repaired, data that upkeep skipped, and failed jobs,
// copies and schedules.
func (n *Maintenance) Problems(ctx context.Context) (out []problem.Problem) {
	out = append(n.damagedCopies(ctx), recovery.FsckProblems(ctx, n.Meta)...)
	if skipped := n.Upkeep.Skipped(ctx); len(skipped) > 0 {
		out = append(out, problem.New("upkeep_doubts", problem.Warning, "",
			"upkeep skipped %d segments or blobs that may still be needed: 'strake gc' names them. The first: %s",
			len(skipped), skipped[0]).
			WithText("Strake has not deleted %d segments or blobs, because it cannot prove that they are unused. The first: %s", len(skipped), skipped[0]).
			WithAdvice("'strake gc' names them."))
	}
	if b := n.Upkeep.Backlog(); b.Failing > 0 {
		why := copyDetail.ReplaceAllString(problem.FirstLine(b.Err), "")
		out = append(out, problem.New("copies_failing", problem.Warning, "",
			"some files lack copies, and the last attempt to write them failed: %s. 'strake pending' says more", why).
			WithText("Some files lack copies, and the last attempt to write them failed: %s", why).
			WithAdvice("'strake pending' says what each waits for."))
	}
	out = append(out, n.damageProblems()...)
	out = append(out, recheckProblems(n.Upkeep.Backlog())...)
	out = append(out, n.jobProblems()...)
	out = append(out, n.Volumes.ScheduleProblems()...)
	out = append(out, dateProblems(n.Meta.Ages())...)
	if st := n.Backups.Status(); st.Err != nil && n.Engine.Stats().Failure == nil && !backup.EachBehind(st) { // otherwise the cause is reported already
		out = append(out, problem.New("metadata_copies_behind", problem.Warning, "", "the drives' copies of the metadata are out of date: %v", st.Err).
			WithAdvice("Strake tries again by itself. If this lasts, 'strake status' shows which drives are unreachable."))
	}
	return out
}

// recheckProblems reports files that cannot get the copies of their storage policy.
func recheckProblems(b upkeep.Backlog) []problem.Problem {
	if b.PathErr == "" {
		return nil
	}
	const text = "Files that were moved, copied or given another policy do not have its copies yet: %s"
	return []problem.Problem{problem.New("copies_waiting", problem.Warning, "", text, b.PathErr).
		WithAdvice("Strake tries again by itself. 'strake job list' shows its relayout jobs, and 'strake drive list' whether the tiers have room.")}
}

// damageProblems reports damaged metadata until it is repaired.
func (n *Maintenance) damageProblems() []problem.Problem {
	damage := n.Engine.Stats().Damage
	if damage == nil {
		return nil
	}
	state, todo := "it is being repaired from its copies", "Nothing, unless this lasts."
	if err := n.MetaScrub.Failure(); err != nil {
		state = "the repair failed (" + problem.OneLine(err) + ")"
		todo = "Bring back unreachable drives: Strake tries again. Otherwise stop the server and " + recovery.RebuildAdvice(n.Dir) + "."
		if n.Shared {
			todo = "Restore the metadata from a backup into an empty prefix, with 'strake meta restore --from'."
		}
	}
	return []problem.Problem{problem.New("metadata_damaged", problem.Critical, "",
		"the metadata is damaged, and some files cannot be read; %s: %s", state, problem.FirstLine(damage.Error())).
		WithAdvice("%s", todo)}
}
