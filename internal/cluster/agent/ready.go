package agent

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	readyTimeout = 2 * time.Second // bounds one readiness call to the leader
	// verdictWait is how long a readiness probe waits for the further groups, so that a group that is down cannot
	// make the probe time out.
	verdictWait = 500 * time.Millisecond
)

// readiness caches whether this node can reach the leader of one group. Safe for concurrent use.
type readiness struct {
	mu  sync.Mutex
	at  time.Time // when the leader last answered or failed; guarded by mu
	err error     // guarded by mu

	judging singleflight.Group
	cutOff  error // guarded by Host.mu
}

// Ready fails unless this node can serve clients now: its doors are open, it reaches a leader that has a majority, and
// Host.Ready holds. It takes at most a few seconds.
func (l *Agent) Ready() error {
	err := l.Settings.Live.Trouble()
	if err == nil {
		err = reachLeader(l)
	}
	if err == nil && l.Config.Group == 0 {
		err = l.part.Host.Ready()
	}
	return err
}

// Ready fails if this node is cut off from a further group that other nodes reach. A group that is down everywhere does
// not count: a load balancer would drop all nodes, and with them the healthy groups. It may return the previous verdict.
func (h *Host) Ready() (err error) {
	waits := map[*readiness]<-chan singleflight.Result{}
	h.each(func(number uint32, p *runningPart) {
		l := p.agent
		if l == nil {
			return
		}
		waits[&l.ready] = l.ready.judging.DoChan("", func() (_ any, verdict error) {
			if l.Trusted() && reachLeader(l) != nil { // a node without the keys passes its clients on
				s := l.search.finder.Survey(context.Background())
				verdict = cutOff(context.Background(), l, &s)
			}
			h.update(number, func(*runningPart) { l.ready.cutOff = verdict })
			return nil, verdict
		})
	})
	ctx, cancel := context.WithTimeout(context.Background(), verdictWait)
	defer cancel()
	for r, judged := range waits {
		select {
		case <-judged:
		case <-ctx.Done():
		}
		h.mu.Lock()
		err = cmp.Or(err, r.cutOff)
		h.mu.Unlock()
	}
	return err
}

// cutOff returns an error if one of the surveyed nodes reaches the leader of the group, and this node still does not.
func cutOff(ctx context.Context, l *Agent, s *locate.Survey) error {
	other := l.search.finder.WhoReachesLeader(ctx, s)
	if other == "" || askReady(l) == nil {
		return nil
	}
	return fsapi.Errorf(fsapi.NoDevice, "node %s is cut off from the leader of group %d, which serves node %s", l.member.Name(), l.Config.Group, other)
}

// reachLeader calls askReady and caches its result for leaderRetry.
func reachLeader(l *Agent) error {
	r := &l.ready
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.at) >= leaderRetry {
		r.err = askReady(l)
		r.at = time.Now()
	}
	return r.err
}

// askReady fails unless this node reaches a leader that has a majority.
func askReady(l *Agent) error {
	if r := l.replica; r != nil && !r.isLearner() && r.running() != nil && r.leader() == 0 {
		return errors.New("the cluster has no leader, or this node is cut off from it")
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	link := l.leaderLink()
	defer link.Close()
	if _, err := link.Control(ctx); err != nil {
		return fsapi.Wrap(fsapi.NoDevice, err, "reach the leader")
	}
	_, err := peer.Call[api.Empty](ctx, link, peer.OpReady, api.Empty{})
	return fsapi.Wrap(fsapi.KindOf(err), err, "ask the leader")
}
