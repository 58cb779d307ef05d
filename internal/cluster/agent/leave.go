package agent

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
)

const (
	// leaveTimeout covers an election, which the preceding drain may have started, and the move of this node's vote.
	leaveTimeout  = 15 * time.Second
	leaveInterval = time.Second
)

// leave asks the leader to remove this node. Once it is removed, leave deletes its certificate and stops the
// server.
func (l *Agent) leave(ctx context.Context, _ api.Empty) (api.ClusterLeft, error) {
	if l.Config.Group != 0 {
		return api.ClusterLeft{}, fsapi.Errorf(fsapi.Invalid, "a node can only leave all groups at once, which stops its server: run %s",
			shell.Inline("strake cluster leave --data %s", l.Dir.First().Path))
	}
	out, err := leaveCluster(ctx, func() error {
		h, err := callOnce[peer.Health](ctx, l.leaderLink(), peer.OpHealth, peer.HealthRequest{Leave: true})
		if err != nil {
			return err
		}
		return rest.Confirm(ctx, h.Losses...)
	}, func() (api.ClusterLeft, error) {
		return callOnce[api.ClusterLeft](ctx, l.leaderLink(), peer.OpLeave, api.Empty{})
	})
	if err != nil || !out.HasLeft {
		return out, err
	}
	if err := l.member.Forget(); err != nil {
		return out, err
	}
	out.Note = "its server stops now. Remove " + l.Dir.Path + " to use this machine for something else"
	l.once.Do(func() { time.AfterFunc(ReplyGrace, func() { close(l.removed) }) })
	return out, nil
}

// leaveCluster calls ask until the node has left or leaveTimeout has passed, but only after confirm has succeeded
// (D25). It retries either while there is no leader.
func leaveCluster(ctx context.Context, confirm func() error, ask func() (api.ClusterLeft, error)) (out api.ClusterLeft, err error) {
	confirmed := false
	for end := time.Now().Add(leaveTimeout); ; {
		if !confirmed {
			err = confirm()
			confirmed = err == nil
		}
		if confirmed {
			out, err = ask()
		}
		again := isLeaderUnavailable(err) || err == nil && !out.HasLeft
		if !again || !time.Now().Before(end) || clock.Sleep(ctx, clock.Real, leaveInterval) != nil {
			return out, err
		}
	}
}
