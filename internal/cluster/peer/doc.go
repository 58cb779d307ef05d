// Package peer defines the messages that the nodes of a cluster exchange: heartbeats, registration, voter
// keys, shared settings, orders for metadata groups, flushes of staged writes and upkeep tasks. Drive I/O
// is in package remote, Raft traffic in package voter.
//
// It holds no state and knows neither the leader nor the agent, which implement the two ends.
//
// Call numbers and JSON names are released: nodes of different versions talk to each other. Fields may be
// added. A new call needs a cluster version (member.Level), or a caller that can do without it.
package peer
