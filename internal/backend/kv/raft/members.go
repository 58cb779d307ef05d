package raft

import (
	"context"
	"math"
	"slices"

	etcd "go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Members lists the nodes of a group in ascending order. Learners replicate the log but do not vote.
type Members struct {
	Voters, Learners []NodeID

	joint  bool     // a majority of the former voters is needed, too
	former []NodeID // the voters before the change, while joint
}

// Joining reports whether a node is a new voter of a change that is still in joint consensus. Until that ends, the group
// needs a majority of the former voters, so the node cannot stand in for one of them.
func (m Members) Joining(id NodeID) bool {
	return m.joint && slices.Contains(m.Voters, id) && !slices.Contains(m.former, id)
}

func membersOf(c *pb.ConfState) (m Members) {
	m.joint = len(c.GetVotersOutgoing()) > 0
	for _, id := range c.GetVotersOutgoing() {
		m.former = append(m.former, NodeID(id))
	}
	for _, id := range c.GetVoters() {
		m.Voters = append(m.Voters, NodeID(id))
	}
	for _, id := range slices.Concat(c.GetLearners(), c.GetLearnersNext()) {
		m.Learners = append(m.Learners, NodeID(id))
	}
	slices.Sort(m.Voters)
	slices.Sort(m.Learners)
	return m
}

func (m Members) equal(o Members) bool {
	return slices.Equal(m.Voters, o.Voters) && slices.Equal(m.Learners, o.Learners)
}

// Status is a node's local view of its group.
type Status struct {
	Node    NodeID
	Term    uint64
	Leader  NodeID // 0: none is known
	Members Members
	// Commit and Applied are the last log indexes that are committed and applied to the tables.
	Commit, Applied uint64
	LogBytes        int64
	// Failure is the error that keeps the node out of the group or stops it from applying the log, or nil.
	Failure error
	// Strain explains why timeouts are longer than usual.
	Strain Strain

	confIndex uint64
}

// Status returns the node's status without waiting for the Raft loop.
func (n *Node) Status() Status {
	s := *n.status.Load()
	n.replica.mu.Lock()
	s.Commit = n.replica.commit
	n.replica.mu.Unlock()
	s.Applied, s.LogBytes = n.replica.applied.Load(), n.log.size()
	s.Strain, _ = n.loop.timeouts.strain(s.Leader)
	for _, p := range []*error{n.loop.hangErr.Load(), n.replica.failure.Load()} {
		if p != nil && s.Failure == nil {
			s.Failure = *p
		}
	}
	return s
}

// runOnLoop is queryLoop for a function without a result.
func (n *Node) runOnLoop(ctx context.Context, f func() error) error {
	_, err := queryLoop(ctx, n, func() (struct{}, error) { return struct{}{}, f() })
	return err
}

// queryLoop runs f on the Raft loop and returns its result. If ctx ends first, f may still run later.
func queryLoop[T any](ctx context.Context, n *Node, f func() (T, error)) (value T, err error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	n.inbox.call(func() {
		value, err := f()
		done <- result{value, err}
	})
	select {
	case r := <-done:
		return r.value, r.err
	case <-n.ctx.Done():
		return value, fsapi.Errorf(fsapi.Closed, "kv: node %d is closed", n.opts.ID)
	case <-ctx.Done():
		return value, fsapi.Errorf(fsapi.Interrupted, "kv: %w", context.Cause(ctx))
	}
}

// Reconfigure changes the membership atomically, and returns when majorities of both the old and the new voters have
// agreed. A node must be a learner before it becomes a voter, and Reconfigure waits for it to catch up. It returns
// fsapi.ReadOnly if this node is not the leader. After an error the change may still take effect.
func (n *Node) Reconfigure(ctx context.Context, want Members) error {
	want = Members{Voters: slices.Sorted(slices.Values(want.Voters)), Learners: slices.Sorted(slices.Values(want.Learners))}
	all := slices.Sorted(slices.Values(slices.Concat(want.Voters, want.Learners)))
	if len(want.Voters) == 0 || len(slices.Compact(slices.Clone(all))) < len(all) || all[0] == 0 {
		return fsapi.Errorf(fsapi.Invalid, "kv: a group needs voters, and each member once: voters %v, learners %v", want.Voters, want.Learners)
	}
	return n.awaitCondition(ctx, "for the members to change", func() (bool, error) {
		return queryLoop(ctx, n, func() (bool, error) { return n.loop.reconfigure(want) })
	})
}

// reconfigure reports whether the membership equals want. If not, it proposes the difference, unless a change is in
// progress or a new voter lags.
func (l *loop) reconfigure(want Members) (done bool, err error) {
	current := membersOf(l.state.conf)
	s := l.raw.BasicStatus()
	switch {
	case !current.joint && current.equal(want):
		return true, nil
	case s.RaftState != etcd.StateLeader:
		return false, fsapi.Errorf(fsapi.ReadOnly, "kv: node %d is not the leader: change the members at the leader, node %d", l.node.opts.ID, s.Lead)
	case current.joint:
		return false, nil
	}
	for _, id := range want.Voters {
		if slices.Contains(current.Voters, id) {
			continue
		}
		if !slices.Contains(current.Learners, id) {
			return false, fsapi.Errorf(fsapi.Invalid, "kv: node %d must be a learner before it can be a voter", id)
		}
		if !l.isCaughtUp(id) {
			return false, nil
		}
	}
	c := &pb.ConfChangeV2{}
	change := func(typ pb.ConfChangeType, ids, unless []NodeID) {
		for _, id := range ids {
			if !slices.Contains(unless, id) {
				c.Changes = append(c.Changes, &pb.ConfChangeSingle{Type: typ.Enum(), NodeId: new(uint64(id))})
			}
		}
	}
	change(pb.ConfChangeAddNode, want.Voters, current.Voters)
	change(pb.ConfChangeAddLearnerNode, want.Learners, current.Learners)
	change(pb.ConfChangeRemoveNode, slices.Concat(current.Voters, current.Learners), slices.Concat(want.Voters, want.Learners))
	_ = l.raw.ProposeConfChange(c) // if the proposal is dropped, Reconfigure retries
	return false, nil
}

// isCaughtUp reports whether a node is active and lags by at most one message. A lagging voter could stall every commit.
func (l *loop) isCaughtUp(id NodeID) (ok bool) {
	minMatch := l.log.indexRetaining(math.MaxUint64, messageBytes)
	l.raw.WithProgress(func(i uint64, _ etcd.ProgressType, pr tracker.Progress) {
		ok = ok || i == uint64(id) && pr.State == tracker.StateReplicate && pr.RecentActive && pr.Match >= minMatch
	})
	return ok
}

// AwaitInSync blocks until a follower of this leader lags by at most one message. It returns fsapi.Interrupted if ctx
// ends first.
func (n *Node) AwaitInSync(ctx context.Context, id NodeID) error {
	return n.awaitCondition(ctx, "for a follower to catch up", func() (bool, error) {
		return queryLoop(ctx, n, func() (bool, error) { return n.loop.isCaughtUp(id), nil })
	})
}

// PreferSuccessors sets the voters to which this leader hands over if it must step down in this term, even if another
// has a longer log. It does not block, and retains ids.
func (n *Node) PreferSuccessors(ids []NodeID) {
	if h := n.leader.Load(); h != nil {
		h.term.preferredSuccessors.Store(&ids)
	}
}

// TransferLeadership hands leadership to a voter and waits until that voter leads. If to is 0, it picks the best successor.
// Uncommitted batches may be rolled back, so stop writing and Sync first.
func (n *Node) TransferLeadership(ctx context.Context, to NodeID) error {
	return n.awaitCondition(ctx, "for another leader", func() (bool, error) {
		return queryLoop(ctx, n, func() (bool, error) { return n.loop.transfer(&to) })
	})
}

// transfer requests the leadership transfer and reports whether it is complete.
func (l *loop) transfer(to *NodeID) (done bool, err error) {
	s := l.raw.BasicStatus()
	leads := s.RaftState == etcd.StateLeader
	if *to == 0 && leads {
		*to = l.pickSuccessor()
	}
	switch {
	case *to != 0 && s.Lead == uint64(*to):
		return true, nil
	case !leads && s.Lead != 0:
		return false, fsapi.Errorf(fsapi.ReadOnly, "kv: node %d is not the leader: transfer leadership at node %d", l.node.opts.ID, s.Lead)
	case *to != 0 && !slices.Contains(l.state.conf.GetVoters(), uint64(*to)):
		return false, fsapi.Errorf(fsapi.Invalid, "kv: node %d is not a voter", *to)
	case *to != 0 && leads && s.LeadTransferee != uint64(*to):
		l.transferring = true
		l.raw.TransferLeader(uint64(*to))
	}
	return false, nil
}
