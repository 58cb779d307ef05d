// Package agent is what every node of a cluster runs, whether or not it leads.
//
// An Agent serves the node's drives, answers the leader's heartbeats, runs its upkeep tasks, and
// has a Host run one more Agent for each further metadata group. On a node with the keys it carries the
// sessions of mounts and doors, whose bytes go straight to the drives (direct.go). On a voter it also runs the
// node's Raft replica. Failover happens here (replica.lead in voter.go): when the replica wins an
// election, the agent calls Lead with a Term, and that call serves the store until the term ends.
//
// The package must not know how a store is opened or served, nor any door but the node's own socket.
package agent
