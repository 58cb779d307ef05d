package health

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// addGroups adds the statuses of the further metadata groups to that of the first, and sets its health.
func (n *Status) addGroups(ctx context.Context, out *api.Status) {
	groups := n.GroupSurvival(ctx, out.Survival)
	own, lost := len(out.Problems), false
	var lists []route.Answer[api.Drives]
	for _, number := range slices.Sorted(maps.Keys(groups)) {
		g := groups[number]
		if g == nil {
			lists = append(lists, route.Answer[api.Drives]{Group: number, Err: fsapi.Errorf(fsapi.NoDevice, "group %d, which does not answer", number)})
			continue
		}
		lists = append(lists, route.Answer[api.Drives]{Group: number, Value: api.Drives{Drives: g.Drives}})
		addFigures(out, g)
		lost = lost || g.Redundancy.Lost.Segments > 0
		if own > 0 { // they include the groups' problems, but some seconds late
			continue
		}
		for _, text := range g.Problems {
			out.Problems = append(out.Problems, fmt.Sprintf("group %d: %s", number, text))
		}
	}
	out.Surplus, _ = n.AllGroups.Surplus(ctx, groups) // status must work on damaged metadata
	out.Drives = n.AllGroups.AddParts(ctx, out.Drives, lists)
	if out.Health = health(out); lost {
		out.Health = api.HealthLost
	}
}

// addFigures adds the byte counts of a further group.
func addFigures(out, g *api.Status) {
	out.Write.DirtyBytes, out.Write.JournalBytes = out.Write.DirtyBytes+g.Write.DirtyBytes, out.Write.JournalBytes+g.Write.JournalBytes
	out.Trash = api.Kept{Count: out.Trash.Count + g.Trash.Count, Bytes: out.Trash.Bytes + g.Trash.Bytes}
	out.Snapshots = api.Kept{Count: out.Snapshots.Count + g.Snapshots.Count, Bytes: out.Snapshots.Bytes + g.Snapshots.Bytes}
	out.Cache = api.Cache{Bytes: out.Cache.Bytes + g.Cache.Bytes, Hits: out.Cache.Hits + g.Cache.Hits, Misses: out.Cache.Misses + g.Cache.Misses}
	out.Buckets = sumBuckets(out.Buckets, g.Buckets)
	out.Backlog = route.SumBacklogs(out.Backlog, g.Backlog)
	r, o := &out.Redundancy, &g.Redundancy
	for sum, more := range map[*api.Amount]api.Amount{
		&r.Stored: o.Stored, &r.Lost: o.Lost, &r.Critical: o.Critical, &r.Degraded: o.Degraded, &r.Writing: o.Writing, &r.Unverified: o.Unverified, &r.LocalOnly: o.LocalOnly,
	} {
		sum.Segments, sum.Bytes = sum.Segments+more.Segments, sum.Bytes+more.Bytes
	}
	r.PendingPaths, r.Stale, r.Outage = r.PendingPaths+o.PendingPaths, r.Stale || o.Stale, r.Outage || o.Outage
	for _, f := range o.Failures { // the verdicts have the same sums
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
