package health

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/survival"
)

// addPoints adds the complete point of each lagging tier.
func (in *survivalInput) addPoints(ctx context.Context) error {
	list, err := in.Points.Status(ctx)
	for _, p := range list {
		in.store.Points = append(in.store.Points, survival.Point{Tier: p.Tier, At: p.At.UTC(), Partial: p.Partial})
	}
	in.store.Now = in.Clock.Now()
	return err
}

const (
	kindBehind    = "backup_behind"
	notCatchingUp = "and does not catch up"
)

// pointProblems reports the tiers whose complete point does not move, or was given up.
func pointProblems(list []upkeep.PointStatus) (out []problem.Problem) {
	for _, p := range list {
		switch {
		case p.GaveUp && p.FullTier != p.Tier:
			if !slices.ContainsFunc(list, func(o upkeep.PointStatus) bool { return o.Tier == p.FullTier && o.GaveUp }) { // one cause, one problem
				out = append(out, problem.New(kindBehind, problem.Warning, p.Tier,
					"tier %s has no complete state since tier %s was full: until it has the newest data, files that have changed cannot be recovered from it",
					p.Tier, p.FullTier).WithAdvice("'strake pending' shows what it lacks."))
			}
		case p.GaveUp:
			out = append(out, problem.New(kindBehind, problem.Warning, p.Tier,
				"tier %s was full, and has given up its last complete state: until it has the newest data, files that have changed cannot be recovered from it", p.Tier).
				WithAdvice("Make room there, or add a drive to that tier. 'strake pending' shows what it lacks."))
		case p.Stuck:
			state := "has no complete state"
			if !p.At.IsZero() {
				state = "has everything only up to " + p.At.UTC().Format(time.DateTime+" MST")
			}
			out = append(out, problem.New(kindBehind, problem.Warning, p.Tier, "tier %s %s, %s", p.Tier, state, notCatchingUp).
				WithAdvice("'strake pending' shows what it lacks, and why. It may be unreachable or full, or its line too slow for what is written."))
		}
	}
	return out
}
