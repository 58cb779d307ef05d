// Package relay proxies the sessions on a node to the leader, so that metadata goes to the leader while file
// data moves directly between the node and the drives.
//
// The package owns both ends of a proxied connection, and the staging buffer. It must not know how drives are
// reached or how data is decrypted: Options.Open provides that.
//
// Calls, replies and notices are forwarded unchanged, with two exceptions:
//
//   - Reads. If the data is on the drives of nodes, the leader replies with its layout (message.OpLocate),
//     including the read-ahead of a sequential reader. If the relay cannot read the data there, it falls back
//     to a read from the leader. An open may include the first read (vfs.OpenAndRead).
//   - Large writes. The relay keeps the data in the StagingBuffer and sends the leader only a reference to it
//     (message.OpStageWrite). The leader later has this node store the data, or fetches it. The client retains
//     its own copy, and sends it again if the staging buffer has lost it.
//
// Serve runs the goroutines of an rpc.Server and an rpc.Client, and returns when both have ended.
package relay
