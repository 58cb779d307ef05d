package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Warm loads a segment into the caches of the drives from which it would be read. It returns the bytes fetched, which
// is 0 if they have no cache.
func (s *Store) Warm(ctx context.Context, seg *fsapi.Segment) (int64, error) {
	at := locationOf(seg)
	for i := range at.copies {
		c := &at.copies[i]
		if !c.Readable() {
			continue
		}
		if !c.Sharded() {
			return s.warmParts(ctx, seg, c, 1)
		}
		return s.warmParts(ctx, seg, c, c.K)
	}
	return 0, nil
}

// warmParts warms the first n replicas or shards whose drives are readable.
func (s *Store) warmParts(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int) (fetched int64, err error) {
	for i, id := range c.Drives {
		d, derr := s.o.Drives.Drive(id)
		if id == 0 || derr != nil || n == 0 || !s.o.Drives.State(id).Readable() {
			continue
		}
		n--
		w, ok := d.(drive.Warmer)
		if !ok {
			continue
		}
		got, werr := w.Warm(ctx, PartName(seg.ID, c, i))
		fetched += got
		if werr != nil {
			return fetched, werr
		}
	}
	return fetched, nil
}
