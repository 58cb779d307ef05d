package agent

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/drives"
)

// reachBucketTimeout bounds the probe of one bucket.
const reachBucketTimeout = 8 * time.Second

// answerReach implements peer.OpReach.
func answerReach(ctx context.Context, l *Agent, q *peer.ReachRequest) (out peer.Reach, err error) {
	nodes := make(chan []member.NodeID)
	go func() { nodes <- l.search.finder.Unreachable(ctx, q.Nodes) }()
	tried := make(chan peer.DryRun)
	go func() { tried <- dryRun(ctx, l) }()
	errs := peer.Gather(q.Buckets, func(b peer.ReachBucket) error { return reachBucket(ctx, b) })
	out = peer.Reach{Nodes: <-nodes, Buckets: map[string]string{}, DryRun: <-tried}
	for i, err := range errs {
		if err != nil {
			out.Buckets[q.Buckets[i].Where] = problem.OneLine(err)
		}
	}
	return out, ctx.Err()
}

// reachBucket reads the identity of a bucket drive. It writes nothing: the drive is the leader's.
func reachBucket(ctx context.Context, b peer.ReachBucket) error {
	ctx, cancel := context.WithTimeout(ctx, reachBucketTimeout)
	defer cancel()
	store, err := drives.OpenBucket(ctx, b.Where, b.Keys, provider.Options{Retry: backoff.Policy{Attempts: 2, Base: 200 * time.Millisecond}})
	if err != nil {
		return err
	}
	found, err := bucket.ReadIdentity(ctx, store)
	if err == nil && found.ID != b.ID {
		err = fsapi.Errorf(fsapi.NoDevice, "its URL leads to another drive there")
	}
	return errors.Join(err, store.Close())
}
