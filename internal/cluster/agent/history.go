package agent

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// This file connects package history to the node's replica, and to the calls of leaders.

func (l *Agent) openHistory() *history.Tracker {
	o := history.Options{
		Node: &l.Node, ReadOnly: l.part.Offline(), Identity: l.member.Identity, Peers: l.historyPeers, Leave: l.leaveHistory,
		HasLog: func() bool { return len(l.holding().Voters) > 0 },
	}
	if l.replica != nil {
		o.Term = l.replica.state.Term()
	}
	return history.Open(o)
}

// historyPeers implements history.Options.Peers.
func (l *Agent) historyPeers(recorded []member.Member) []member.Member {
	switch {
	case l.replica != nil && !l.replica.state.Ended():
		recorded = history.Peers(l.replica.state.Members())
	case len(recorded) == 0:
		recorded = history.OnlyVoter(0, l.member.LeaderAddresses())
	}
	return l.part.withMap(recorded)
}

// withMap adds the nodes of the cluster map to the peers of a further group, and updates their addresses from it.
func (p *Part) withMap(peers []member.Member) []member.Member {
	if p.Member == nil {
		return peers
	}
	m, _ := p.Host.Map()
	peers = slices.Clone(peers)
	for i := range peers {
		if at := m.Member(peers[i].NodeID).Address; at != "" {
			peers[i].Address = at
		}
	}
	for _, node := range history.Peers(m.Members) {
		if member.Find(peers, node.NodeID).NodeID == 0 {
			node.Voter = false // that is its vote in group 0
			peers = append(peers, node)
		}
	}
	return peers
}

// leaveHistory implements history.Options.Leave. The next start moves the log into "before".
func (l *Agent) leaveHistory() error {
	if l.replica == nil {
		return nil
	}
	if err := l.replica.state.End(true); err != nil {
		return err
	}
	l.restart()
	return nil
}

// Offline implements leader.Part.
func (p *Part) Offline() bool { return p.Host.serve == nil }

// History implements leader.Part.
func (p *Part) History(n *datadir.Node) *history.Tracker {
	if p.history != nil {
		return p.history
	}
	o := history.Options{Node: n, ReadOnly: p.Offline()}
	if p.Member != nil && !p.Offline() { // a further group without voters, which can go on as a follower
		o.Identity, o.HasLog = p.Member.Identity, func() bool { return true }
		o.Peers = func([]member.Member) []member.Member {
			return p.withMap([]member.Member{{NodeID: p.Member.NodeID, Voter: true}})
		}
		o.Leave = func() error { return voter.CreateEnded(n.FS, n.Dir.Voter()) }
	}
	return history.Open(o)
}

// admit refuses a call other than a heartbeat, unless the node follows the caller's history.
func (c *leaderCalls) admit(ctx context.Context, q *rpc.Call) error {
	from := c.from
	if from.Claim = c.claim.Load(); from.Claim == nil {
		// A leader of a release up to 0.24.0 may open drives before its first heartbeat. Every change has its term.
		var call struct {
			Term remote.Term `json:"term"`
		}
		if hasTerm := json.Unmarshal(q.Head, &call) == nil && call.Term.Number != 0; !hasTerm {
			return nil
		}
		from.Claim = claimOfTerm(uint64(call.Term.Number))
	}
	return c.l.history.Admit(ctx, from, false)
}

// admitHeartbeat is admit for a heartbeat, whose Claim replaces that of the handshake.
func (c *leaderCalls) admitHeartbeat(ctx context.Context, hb *peer.Heartbeat) (peer.HistoryReport, error) {
	from := c.from
	if from.Claim = hb.Claim; from.Claim == nil {
		from.Claim = claimOfTerm(hb.Term)
	}
	c.claim.Store(from.Claim)
	if err := c.l.history.Admit(ctx, from, hb.Starting); err != nil {
		return peer.HistoryReport{}, err
	}
	if v := c.l.replica; v != nil && !v.state.Ended() && len(hb.Members) == 0 {
		return peer.HistoryReport{}, fsapi.Errorf(fsapi.NoDevice,
			"it is a voter, and this server has a copy of the metadata from before there were voters: stop this server")
	}
	return c.l.history.Heartbeat(from, hb)
}

// claimOfTerm returns the history of a leader whose release states none.
func claimOfTerm(term uint64) *member.Claim {
	return &member.Claim{Lineage: member.Lineage{History: member.History{Era: member.EraOf(term)}}}
}

// adoptHistory implements 'strake cluster adopt' on a node that does not lead.
func (l *Agent) adoptHistory(ctx context.Context, req api.ClusterAdopt) (api.ClusterChanged, error) {
	return l.history.Adopt(ctx, req, nil)
}
