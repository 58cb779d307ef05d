package admin

import (
	"context"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
)

// jobsPerGroup makes job IDs unique in a cluster: job 7 of group 1 is 1000000007.
const jobsPerGroup = 1_000_000_000

// adopt translates the ID and the volume name in a further group's job to their cluster-wide forms.
func adopt(j api.Job, group uint32, volumeName func(uint32, string) string) api.Job {
	j.ID, j.Group = ClusterJobID(group, j.ID), group
	if namesVolume(j.Kind, j.Args) {
		j.Args[0] = volumeName(group, j.Args[0])
	}
	return j
}

func namesVolume(kind string, args []string) bool {
	return len(args) > 0 && (kind == upkeep.JobRelayout || kind == upkeep.JobReencrypt)
}

func (h *AllGroups) listJobs(ctx context.Context, req api.Empty) (api.Jobs, error) {
	out, err := h.jobs.listJobs(ctx, req)
	if err != nil {
		return out, err
	}
	answers, missing := route.Gather(ctx, h.routes, apiv1.ListJobs, api.Empty{})
	if out.GroupErrors = missing; len(answers) == 0 {
		return out, nil
	}
	name := h.volumeNames()
	for _, a := range answers {
		for _, j := range a.Value.Jobs {
			out.Jobs = append(out.Jobs, adopt(j, a.Group, name))
		}
	}
	slices.SortStableFunc(out.Jobs, func(a, b api.Job) int { return b.Created.Compare(a.Created) })
	return out, nil
}

type jobHandler = func(context.Context, api.JobID) (api.Job, error)

// oneJob returns a handler that passes a request on to the group of its job. own serves the jobs of this store.
func (h *AllGroups) oneJob(r apiv1.JSON[api.JobID, api.Job], own jobHandler) jobHandler {
	return func(ctx context.Context, req api.JobID) (api.Job, error) {
		group := uint32(min(req.ID/jobsPerGroup, math.MaxUint32))
		groups, err := h.routes.Numbers(ctx)
		if err != nil && group != 0 {
			return api.Job{}, err
		}
		if group == 0 || !slices.Contains(groups, group) {
			return own(ctx, req)
		}
		return askJob(ctx, h, group, r, api.JobID{ID: req.ID % jobsPerGroup})
	}
}

func askJob[Req any](ctx context.Context, h *AllGroups, group uint32, r apiv1.JSON[Req, api.Job], req Req) (api.Job, error) {
	ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
	defer cancel()
	j, err := client.Invoke(ctx, h.routes.Client(group), r, req)
	return adopt(j, group, h.volumeNames()), route.InGroup(group, err)
}

// startJob starts a job of a volume in that volume's group, and any other in all groups.
func (h *AllGroups) startJob(ctx context.Context, req api.JobStart) (api.Job, error) {
	if namesVolume(req.Kind, req.Args) {
		rt := h.routes.Named(req.Args[0])
		if rt == nil {
			return h.jobs.startJob(ctx, req)
		}
		rec := rt.Record()
		req.Args[0] = rec.There
		return askJob(ctx, h, rec.Group, apiv1.StartJob, req)
	}
	if err := h.confirmDownloads(ctx, req); err != nil {
		return api.Job{}, err
	}
	out, err := h.jobs.startJob(ctx, req)
	if err != nil {
		return out, err
	}
	answers := route.Each(ctx, h.routes, func(group uint32, c *client.Client) (api.Job, error) {
		ctx, cancel := context.WithTimeout(ctx, route.ChangeTimeout)
		defer cancel()
		there := api.JobStart{Kind: req.Kind, Args: slices.Clone(req.Args)}
		for _, i := range driveArgs(req.Kind) {
			if i >= len(req.Args) || isAutoScrub(req.Kind, req.Args) && h.jobs.drives.ByName(req.Args[i]) == 0 {
				break
			}
			part, err := h.partIn(ctx, group, c, req.Args[i])
			if err != nil || part == nil {
				return api.Job{}, err
			}
			there.Args[i] = part.Name
		}
		return client.Invoke(ctx, c, apiv1.StartJob, there)
	})
	for _, a := range answers {
		out.SiblingIDs = appendJob(out.SiblingIDs, a.Group, a.Value.ID)
	}
	return out, partialFailure(route.Failures(answers))
}

// appendJob appends the cluster-wide ID of a further group's job, unless id is 0: none was started.
func appendJob(ids []uint64, group uint32, id uint64) []uint64 {
	if id == 0 {
		return ids
	}
	return append(ids, ClusterJobID(group, id))
}

func (h *AllGroups) jobRate(ctx context.Context, req api.JobRate) (api.JobRate, error) {
	if h.drives.drives.Sharing.Follows(ctx) && req.Rate != h.jobs.upkeep.Rate() {
		return leader.PassOn(ctx, h.first, apiv1.SetJobRate, req)
	}
	out, err := h.jobs.jobRate(ctx, req)
	if err != nil || h.publish(ctx) {
		return out, err
	}
	return out, partialFailure(route.Failures(route.CallEach(ctx, h.routes, apiv1.SetJobRate, req)))
}
