package s3

import (
	"context"

	"github.com/strakefs/strake/internal/door/httpdoor"
)

// GroupFeed is the Feed of one metadata group.
type GroupFeed = httpdoor.GroupFeed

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
