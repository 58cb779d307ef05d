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
	"github.com/strakefs/strake/internal/core/problem"
)

// setLearners implements 'strake cluster learners'.
func (a *Admin) setLearners(ctx context.Context, req api.ClusterVoters) (out api.ClusterChanged, err error) {
	if err := awaitNamed(ctx, a.ns, req.Names, func(m member.Member) error { return checkLearner(a.ns, &m) }); err != nil {
		return out, err
	}
	a.ns.Auto.mu.Lock() // no node becomes a voter meanwhile
	defer a.ns.Auto.mu.Unlock()
	if a.term == nil && len(req.Names) > 0 {
		return out, fsapi.Errorf(fsapi.Invalid, "learners follow voters, and this cluster has none: add nodes, or name three with 'strake cluster voters'")
	}
	var want []member.NodeID
	for _, name := range req.Names {
		m, err := a.ns.Table.ByName(name)
		if err == nil && !m.Learner {
			if err = checkLearner(a.ns, &m); err != nil && a.n.Config.Group != 0 {
				continue // the first group asks again
			}
		}
		if err != nil {
			return out, err
		}
		want = append(want, m.NodeID)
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
	switch _, status, _, err := ns.Peer(m.NodeID).Status(); {
	case err != nil:
		return fsapi.Errorf(fsapi.Busy, "node %s is unreachable: %w", m.Name, err)
	case status.Votes:
		return fsapi.Errorf(fsapi.Busy, "node %s is removing its old metadata: try again in some seconds", m.Name)
	}
	return nil
}

// syncLearners makes the learners of the member table create their Raft state, and returns the sorted IDs of
// those that have it. A learner's failure is only logged, so that it blocks no other change.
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
		case away == nil && !status.Votes && !p.restarting():
			limited, cancel := context.WithTimeout(ctx, keysTimeout)
			err = v.ns.sendKeys(limited, m, p, &status) // without keys
			cancel()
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

// wasLearner reports whether a Raft learner had the learner role, rather than being a future voter, which has the
// keys or is a witness. The difference matters because a node that considers itself a voter keeps its metadata
// when it is removed from the cluster. p may be nil.
func wasLearner(p *Peer) bool {
	_, status, _, _ := p.Status() // the last one will do
	return status.Version != "" && status.Keys == 0 && !status.Witness
}

// learnerProblems reports a learner's faults. They are only warnings, since nothing depends on a learner.
func learnerProblems(name string, status *peer.NodeStatus) []problem.Problem {
	why := status.Trouble
	if why == "" && status.Full {
		why = "the disk of its data directory is nearly full"
	}
	if why == "" {
		return nil
	}
	return []problem.Problem{problem.New("learner_failed", problem.Warning, name, "learner %s has trouble with its copy of the metadata: %s", name, why).
		WithAdvice("Check that the disk of its data directory works and has free space, or leave it out of 'strake cluster learners'. " +
			"The leader answers the reads that it cannot.")}
}
