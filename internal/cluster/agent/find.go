package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A node that gets no heartbeats looks for the others (package locate), and registers with the leader: its address may
// have changed, or theirs.

// addressSearch holds an Agent's state for that search.
type addressSearch struct {
	finder  *locate.Finder
	machine *locate.Machine
	found   chan struct{} // holds a token when the finder has found a leader
}

func newAddressSearch(l *Agent) *addressSearch {
	s := &addressSearch{machine: locate.OpenMachine(l.FS, l.Dir.Machine()), found: make(chan struct{}, 1)}
	conf := l.Config.Cluster
	conf.Multicast = conf.Multicast && l.Config.Group == 0 // further groups follow the first
	s.finder = locate.NewFinder(locate.Options{
		Identity: l.member.Identity, Config: &conf, Clock: l.Clock, Log: l.Log,
		Self:          func() locate.Greeting { return greetingOf(l) },
		Seeds:         func() ([]string, bool) { return seedsOf(l) },
		Redirected:    func(n member.NodeID) { l.replica.links.Reconnect(n) }, // only on a voter
		ReachesLeader: func() bool { return askReady(l) == nil },
		LeaderFound: func() {
			chans.Wake(s.found)
		},
	})
	return s
}

func greetingOf(l *Agent) locate.Greeting {
	g := locate.Greeting{Name: l.member.Name(), Version: api.Version(), Started: l.started.UnixMilli()}
	if v := l.replica; v != nil {
		g.Leads, g.Trouble, g.Members, g.Was = v.leader() == l.member.NodeID, v.failureText(), v.state.Members(), l.search.machine.Was()
	}
	return g
}

// callerAddresses implements member.ServerOptions.Addresses.
func callerAddresses(l *Agent, c member.Caller) []string {
	m := knownMember(l, c.NodeID)
	if m.NodeID == 0 && c.IsLeader {
		return l.member.LeaderAddresses()
	}
	return []string{l.search.finder.Address(&m)}
}

// seedsOf implements locate.Options.Seeds. A further group has the nodes of the first, whose leader has accepted their
// addresses.
func seedsOf(l *Agent) (addresses []string, confirmed bool) {
	if l.Config.Group == 0 || l.part.Member != nil {
		return l.member.LeaderAddresses(), false
	}
	first, err := voter.OpenState(l.FS, l.Dir.First().Voter())
	if err != nil {
		return l.member.LeaderAddresses(), false
	}
	for _, m := range first.Members() {
		if at, err := groupPort(m.Address, l.Config.Group); err == nil && m.Voter {
			addresses = append(addresses, at)
		}
	}
	return addresses, true
}

// heartbeat notes that the leader has reached this node.
func (s *addressSearch) heartbeat(self member.NodeID, g *peer.Heartbeat) error {
	s.finder.Heartbeat(g.Members)
	if i := slices.IndexFunc(g.Members, func(m member.Member) bool { return m.NodeID == self && m.Voter }); i >= 0 {
		return s.machine.Reached(g.Members[i].Address)
	}
	return nil
}

const (
	heartbeatTimeout = 15 * time.Second
	registerWarning  = time.Minute // between two warnings that a registration has failed
)

// register sends this node's address to the leader: at the start, while no heartbeats arrive, and when the finder has
// found a leader that sends none.
func (l *Agent) register(ctx context.Context) {
	var warned time.Time
	for due := true; ; {
		if due {
			err := l.sendRegistration(ctx)
			// Stop registering, or this clone would take over the address when the real node next restarts.
			if errors.Is(err, fsapi.Exist) {
				l.search.finder.Refuse(err)
				l.Log.Error("this machine is a clone of a running node, and takes no part in the cluster", "err", err)
				return
			}
			now := l.Clock.Now()
			starting := l.replica != nil && now.Sub(l.started) <= heartbeatTimeout
			if err != nil && ctx.Err() == nil && !starting && now.Sub(warned) > registerWarning {
				l.Log.Warn("no heartbeat from the leader, and this node cannot register with it; trying again", "err", err)
				warned = now
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-l.search.found:
			due = true
		case <-l.Clock.After(heartbeatTimeout):
			due = l.Clock.Now().Sub(l.heartbeatTime()) > heartbeatTimeout
		}
		if l.search.finder.Clone() != nil {
			return
		}
	}
}
