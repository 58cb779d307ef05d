package gateway

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
)

// Bounds of the audit events that wait for the leader.
const (
	maxQueued    = 10_000
	eventsAtOnce = 100
)

// auditLinger is how long an event waits for others.
const auditLinger = 50 * time.Millisecond

// auditQueue sends a node's audit events to the leader in batches. It never blocks a request: events are dropped
// and counted when it is full. Safe for concurrent use.
type auditQueue struct {
	queued  chan audit.Event
	dropped atomic.Int64  // since that was last logged
	unsent  []audit.Event // taken from queued; only run uses it, and then finish
}

func newAuditQueue() *auditQueue { return &auditQueue{queued: make(chan audit.Event, maxQueued)} }

func (q *auditQueue) add(e audit.Event) {
	select {
	case q.queued <- e:
	default:
		q.dropped.Add(1)
	}
}

// run sends events until ctx ends. After a lost reply a batch is written twice, and searches drop the duplicates.
func (q *auditQueue) run(ctx context.Context, leader leaderClient, log *slog.Logger) {
	for {
		if len(q.unsent) == 0 {
			select {
			case e := <-q.queued:
				q.unsent = append(q.unsent, e)
				if len(q.queued) < eventsAtOnce { // batch events, so that each write does not cost the leader a second call
					_ = clock.Sleep(ctx, clock.Real, auditLinger)
				}
			case <-ctx.Done():
				return
			}
		}
		if q.send(ctx, leader) != nil && clock.Sleep(ctx, clock.Real, forward.LeaderPoll) != nil {
			return
		}
		q.logDropped(log)
	}
}

func (q *auditQueue) send(ctx context.Context, leader leaderClient) error {
	for len(q.unsent) < eventsAtOnce && len(q.queued) > 0 {
		q.unsent = append(q.unsent, <-q.queued)
	}
	_, err := call[api.Empty](ctx, leader, auditPath, q.unsent)
	if err == nil {
		q.unsent = nil
	}
	return err
}

// finish sends the events that remain after run. At the first failure it drops the rest.
func (q *auditQueue) finish(ctx context.Context, leader leaderClient, log *slog.Logger) {
	for len(q.unsent)+len(q.queued) > 0 {
		if q.send(ctx, leader) != nil {
			q.dropped.Add(int64(len(q.unsent) + len(q.queued)))
			break
		}
	}
	q.logDropped(log)
}

func (q *auditQueue) logDropped(log *slog.Logger) {
	if n := q.dropped.Swap(0); n > 0 {
		log.Error("cannot send audit events to the leader: they are missing from its log", "events", n)
	}
}
