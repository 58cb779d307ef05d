// Package voter is what a node of a cluster needs to keep the metadata with others.
//
// It owns: who the others are and where they are reached (State), and how the messages of package
// kv/raft get to them (Transport). It must not know what the messages say, nor drives, keys or
// the leader's work.
//
// # State
//
// A file, as JSON: {"form":1, "first":true, "members":[…], "level":1}, the members as the cluster's table
// has them. The leader sends it with each greeting. A node reads it before it knows of any leader.
//
// # Transport
//
// The service is "metadata". A message of Raft is a notice; one that is longer than a part comes in
// parts. Two connections lead to each node, so that votes do not wait for entries.
//
//	notice 1  the end of a message, or all of it
//	notice 2  a part that others follow
//	call 1    fileRequest, answered with at most filePart bytes; none: the file has ended
//
// Further groups share their two connections (Links). There, a notice has several messages, each after its group and its
// length: four bytes each, big-endian. Group 0 has its own, since it must elect a leader before there is a cluster map.
//
// # Goroutines and locks
//
// Two for each node that there are messages for; Close ends them. State.mu, Links.mu and Transport.mu are
// innermost.
package voter
