package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
)

// Page sizes of the lists of segments.
const (
	pendingPage    = 1000
	pendingPageMax = 10_000
)

// segmentPage validates the start and the size of a page of segments. Zero values are the defaults.
func segmentPage(after string, limit int) (from fsapi.SegmentID, size int, err error) {
	size = cmp.Or(limit, pendingPage)
	if size < 0 || size > pendingPageMax {
		return from, 0, fsapi.Errorf(fsapi.Invalid, "limit %d: want 1 to %d", size, pendingPageMax)
	}
	if after != "" {
		from, err = fsapi.ParseSegmentID(after)
	}
	return from, size, err
}

// joinPending merges the queued segments with those that other work copies, in segment order.
func joinPending(queued, rebuilding []api.Pending) []api.Pending {
	list := append([]api.Pending{}, queued...)
	for i := range rebuilding {
		p := &rebuilding[i]
		at, both := slices.BinarySearchFunc(list, p.Segment, func(o api.Pending, id string) int { return strings.Compare(o.Segment, id) })
		if !both {
			list = slices.Insert(list, at, *p)
			continue
		}
		q := &list[at]
		q.Job = cmp.Or(p.Job, q.Job)
		for _, missing := range p.Missing {
			if !slices.Contains(q.Missing, missing) {
				q.Missing = append(q.Missing, missing)
			}
		}
	}
	return list
}

func pendingText(u *upkeep.Upkeep, p meta.Pending, seg *fsapi.Segment) api.Pending {
	out := api.Pending{
		Segment: p.Segment.String(), Size: p.Size, Since: p.Since, Attempts: p.Attempts, NextAttempt: p.NextAttempt, Error: p.Err, Missing: []string{},
		BlockedBy: u.WaitReason(p),
	}
	for _, c := range seg.PendingCopies() {
		out.Missing = append(out.Missing, c.Tier+":"+policy.Layout(c))
	}
	for _, c := range seg.SurplusCopies() {
		out.Surplus = append(out.Surplus, c.Tier+":"+policy.Layout(fsapi.CopySpec{Replicas: len(c.Drives), K: c.K, M: c.M}))
	}
	return out
}

func backlogText(b upkeep.Backlog) api.Backlog {
	return api.Backlog{
		Segments: int64(b.Segments), Bytes: b.Bytes, Oldest: OptionalTime(b.Oldest), Failing: int64(b.Failing), Error: b.Err,
		Paths: int64(b.PendingPaths), PathError: b.PathErr, BehindBytes: b.BehindBytes, BehindReason: problem.FirstLine(b.BehindReason),
	}
}

// Backlog returns the copies still to be written. Callers conclude from an empty backlog that all are
// written, so one that cannot be read is reported as not empty.
func Backlog(ctx context.Context, u *upkeep.Upkeep) api.Backlog {
	b, err := u.BacklogNow(ctx)
	if err != nil {
		b.PendingPaths, b.PathErr = max(b.PendingPaths, 1), err.Error()
	}
	return backlogText(b)
}

// copiesText formats copies as a storage policy spells them.
func copiesText(c []fsapi.CopySpec) string { return policy.Copies(c).String() }

// pending lists the segments that lack copies: those in the queue, those that a job rebuilds from
// unreachable drives, and those with which the warm tier catches up.
func (h *Copies) pending(ctx context.Context, req api.PendingReq) (api.PendingList, error) {
	out := api.PendingList{Backlog: Backlog(ctx, h.upkeep), Pending: []api.Pending{}}
	after, limit, err := segmentPage(req.After, req.Limit)
	if err != nil {
		return out, err
	}
	tiers := map[string]bool{} // with pending copies
	queued, err := h.queued(ctx, after, limit+1, tiers)
	if err != nil {
		return out, err
	}
	rebuilding, err := h.rebuilding(ctx, after, limit+1, tiers)
	if err != nil {
		return out, err
	}
	catchingUp, err := h.catchingUp(ctx, after, limit+1)
	if err != nil {
		return out, err
	}
	out.Pending = joinPending(joinPending(queued, rebuilding), catchingUp)
	if out.More = len(out.Pending) > limit; out.More {
		out.Pending = out.Pending[:limit]
	}
	out.Drives = h.drives.Unwritable(func(tier string) bool { return tiers[tier] })
	out.Redundancy, err = h.Redundancy(ctx)
	return out, err
}

// queued returns the first entries of the queue after a segment.
func (h *Copies) queued(ctx context.Context, after fsapi.SegmentID, limit int, tiers map[string]bool) (out []api.Pending, err error) {
	for len(out) < limit {
		var list []meta.Pending
		if err := h.meta.Pending(ctx, after, func(p meta.Pending) bool {
			list = append(list, p)
			return len(out)+len(list) < limit
		}); err != nil || len(list) == 0 {
			return out, err
		}
		for _, p := range list {
			after = p.Segment
			seg, err := h.meta.Segment(ctx, p.Segment)
			if errors.Is(err, fsapi.NotExist) { // deleted meanwhile
				continue
			}
			if err != nil {
				return nil, err
			}
			out = append(out, pendingText(h.upkeep, p, &seg))
			for _, c := range seg.PendingCopies() {
				tiers[c.Tier] = true
			}
		}
	}
	return out, nil
}

// catchingUp returns the first segments after the given one with which the warm tier catches up.
func (h *Copies) catchingUp(ctx context.Context, after fsapi.SegmentID, limit int) (out []api.Pending, err error) {
	err = upkeep.EachCatchingUp(ctx, h.upkeep, after, func(p meta.Pending, c fsapi.CopySpec) bool {
		out = append(out, api.Pending{
			Segment: p.Segment.String(), Size: p.Size, Since: p.Since, NextAttempt: p.NextAttempt, Missing: []string{c.Tier + ":" + policy.Layout(c)},
			BlockedBy: "its turn: tier " + c.Tier + " is catching up",
		})
		return len(out) < limit
	})
	return out, err
}

// rebuilding returns the first segments after the given one that jobs are rebuilding.
func (h *Copies) rebuilding(ctx context.Context, after fsapi.SegmentID, limit int, tiers map[string]bool) (out []api.Pending, err error) {
	jobs, err := h.jobs.latest()
	if err != nil {
		return nil, err
	}
	jobs = slices.DeleteFunc(jobs, func(j job.Job) bool { return !upkeep.IsRebuild(j) || j.State == job.Done || j.State == job.Cancelled })
	err = h.upkeep.EachRebuilding(ctx, jobs, after, func(s *meta.SegmentUse, missing []fsapi.CopySpec, by job.Job) bool {
		p := api.Pending{
			Segment: s.ID.String(), Size: s.Size, Since: by.Created, NextAttempt: by.Created, Error: problem.FirstLine(by.Err),
			BlockedBy: fmt.Sprintf("job %d (%s), %v", by.ID, h.jobs.Name(by), by.State), Job: by.ID,
		}
		for _, c := range missing {
			p.Missing = append(p.Missing, c.Tier+":"+policy.Layout(c))
			tiers[c.Tier] = true
		}
		out = append(out, p)
		return len(out) < limit
	})
	return out, err
}
