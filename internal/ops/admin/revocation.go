package admin

import (
	"context"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/tokens"
)

// ShareRevocations makes revocations take effect on read-only servers that follow the metadata in a bucket. The
// writer does not know these servers and cannot notify them. Instead, they trust credentials only for the length
// of a lease, and the writer waits that long after each revocation. For the nodes of a cluster, see package
// gateway.
//
// follower is nil on the writer. bucket is the writer's engine, or nil if the metadata is not in a bucket.
func ShareRevocations(ctx context.Context, checker *access.Checker, users *iam.Table, table *tokens.Table, follower *store.Follower, bucket kv.Engine) {
	switch {
	case follower != nil:
		lease := access.NewLease(ctx, follower.CatchUp, checker.Recheck)
		users.Require(lease.Check)
		table.Require(lease.Check)
	case bucket != nil:
		checker.AfterRevoke(func(ctx context.Context) error {
			err := bucket.Sync(ctx)
			if err == nil {
				err = clock.Sleep(ctx, clock.Real, access.LeaseWait)
			}
			if err != nil {
				return fsapi.Errorf(fsapi.KindOf(err), "the change is in force here, but read-only servers may not have it until 'strake flush' succeeds: %w", err)
			}
			return nil
		})
	}
}
