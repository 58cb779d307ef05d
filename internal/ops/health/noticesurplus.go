package health

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/problem"
)

type surplusKey struct{ volume, path, copies string }

// WatchSurplus announces that copies have become surplus, while that can still be undone, until ctx ends. A move, or a change of
// policy through a mount, has no other way to warn (D25). list returns the surplus copies of this group. Call it after Start.
func (n *Notices) WatchSurplus(ctx context.Context, list func(context.Context) ([]api.Surplus, error)) {
	log := n.started.Load()
	var seen map[surplusKey]bool // nil at first: the previous server has announced those
	poll := func(ctx context.Context) {
		all, err := list(ctx)
		if err != nil {
			return // the next poll tries again
		}
		now, announced := map[surplusKey]bool{}, map[string]bool{}
		for i := range all {
			x := &all[i]
			key := surplusKey{x.Volume, x.Path, x.Copies}
			if now[key] = true; seen != nil && !seen[key] && !announced[x.Volume] {
				announced[x.Volume] = true
				announceSurplus(log, x)
			}
		}
		seen = now
	}
	poll(ctx)
	log.o.Run(ctx, "surplus notices", func(ctx context.Context) error {
		for clock.Sleep(ctx, log.o.Node.Clock, pollInterval) == nil {
			poll(ctx)
		}
		return nil
	})
}

func announceSurplus(log *noticeLog, x *api.Surplus) {
	until := x.Until.Format(time.DateOnly)
	log.add(problem.Fact{
		Kind: "protection_lowered", Level: problem.Warning, Subject: x.Volume,
		Text: fmt.Sprintf("After a move or a change of policy, %s in volume %s will lose the copies %s on %s.",
			cmp.Or(x.Path, "files"), x.Volume, x.Copies, until),
		Todo: "Nothing, if that was intended. Otherwise 'strake status --verbose' shows how to keep them.",
	}, func(int) string {
		return fmt.Sprintf("After several moves or changes of policy, files in volume %s will lose copies on %s.", x.Volume, until)
	})
}
