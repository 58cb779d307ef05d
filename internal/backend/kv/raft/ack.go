package raft

import (
	"context"
	"slices"
)

// Ack states that a node had voted in no term after Term at the moment of Node.Ack. That is all that a leader learns from
// the node's answer in a ReadIndex round, so a follower that sends an Ack with its request can save the round. The zero
// value states nothing.
type Ack struct {
	Node NodeID `json:"node,string"`
	Term uint64 `json:"term"`
}

// Ack returns the node's present Ack. It counts only for client requests that arrived before the call.
func (n *Node) Ack() Ack {
	return Ack{n.opts.ID, n.log.durableState().hard.term} // a vote is durable before it is sent
}

type ackKey struct{}

// WithAck returns a context in which the confirm function of Leader.BeginRequest counts a.
func WithAck(ctx context.Context, a Ack) context.Context { return context.WithValue(ctx, ackKey{}, a) }

// ackedByMajority reports whether the leader and the sender of the context's Ack are a majority. A successor needs the
// vote of one of them, and the leader ends its term before it votes (loop.checkLeadership).
func (l *Leader) ackedByMajority(ctx context.Context) bool {
	a, _ := ctx.Value(ackKey{}).(Ack)
	self, m := l.node.opts.ID, l.node.status.Load().Members
	return a.Term == l.term.number && a.Node != self && !m.joint && len(m.Voters) <= 3 &&
		slices.Contains(m.Voters, a.Node) && slices.Contains(m.Voters, self) && l.term.failure() == nil
}
