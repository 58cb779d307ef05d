// Package roam keeps a client's changes in order when it fails over to another node of a cluster.
//
// A node that hangs or is cut off from the leader may hold unanswered requests. The client retransmits them
// to another node, and then sends newer ones. The first node must never execute the old requests after those.
// Connections whose changes must stay in order share an ordering key, such as an NFS client's address.
//
//  1. Before its first change, a connection is announced to the leader (Conn.Arrive). The leader asks every
//     other node that serves the volume to yield.
//  2. A node yields (Table.Yield) by closing the connections with that key which the client has abandoned,
//     discarding their unread requests, and by waiting for the changes in flight.
//  3. A node that does not respond loses its session with the leader. That fences its connections, because
//     each may make changes only in the session in which it was announced (vfs.SessionFence).
//
// The package tracks one node's writing connections. It is independent of client protocols, and of the
// transport between nodes.
package roam
