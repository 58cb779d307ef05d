package leader

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// setLearners implements 'strake cluster learners'.
func (a *Admin) setLearners(ctx context.Context, req api.ClusterVoters) (out api.ClusterChanged, err error) {
	a.ns.Auto.mu.Lock() // no node becomes a voter meanwhile
	defer a.ns.Auto.mu.Unlock()
	if a.term == nil && len(req.Names) > 0 {
		return out, fsapi.Errorf(fsapi.Invalid, "learners follow voters, and this cluster has none: add nodes, or name three with 'strake cluster voters'")
	}
	var want []member.NodeID
	for _, name := range req.Names {
		m, err := a.ns.Table.ByName(name)
		if err == nil && !m.Learner {
			err = checkLearner(a.ns, &m)
		}
		if err != nil {
			return out, err
		}
		want = append(want, m.NodeID)
	}
	if err := a.ns.RequireVersion(ctx, member.LevelIncarnation); err != nil {
		return out, err
	}
	out.Note = "a node restarts when it becomes a learner or ceases to be one. 'strake cluster status' shows it as a learner once it is in the Raft group"
	return out, a.ns.Table.SetLearners(ctx, want)
}

// checkLearner refuses a node that cannot become a learner now.
func checkLearner(ns *Nodes, m *member.Member) error {
	switch {
	case m.Voter || m.Leader:
		return fsapi.Errorf(fsapi.Invalid, "node %s is a voter, and has the metadata already", m.Name)
	case !m.Trusted():
		return fsapi.Errorf(fsapi.Invalid, "node %s does not have the keys, and so serves no reads: name a node with the role full or gateway", m.Name)
	}
	p, _, err := ns.peerByName(m.Name)
	if err != nil {
		return err
	}
	switch _, status, _, err := p.Status(); {
	case err != nil:
		return fsapi.Errorf(fsapi.Busy, "node %s is unreachable: %w", m.Name, err)
	case !status.Learns:
		return fsapi.Errorf(fsapi.NotSupported, "node %s runs an older version of strake: upgrade it", m.Name)
	case status.Votes:
		return fsapi.Errorf(fsapi.Busy, "node %s is removing its old metadata: try again in some seconds", m.Name)
	}
	return nil
}

// syncLearners has the learners of the member table create their Raft state, and returns those that have one. A learner
// that fails holds back nothing else.
func (v *voterSync) syncLearners(ctx context.Context, now raft.Members) (ids []raft.NodeID) {
	for _, m := range v.ns.Table.Members() {
		p := v.ns.Peer(m.NodeID)
		if !m.Learner || p == nil {
			continue
		}
		err := v.reincarnate(ctx, &m, now)
		_, status, _, away := p.Status()
		id := voter.ID(&m)
		switch {
		case err != nil:
		case away == nil && !status.Votes && status.Learns && !p.restarting():
			err = v.ns.sendKeys(ctx, m, p, &status) // without keys
		case away == nil && status.Votes || slices.Contains(now.Learners, id):
			ids = append(ids, id)
		}
		if err != nil {
			v.ns.n.Log.Debug("a learner does not have the metadata yet", "node", m.Name, "err", err)
		}
	}
	slices.Sort(ids)
	return ids
}

// isLearning reports whether a learner is in the Raft group, and can apply its log.
func isLearning(ns *Nodes, m *member.Member, status *peer.NodeStatus) bool {
	return m.Learner && ns.o.Term != nil && status.Trouble == "" && slices.Contains(ns.o.Term.RaftNode().Status().Members.Learners, voter.ID(m))
}
