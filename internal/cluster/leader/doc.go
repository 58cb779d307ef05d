// Package leader is the leader's view of a cluster, and what it does about it.
//
//   - heartbeat.go: a heartbeat to every node each second, which detects unreachable nodes
//   - voters.go: which nodes replicate the metadata with Raft, and their keys
//   - autopilot.go, choose.go: the voters and the second copy that come with the third node
//   - invite.go, replace.go: roles of new nodes, and the replacement of dead ones
//   - follow.go: how a further metadata group follows the cluster map
//   - onecopy.go: writes while only one node with drives is left
//   - failover.go: choosing a successor, and handing the leadership over
//   - clock.go: clock skew, which can keep a voter from winning an election
//   - drives.go, staging.go: the drives and staging buffers of other nodes
//   - locate.go, offload.go, direct.go: reads and writes that nodes do themselves, and their keys
//   - workers.go: the nodes that run upkeep tasks
//   - admin.go, drain.go, check.go: the 'strake cluster' commands
//   - settings.go: changing the shared settings, and sending them to the nodes
//   - server.go: the calls and forwarded clients that come from other nodes
//
// The election itself is Raft's (package kv/raft). Package agent runs on every node, and opens a store, and
// with it this package, for each term that its node wins. This package sees the agent only as a Term, and
// knows neither the server's doors nor the further metadata groups, except through its options.
//
// A server without a cluster also has Nodes: it has no peers, and does nothing.
//
// JSON and certificate names call the leader "home".
//
// Lock order: Peer.reconciling, then the drive table's lock, then the member table's. Nodes.mu and Peer.mu
// are never held during I/O.
package leader
