package recovery

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// refuseLiving fails if a single server still uses a bucket that the restored metadata would claim, as in a trial on a
// spare machine (D17). A directory has a lock for that, and the nodes of a cluster compare their histories.
func (r *rebuild) refuseLiving(ctx context.Context, s *staged) error {
	recs, err := s.meta.Drives(ctx)
	if err != nil {
		return err
	}
	inCluster := r.Config.Group != 0 || slices.ContainsFunc(recs, func(rec meta.DriveRecord) bool { return rec.Kind == drives.KindNode })
	if inCluster || r.finder == nil { // a dump can be loaded without the keys that open the buckets
		return nil
	}
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	waiting := sync.OnceFunc(func() {
		r.notify("the old server did not stop cleanly: waiting up to 6 minutes to see whether it still runs")
	})
	var probes []func() error
	for _, found := range r.visible.found {
		if !drives.IsURL(found.where) {
			continue
		}
		probes = append(probes, func() error {
			// A bucket that fails here is compared with the restored metadata when it returns.
			if used, _ := drives.InUse(ctx, &r.Node, found.where, found.keys, false, waiting); used {
				return fsapi.Errorf(fsapi.Busy, "the old server still runs, and uses %s: stop it first. Nothing was changed. "+
					"To try a backup beside it, run 'strake meta restore --dry-run'", found.where)
			}
			return nil
		})
	}
	if err := cmp.Or(runProbes(ctx, 2*(openTimeout+drives.BucketIdlePoll), probes, nil)...); err != nil {
		return err
	}
	return ctx.Err()
}
