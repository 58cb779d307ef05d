package checkpoint

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
)

// ReachesEnd reports whether a Restore lost nothing, despite its Problems: all drives can be listed, and
// none has a blob with a later batch.
func ReachesEnd(ctx context.Context, drives []drive.Drive, r *Restored) bool {
	c := readCatalog(ctx, drives)
	for o := range c.locations {
		if o.epoch > r.Epoch || o.epoch == r.Epoch && o.last > r.Seq {
			return false
		}
	}
	return len(c.errs) == 0
}
