package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/ops/admin"
)

// addGroups adds the statuses of the further metadata groups to that of the first, and sets its health.
func (n *Status) addGroups(ctx context.Context, out *api.Status) {
	if n.Node.Config.Group != 0 {
		out.Layouts = n.Checker.Copies.Layouts(ctx)
	}
	groups := n.GroupSurvival(ctx, out.Survival)
	own, lost := len(out.Problems), false
	var lists []route.Answer[api.Drives]
	for _, number := range slices.Sorted(maps.Keys(groups)) {
		g := groups[number]
		if g == nil {
			lists = append(lists, route.Answer[api.Drives]{Group: number, Err: fsapi.Errorf(fsapi.NoDevice, "group %d, which does not answer", number)})
			admin.AddRedundancy(&out.Redundancy, &api.Redundancy{State: api.RedundancyCounting})
			continue
		}
		lists = append(lists, route.Answer[api.Drives]{Group: number, Value: api.Drives{Drives: g.Drives}})
		addTotals(out, g)
		lost = lost || g.Redundancy.Lost.Segments > 0
		if own > 0 { // group 0's problems include those of the other groups, with some seconds of delay
			continue
		}
		for _, text := range g.Problems {
			text = n.AllGroups.Localize(number, text)
			if !slices.ContainsFunc(out.Problems, func(p string) bool { return strings.HasSuffix(p, ": "+text) }) {
				out.Problems = append(out.Problems, fmt.Sprintf("group %d: %s", number, text))
			}
		}
	}
	out.Surplus, _ = n.AllGroups.Surplus(ctx, groups) // status must work on damaged metadata
	out.Quarantine = n.AllGroups.Quarantine(ctx, groups)
	out.Drives = n.AllGroups.AddParts(ctx, out.Drives, lists)
	if out.Health = health(out); lost {
		out.Health = api.HealthLost
	}
}

// addTotals adds the byte counts of a further group.
func addTotals(out, g *api.Status) {
	out.Write.DirtyBytes, out.Write.JournalBytes = out.Write.DirtyBytes+g.Write.DirtyBytes, out.Write.JournalBytes+g.Write.JournalBytes
	out.Trash = api.Kept{Count: out.Trash.Count + g.Trash.Count, Bytes: out.Trash.Bytes + g.Trash.Bytes}
	out.Snapshots = api.Kept{Count: out.Snapshots.Count + g.Snapshots.Count, Bytes: out.Snapshots.Bytes + g.Snapshots.Bytes}
	out.Cache = api.Cache{Bytes: out.Cache.Bytes + g.Cache.Bytes, Hits: out.Cache.Hits + g.Cache.Hits, Misses: out.Cache.Misses + g.Cache.Misses}
	out.Buckets = sumBuckets(out.Buckets, g.Buckets)
	out.Backlog = route.SumBacklogs(out.Backlog, g.Backlog)
	admin.AddRedundancy(&out.Redundancy, &g.Redundancy)
	for _, s := range g.Scrubs {
		if i := slices.IndexFunc(out.Scrubs, func(o api.Scrub) bool { return o.Kind == s.Kind }); i >= 0 {
			sum := &out.Scrubs[i]
			sum.Bytes, sum.Bad, sum.Repaired = sum.Bytes+s.Bytes, sum.Bad+s.Bad, sum.Repaired+s.Repaired
			if s.Ended.Before(sum.Ended) { // all data has been checked only since the oldest
				sum.Started, sum.Ended = s.Started, s.Ended
			}
		}
	}
}
