// Package relay carries the sessions on a node to the leader, answers reads from the drives, and keeps what is written
// until it is stored.
//
// It owns: a connection on both of its ends, and what is in the staging buffer. It must not know how drives are reached, or what keys
// there are: Options.Open does.
//
// Calls, answers and notices go on as they came, with two exceptions:
//
//   - Reads. The leader says where the bytes are if they are on drives of nodes (message.OpLocate), and where those are that a
//     sequential reader wants next. If they cannot be read there after all, the leader sends them. An open may bring
//     the first read with it (vfs.OpenAndRead).
//   - Large writes. The leader is told of them without their bytes (message.OpStageWrite), which stay in the StagingBuffer until it
//     has them stored from there, or fetches them. The client has them as well, and sends them if the staging buffer has lost them.
//
// Serve has the goroutines of an rpc.Server and an rpc.Client, and returns when both have ended.
package relay
