package upkeep

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// IsRebuild reports whether a job rebuilds the data of unreachable drives.
func IsRebuild(j job.Job) bool {
	return j.Kind == JobRescue || j.Kind == JobRepair || j.Kind == JobReplace
}

// EachRebuilding calls fn, until it returns false, for each segment after the given ID that lacks copies because of unreachable
// drives and that one of jobs will rebuild. by is that job; a job for a specific drive takes precedence over a rescue.
func (mg *migrator) EachRebuilding(ctx context.Context, jobs []job.Job, after fsapi.SegmentID, fn func(s *meta.SegmentUse, missing []fsapi.CopySpec, by job.Job) bool) error {
	if len(jobs) == 0 {
		return nil
	}
	return mg.o.Meta.Segments(ctx, after, func(s meta.SegmentUse) bool {
		unreadable := mg.copies.unreadableDrives(&s.Segment)
		if !s.Condemned.IsZero() || len(unreadable) == 0 {
			return true
		}
		i := slices.IndexFunc(jobs, func(j job.Job) bool {
			return j.Kind != JobRescue && slices.ContainsFunc(unreadable, func(id fsapi.DriveID) bool { return j.Args[0] == id.String() })
		})
		if i < 0 && mg.isCritical(&s) {
			i = slices.IndexFunc(jobs, func(j job.Job) bool { return j.Kind == JobRescue })
		}
		left := s.Segment
		left.Copies = fsapi.SurvivingCopies(s.Copies, func(id fsapi.DriveID) bool { return slices.Contains(unreadable, id) })
		missing := left.PendingCopies()
		if i < 0 || len(missing) == 0 {
			return true
		}
		return fn(&s, missing, jobs[i])
	})
}
