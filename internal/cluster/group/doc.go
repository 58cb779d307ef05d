// Package group manages the further metadata groups of a cluster. Each has its own Raft log, leader and volumes
// on the same nodes, so that the leaders of many volumes are spread over them.
//
// The first group, group 0, stores the list. Its leader creates and removes groups, chooses their voters,
// publishes the cluster map that they follow, balances their leaders and relays their problems and load. The
// package does not know which group has a volume (package route), nor how a node runs its part in a group
// (package agent).
package group
