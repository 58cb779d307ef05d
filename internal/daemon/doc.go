// Package daemon is the composition root: the only package that knows every layer. It builds the layers from a
// configuration, connects them, and starts and stops them. It must hold no rule that belongs to a layer, and only
// commands import it.
//
// A stack (stack.go) is an open store with the cluster and administration components above it. A server (serve.go)
// is a stack with its doors, the protocol frontends such as S3 and NFS. Offline tools open a stack without doors
// (offline.go).
//
// On a cluster node, package agent runs first, and creates a server for each term in which the node is the leader.
// A node that has the keys also runs doors as a client of the leader, and these survive a change of leader
// (nodedoors.go). Each additional metadata group has its own agent and servers in the same process.
//
// # Order
//
// The start order is lock, keyring, engine, meta, nodes, drives, blob, upkeep, volumes (vfs), routes, background
// loops, doors. A stop reverses it: doors refuse new requests, volumes flush, and the metadata copies on the
// drives are brought up to date.
//
// # Goroutines
//
// stack.start starts every long-running loop under one context, and stack.close waits for all of them. Doors own
// their goroutines. A read-only follower runs no loop that writes, and instead applies the writer's batches.
package daemon
