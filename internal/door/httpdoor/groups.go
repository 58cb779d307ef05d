package httpdoor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Groups provides the change feeds of the metadata groups other than group 0. It is safe for concurrent use.
type Groups interface {
	// Numbers lists the groups in order.
	Numbers(ctx context.Context) ([]uint32, error)
	// Holding lists, in order, the groups that have a volume for which match returns true.
	Holding(match func(id fsapi.VolumeID, name string) bool) []uint32
	// Changed returns a channel that is closed when a volume of these groups is next created, renamed, moved or
	// deleted.
	Changed() <-chan struct{}
	// Feed returns a group's change feed. If hooked is set, it may omit S3 buckets without webhooks.
	Feed(group uint32, hooked bool) GroupFeed
}

// GroupFeed is the change feed of one metadata group. Sequence numbers are local to the group, but volume IDs
// are those of group 0. Follow returns fsapi.NotExist if from is no longer retained. It may call fn with no
// changes, even repeatedly for one sequence number.
type GroupFeed interface {
	Last(ctx context.Context) (uint64, error)
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
}

// FollowGroups runs follow in a goroutine for each group that list returns, until ctx is done, and cancels it
// when the group is no longer listed. It calls list again when groups changes or wake fires; either may be nil.
// If list fails, the running calls continue.
func FollowGroups(ctx context.Context, groups Groups, wake <-chan struct{},
	list func(context.Context) ([]uint32, error), follow func(ctx context.Context, group uint32),
) {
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
		case <-time.After(time.Minute): // the removal of an empty group is not signalled
		}
	}
}
