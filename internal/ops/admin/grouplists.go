package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// AddRedundancy adds o, the report of a further group, to r. The worse of the two states wins.
func AddRedundancy(r, o *api.Redundancy) {
	for sum, more := range map[*api.Amount]api.Amount{
		&r.Stored: o.Stored, &r.Lost: o.Lost, &r.Critical: o.Critical, &r.Degraded: o.Degraded,
		&r.Writing: o.Writing, &r.Unverified: o.Unverified, &r.LocalOnly: o.LocalOnly,
	} {
		sum.Segments, sum.Bytes = sum.Segments+more.Segments, sum.Bytes+more.Bytes
	}
	r.PendingPaths, r.Stale, r.Outage = r.PendingPaths+o.PendingPaths, r.Stale || o.Stale, r.Outage || o.Outage
	for _, f := range o.Failures { // summed by domain, as in the survival verdicts
		if i := slices.IndexFunc(r.Failures, func(k api.Failure) bool { return k.Domain == f.Domain }); i >= 0 {
			r.Failures[i].Segments, r.Failures[i].Bytes = r.Failures[i].Segments+f.Segments, r.Failures[i].Bytes+f.Bytes
		} else {
			r.Failures = append(r.Failures, f)
		}
	}
	slices.SortStableFunc(r.Failures, func(a, b api.Failure) int { return cmp.Compare(b.Bytes, a.Bytes) })
	worse := []string{api.RedundancyFull, api.RedundancyWriting, api.RedundancyCounting, api.RedundancyReduced, api.RedundancyLost}
	if slices.Index(worse, o.State) > slices.Index(worse, r.State) {
		r.State = o.State
	}
}

// AdoptJob returns a job of a further group as the cluster lists it.
func (h *AllGroups) AdoptJob(j api.Job, group uint32) api.Job {
	return adopt(j, group, h.volumeNames())
}

// firstPage cuts the joined pages of all groups to the first limit entries by segment. Entries of one segment stay together.
func firstPage[T any](list []T, limit int, segment func(T) string) (page []T, more bool) {
	slices.SortStableFunc(list, func(a, b T) int { return strings.Compare(segment(a), segment(b)) })
	n := min(cmp.Or(limit, pendingPage), len(list))
	for n < len(list) && segment(list[n]) == segment(list[n-1]) {
		n++
	}
	return list[:n], n < len(list)
}

// pending returns a handler that merges the pending copies of all groups.
func (h *AllGroups) pending(own *Copies) func(context.Context, api.PendingReq) (api.PendingList, error) {
	return func(ctx context.Context, req api.PendingReq) (api.PendingList, error) {
		out, err := own.pending(ctx, req)
		if err != nil {
			return out, err
		}
		answers, missing := route.Gather(ctx, h.routes, apiv1.PendingCopies, req)
		for _, a := range answers {
			out.Backlog, out.More = route.SumBacklogs(out.Backlog, a.Value.Backlog), out.More || a.Value.More
			AddRedundancy(&out.Redundancy, &a.Value.Redundancy)
			for _, p := range a.Value.Pending {
				if id := p.Job; id != 0 {
					p.Job = ClusterJobID(a.Group, id)
					p.BlockedBy = strings.Replace(p.BlockedBy, fmt.Sprint("job ", id), fmt.Sprint("job ", p.Job), 1)
				}
				out.Pending = append(out.Pending, p)
			}
			for _, d := range a.Value.Drives {
				if !slices.ContainsFunc(out.Drives, func(o api.DriveTrouble) bool { return o.Name == d.Name }) {
					out.Drives = append(out.Drives, d)
				}
			}
		}
		page, more := firstPage(out.Pending, req.Limit, func(p api.Pending) string { return p.Segment })
		out.Pending, out.More, out.GroupErrors = page, out.More || more, missing
		return out, nil
	}
}

// ClusterJobID returns the number by which commands know a job of a group.
func ClusterJobID(group uint32, id uint64) uint64 { return id + uint64(group)*jobsPerGroup }

// driveReplicas fails if a group does not answer: a drive must not look emptier than it is.
func (h *AllGroups) driveReplicas(ctx context.Context, req api.ReplicasReq) (api.Replicas, error) {
	out, err := h.drives.driveReplicas(ctx, req)
	if err != nil {
		return out, err
	}
	answers := onParts(ctx, h, h.parts(ctx, req.Name), apiv1.DriveReplicas, func(_ uint32, name string) (api.ReplicasReq, error) {
		return api.ReplicasReq{Name: name, After: req.After, Limit: req.Limit}, nil
	})
	for _, a := range answers {
		out.Replicas, out.More = append(out.Replicas, a.Value.Replicas...), out.More || a.Value.More
	}
	page, more := firstPage(out.Replicas, req.Limit, func(r api.Replica) string { return r.Segment })
	out.Replicas, out.More = page, out.More || more
	return out, route.Failures(answers)
}
