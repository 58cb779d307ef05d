// Package group manages the further metadata groups of a cluster. Each is a separate store on the same nodes, with its
// own Raft log, leader, keys and directories, so that the leaders of many volumes are spread over the nodes.
//
// The first group stores the list. Its leader creates and removes groups, keeps their members and admin states
// equal to its own, chooses their voters, balances their leaders and relays their problems and load.
// The package does not know which group has a
// volume (package route), nor how a node runs its part in a group (package agent).
package group
