// Package voter connects a node's Raft replica to the cluster. State stores the members and the replica's
// lifecycle, and Transport carries the messages of package kv/raft between nodes. The package must not know the
// content of those messages, nor drives, keys or the leader's work.
//
// # State
//
// The state is a JSON file, such as {"form":1, "first":true, "members":[…], "level":1}. The leader's heartbeats
// keep its copy of the member table current. A starting node needs that copy to reach the other voters before
// there is a leader.
//
// # Transport
//
// The RPC service is "metadata". Raft messages are sent as notices, which have no reply, and are split if they
// exceed messagePart. There are two connections to each node, so that votes do not queue behind log entries.
//
//	notice 1  a whole message, or its last part
//	notice 2  any earlier part of a message
//	call 1    fileRequest, answered with at most filePart bytes; an empty reply means end of file
//
// All further groups share one pair of connections (Links). There a notice holds several messages, each preceded
// by its group and its length as big-endian uint32. Group 0 has its own pair, since it must elect a leader before
// there is a cluster map.
//
// # Goroutines and locks
//
// Each destination node has two sender goroutines, which Close ends. State.mu and Links.mu are innermost.
package voter
