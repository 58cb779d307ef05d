// Package roam keeps a client's changes in order when it goes on at another node of a cluster.
//
// A node that hangs, or is cut off from the leader, may have requests that it has not answered. The client sends them
// again to another node, and then newer ones. The first node must not carry the old ones out after those.
//
//  1. Before its first change, a connection arrives (vfs.Arriver): the leader asks every other node that serves the
//     volume to yield.
//  2. A node yields (Table.Yield) by closing the subject's connections that their client has left, with the requests
//     that are still unread, and by finishing the changes under way on the others.
//  3. A node that does not answer loses its session. The changes of a connection are confined to the session that it
//     arrived in (vfs.SessionFence).
//
// The package owns which connections of one node change volumes. It must not know any protocol, nor how nodes reach
// each other.
package roam
