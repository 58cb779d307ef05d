package agent

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/settings"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Settings holds the node's effective configuration, including the cluster's shared settings, and the TLS
// certificates for its doors. Agent.Config, in contrast, has only the node's file and flags. Safe for concurrent
// use.
type Settings struct {
	*settings.Node
	// Certificates serves the doors of a trusted node, whether or not it leads. It needs no Shutdown.
	Certificates *certs.Set

	term func() uint64 // of the last heartbeat
}

// openSettings reads the cached settings. link returns a new link to the leader.
func openSettings(n *datadir.Node, link func() *member.Link, term func() uint64) *Settings {
	s := &Settings{Node: settings.OpenNode(n), term: term}
	a := &leaderAuthority{link: link, term: term}
	s.Certificates = certs.New(certs.Options{
		Config: func() *config.TLS { return &s.Live.Now().TLS }, Leader: a.pair, Hosts: s.Hosts, Clock: n.Clock, Log: n.Log,
	})
	return s
}

// answer handles peer.OpSettings and peer.OpCheckSettings.
func (s *Settings) answer(ctx context.Context, op uint16, q peer.Settings) (peer.SettingsState, error) {
	switch {
	case q.Term < s.term():
		return peer.SettingsState{}, fsapi.Errorf(fsapi.Fenced, "another node is the leader now")
	case op == peer.OpCheckSettings:
		return s.State(), s.Check(q)
	}
	return s.Apply(context.WithoutCancel(ctx), q), nil
}

// fetchSettings caches the shared settings on a machine that has just joined, and returns notes for the
// administrator. Where that fails, the leader sends them when the node's server runs.
func fetchSettings(ctx context.Context, n *datadir.Node, m *member.Membership) (notes []string) {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	link := member.NewLink(member.LinkOptions{
		Identity: m.Identity, Service: peer.MemberService, Target: func() ([]string, member.NodeID) { return m.LeaderAddresses(), 0 },
	})
	// After an error s is empty. It is still applied, to clear the settings cached from an earlier cluster.
	s, _ := callOnce[peer.Settings](ctx, link, peer.OpFetchSettings, api.Empty{})
	node := settings.NewNode(n)
	if err := node.Check(s); err != nil {
		notes = append(notes, "this machine cannot use all shared settings of the cluster: "+problem.OneLine(err)+
			". Until that is put right, the doors in question stay closed here")
	}
	node.Apply(ctx, s)
	return notes
}

// leaderAuthority gets the certificate authority for clients from the leader, and keeps it in memory.
type leaderAuthority struct {
	link func() *member.Link
	term func() uint64 // only a new leader can have another authority

	mu    sync.Mutex
	last  []byte    // guarded by mu
	of    uint64    // the term of last; guarded by mu
	asked time.Time // when the leader last failed to answer; guarded by mu
	err   error     // why; guarded by mu
}

// pair implements certs.Options.Leader.
func (a *leaderAuthority) pair(ctx context.Context) ([]byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if term := a.term(); (a.last == nil || a.of != term) && time.Since(a.asked) >= leaderRetry {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), healthTimeout)
		defer cancel()
		if pair, err := callOnce[[]byte](ctx, a.link(), peer.OpAuthority, api.Empty{}); err == nil {
			a.last, a.of = pair, term
		} else {
			a.asked, a.err = time.Now(), err
		}
	}
	if a.last == nil {
		return nil, fsapi.Wrap(fsapi.NoDevice, a.err, "get the certificate authority from the leader")
	}
	return a.last, nil
}

// leaderRetry is how long a reply from the leader is cached. It limits the calls that unauthenticated clients can
// cause.
const leaderRetry = 250 * time.Millisecond
