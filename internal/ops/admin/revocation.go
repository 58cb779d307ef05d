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

// ShareRevocations makes revocations hold on the read-only servers of a bucket, which the writer does
// not know: they trust credentials for a lease, and the writer waits that out. The nodes of a cluster
// are known to their leader: see package gateway.
//
// follower is nil on the writer; bucket is the writer's engine, or nil if that is not in a bucket.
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
