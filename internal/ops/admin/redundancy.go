package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/drives"
)

// Copies reports which copies exist, which are pending, and how likely a loss is.
type Copies struct {
	config  *config.Config
	meta    *meta.Store
	drives  *drives.Table
	blob    *blob.Store
	upkeep  *upkeep.Upkeep
	tally   *redundancy.Tally
	nodes   *leader.Nodes
	jobs    *Jobs
	clock   clock.Clock
	started time.Time
}

// Redundancy reports how much data has fewer copies than it should, from the tally's counters.
func (h *Copies) Redundancy(ctx context.Context) (api.Redundancy, error) {
	paths := Backlog(ctx, h.upkeep).Paths // read before the tally, so that paths which turn into pending segments are not missed by both
	outage := drives.HasOutage(h.drives)
	s, err := h.tally.Summary(ctx)
	if err != nil {
		return api.Redundancy{Failures: []api.Failure{}}, err
	}
	out := RedundancyOf(&s, h.drives.InDomains())
	if out.PendingPaths = paths; paths > 0 && out.State == api.RedundancyFull {
		out.State = api.RedundancyWriting
	}
	// The counters may be from before a drive has returned.
	out.Outage = outage || drives.HasOutage(h.drives) || s.Stale && s.LostToMissingDrives.Segments > 0
	self, _ := h.nodes.Table.Leader()
	out.LocalOnly = api.Amount(s.Units[redundancy.Machine][cmp.Or(self.Name, drives.ThisMachine)].Unreadable)
	return out, nil
}

// RedundancyOf converts a summary of the tally. names has the drives of each failure domain, and may be nil.
func RedundancyOf(s *redundancy.Summary, names map[string][]string) api.Redundancy {
	amount := func(c redundancy.Class) api.Amount { return api.Amount(s.Classes[c]) }
	out := api.Redundancy{
		Stale: s.Stale, Lost: amount(redundancy.Lost), Critical: amount(redundancy.Critical),
		Degraded: amount(redundancy.Degraded), Writing: amount(redundancy.Writing),
		Unverified: amount(redundancy.Unverified), Failures: []api.Failure{},
	}
	for _, c := range s.Classes {
		out.Stored.Segments += c.Segments
		out.Stored.Bytes += c.Bytes
	}
	switch {
	case !s.Ready:
		out.State = api.RedundancyCounting
	case out.Lost.Segments > 0:
		out.State = api.RedundancyLost
	case out.Unverified.Segments+out.Critical.Segments+out.Degraded.Segments > 0:
		out.State = api.RedundancyReduced
	case out.Writing.Segments > 0:
		out.State = api.RedundancyWriting
	default:
		out.State = api.RedundancyFull
	}
	for d, sum := range s.Domains {
		out.Failures = append(out.Failures, api.Failure{Domain: d, Drives: names[d], Amount: api.Amount(sum)})
	}
	slices.SortFunc(out.Failures, func(a, b api.Failure) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), strings.Compare(a.Domain, b.Domain))
	})
	return out
}
