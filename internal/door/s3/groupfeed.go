package s3

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Groups gives the changes of further metadata groups. Safe for concurrent use.
type Groups interface {
	// Numbers lists the groups in order.
	Numbers(ctx context.Context) ([]uint32, error)
	// Feed returns the feed of one. With hooked it may leave out the buckets without webhooks.
	Feed(group uint32, hooked bool) GroupFeed
}

// GroupFeed is the Feed of one metadata group, whose batches have numbers of their own. Its changes have the volume
// numbers that Feed.VolumeName knows. Follow may call fn without changes, also again for the same batch.
type GroupFeed interface {
	Last(ctx context.Context) (uint64, error)
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
}

// ownFeed is the GroupFeed of group 0.
type ownFeed struct{ Feed }

// Last implements GroupFeed.
func (f ownFeed) Last(context.Context) (uint64, error) { return f.Feed.Last(), nil }

// groupNumbers lists all metadata groups, beginning with 0.
func (o *Options) groupNumbers(ctx context.Context) ([]uint32, error) {
	if o.Groups == nil {
		return []uint32{0}, nil
	}
	further, err := o.Groups.Numbers(ctx)
	return append([]uint32{0}, further...), err
}

// feedOf is Groups.Feed for any group.
func (o *Options) feedOf(group uint32, hooked bool) GroupFeed {
	if group == 0 {
		return ownFeed{o.Feed}
	}
	return o.Groups.Feed(group, hooked)
}
