// Package history decides which history of a metadata group a node follows, so that a recovered copy never outranks a
// living cluster (D17, D32).
//
// A recovered copy has the cluster's authority, so certificates cannot tell it from the original. Each recovery
// therefore begins a member.History with a random id, which its leader states in every handshake. A node refuses all
// calls from a leader of another history until it has decided to follow that one. A voter then sets its log aside.
//
// Two histories that have served at the same time are rivals. Both sides store that, so that no later restart or
// election can pass for the death of one. Only 'strake cluster adopt' moves a node to a rival.
//
// Otherwise the node asks the other nodes that it knows, and applies the rules in rules.go. No date takes part:
// the only times are spans of silence, on the monotonic clock.
//
// The package owns the node's history file. It must not know Raft, drives or HTTP, and starts no lasting goroutines.
package history
