package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// readyTimeout is how long the leader may take to say that it serves.
const readyTimeout = 2 * time.Second

// readiness answers /readyz on a node that does not lead. Safe for concurrent use.
type readiness struct {
	live    *config.Live
	replica *replica            // nil: the node is not a voter
	link    func() *member.Link // returns a new link to the leader

	mu  sync.Mutex
	at  time.Time // when the leader was last asked; guarded by mu
	err error     // its answer; guarded by mu
}

// check fails unless this node can serve clients now: its doors are open, and it reaches a leader that has a
// majority. It takes at most a few seconds.
func (r *readiness) check() error {
	if err := r.live.Trouble(); err != nil {
		return err
	}
	if r.replica != nil && !r.replica.learns() && r.replica.running() != nil && r.replica.leader() == 0 {
		return errors.New("the cluster has no leader, or this node is cut off from it")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) >= leaderRetry {
		r.err = r.ask()
		r.at = time.Now()
	}
	return r.err
}

func (r *readiness) ask() error {
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	link := r.link()
	defer link.Close()
	if _, err := link.Control(ctx); err != nil {
		return fsapi.Wrap(fsapi.NoDevice, err, "reach the leader")
	}
	_, err := peer.Call[api.Empty](ctx, link, peer.OpReady, api.Empty{})
	return fsapi.Wrap(fsapi.KindOf(err), err, "ask the leader")
}
