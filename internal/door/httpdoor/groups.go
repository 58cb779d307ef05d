package httpdoor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Groups gives the changes of further metadata groups. Safe for concurrent use.
type Groups interface {
	// Numbers lists the groups in order.
	Numbers(ctx context.Context) ([]uint32, error)
	// Holding lists, in order, the groups that have a volume for which match holds.
	Holding(match func(id fsapi.VolumeID, name string) bool) []uint32
	// Changed returns a channel that is closed when a volume of a further group is next made, renamed, moved or deleted.
	Changed() <-chan struct{}
	// Feed returns the feed of one. With hooked it may leave out the buckets without webhooks.
	Feed(group uint32, hooked bool) GroupFeed
}

// GroupFeed is the log of changes in one metadata group, whose batches have numbers of their own. Its changes have the
// volume numbers of group 0. Follow returns fsapi.NotExist if from is no longer retained. It may call fn without
// changes, also again for the same batch.
type GroupFeed interface {
	Last(ctx context.Context) (uint64, error)
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
}

// FollowGroups keeps one call of follow running for each group that list returns, until ctx ends. It calls list again
// after a change in groups, or a value from wake; either may be nil. An error of list ends no call.
func FollowGroups(ctx context.Context, groups Groups, wake <-chan struct{}, list func(context.Context) ([]uint32, error), follow func(ctx context.Context, group uint32)) {
	var running sync.WaitGroup
	defer running.Wait()
	stops := map[uint32]context.CancelFunc{}
	for ctx.Err() == nil {
		var changed <-chan struct{}
		if groups != nil {
			changed = groups.Changed()
		}
		numbers, err := list(ctx)
		for group, stop := range stops {
			if err == nil && !slices.Contains(numbers, group) {
				stop()
				delete(stops, group)
			}
		}
		for _, group := range numbers {
			if stops[group] == nil {
				following, stop := context.WithCancel(ctx)
				stops[group] = stop
				running.Go(func() { follow(following, group) })
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-wake:
		case <-time.After(time.Minute): // no signal tells of an empty group's removal
		}
	}
}
