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

// Members of a group, ascending. Learners get everything and have no vote.
type Members struct{ Voters, Learners []NodeID }

func membersOf(c *pb.ConfState) (m Members) {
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

// Status of a node, as far as it knows.
type Status struct {
	Node    NodeID
	Term    uint64
	Leader  NodeID // 0: none is known
	Members Members
	// Commit is the index up to which the log is committed, Applied up to which the
	// tables have it.
	Commit, Applied uint64
	LogBytes        int64
	// Failure is why the node takes no part, or why its tables do not follow the log;
	// nil: all is well.
	Failure error
	// Strain is why timeouts are longer than usual.
	Strain Strain

	confAt uint64
}

// Status of the node. It does not wait.
func (n *Node) Status() Status {
	s := *n.status.Load()
	n.replica.mu.Lock()
	s.Commit = n.replica.commit
	n.replica.mu.Unlock()
	s.Applied, s.LogBytes = n.replica.applied.Load(), n.log.size()
	s.Strain, _ = n.loop.timeouts.strain(s.Leader)
	for _, p := range []*error{n.loop.hangs.Load(), n.replica.failure.Load()} {
		if p != nil && s.Failure == nil {
			s.Failure = *p
		}
	}
	return s
}

// do runs f in the loop.
func (n *Node) do(ctx context.Context, f func() error) error {
	_, err := ask(ctx, n, func() (struct{}, error) { return struct{}{}, f() })
	return err
}

// ask runs f in the loop for what it returns. After an error f may run yet.
func ask[T any](ctx context.Context, n *Node, f func() (T, error)) (answer T, err error) {
	type result struct {
		answer T
		err    error
	}
	done := make(chan result, 1)
	n.inbox.call(func() {
		answer, err := f()
		done <- result{answer, err}
	})
	select {
	case r := <-done:
		return r.answer, r.err
	case <-n.ctx.Done():
		return answer, fsapi.Errorf(fsapi.Closed, "kv: node %d is closed", n.o.ID)
	case <-ctx.Done():
		return answer, fsapi.Errorf(fsapi.Interrupted, "kv: %w", context.Cause(ctx))
	}
}

// Reconfigure changes the members, all at once. It returns when a majority of the old and
// of the new voters has agreed. Only the leader can do it: others say fsapi.ReadOnly. After
// an error the change may still come. A node becomes a learner first; a learner becomes a
// voter when it has the log, which Reconfigure waits for.
func (n *Node) Reconfigure(ctx context.Context, want Members) error {
	want = Members{slices.Sorted(slices.Values(want.Voters)), slices.Sorted(slices.Values(want.Learners))}
	all := slices.Sorted(slices.Values(slices.Concat(want.Voters, want.Learners)))
	if len(want.Voters) == 0 || len(slices.Compact(slices.Clone(all))) < len(all) || all[0] == 0 {
		return fsapi.Errorf(fsapi.Invalid, "kv: a group needs voters, and each member once: %v", want)
	}
	return n.await(ctx, "for the members to change", func() (bool, error) {
		return ask(ctx, n, func() (bool, error) { return n.loop.reconfigure(want) })
	})
}

// reconfigure proposes what is missing, unless something is under way.
func (l *loop) reconfigure(want Members) (done bool, err error) {
	now := membersOf(l.state.conf)
	s := l.raw.BasicStatus()
	switch joint := len(l.state.conf.GetVotersOutgoing()) > 0; {
	case !joint && now.equal(want):
		return true, nil
	case s.RaftState != etcd.StateLeader:
		return false, fsapi.Errorf(fsapi.ReadOnly, "kv: node %d is not the leader: change the members at the leader, node %d", l.n.o.ID, s.Lead)
	case joint:
		return false, nil
	}
	for _, id := range want.Voters {
		if slices.Contains(now.Voters, id) {
			continue
		}
		if !slices.Contains(now.Learners, id) {
			return false, fsapi.Errorf(fsapi.Invalid, "kv: node %d must be a learner before it can be a voter", id)
		}
		if !l.follows(id) {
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
	change(pb.ConfChangeAddNode, want.Voters, now.Voters)
	change(pb.ConfChangeAddLearnerNode, want.Learners, now.Learners)
	change(pb.ConfChangeRemoveNode, slices.Concat(now.Voters, now.Learners), slices.Concat(want.Voters, want.Learners))
	_ = l.raw.ProposeConfChange(c) // an error, or nothing: await asks again
	return false, nil
}

// follows says whether a node has the log but for what is on its way: a voter that lags
// may hold up every commit.
func (l *loop) follows(id NodeID) (ok bool) {
	enough := l.log.before(math.MaxUint64, messageBytes)
	l.raw.WithProgress(func(i uint64, _ etcd.ProgressType, pr tracker.Progress) {
		ok = ok || i == uint64(id) && pr.State == tracker.StateReplicate && pr.RecentActive && pr.Match >= enough
	})
	return ok
}

// AwaitInSync returns when a follower of this leader has the log, but for what is on its way:
// fsapi.Interrupted when ctx ends before.
func (n *Node) AwaitInSync(ctx context.Context, id NodeID) error {
	return n.await(ctx, "for a follower to catch up", func() (bool, error) {
		return ask(ctx, n, func() (bool, error) { return n.loop.follows(id), nil })
	})
}

// PreferSuccessors names the voters that could serve in this leader's place, for the rest of
// its term. If it must step down, it hands over to one of them, even if another has more of
// the log. It does not wait, and keeps ids.
func (n *Node) PreferSuccessors(ids []NodeID) {
	if h := n.leader.Load(); h != nil {
		h.t.preferred.Store(&ids)
	}
}

// Transfer gives the lead to a voter and returns when that has it. 0 is the one that has
// most of the log. What the leader shows and a majority does not have may be taken back: Sync
// before, and write nothing meanwhile.
func (n *Node) Transfer(ctx context.Context, to NodeID) error {
	return n.await(ctx, "for another leader", func() (bool, error) {
		return ask(ctx, n, func() (bool, error) { return n.loop.transfer(&to) })
	})
}

// transfer asks a voter to take the lead, and says whether it has it.
func (l *loop) transfer(to *NodeID) (done bool, err error) {
	s := l.raw.BasicStatus()
	leads := s.RaftState == etcd.StateLeader
	if *to == 0 && leads {
		*to = l.successor()
	}
	switch {
	case *to != 0 && s.Lead == uint64(*to):
		return true, nil
	case !leads && s.Lead != 0:
		return false, fsapi.Errorf(fsapi.ReadOnly, "kv: node %d is not the leader: transfer leadership at node %d", l.n.o.ID, s.Lead)
	case *to != 0 && !slices.Contains(l.state.conf.GetVoters(), uint64(*to)):
		return false, fsapi.Errorf(fsapi.Invalid, "kv: node %d is not a voter", *to)
	case *to != 0 && leads && s.LeadTransferee != uint64(*to):
		l.handing = true
		l.raw.TransferLeader(uint64(*to))
	}
	return false, nil
}
