// Package daemon is the composition root: the only package that knows every layer. It builds them
// in order from a configuration, connects them, and starts and stops them. It must hold no rule that
// belongs to a layer, and only commands import it.
//
// A stack (stack.go) is an open store with the cluster and administration parts above it. A server
// (serve.go) is a stack with its doors. On a node of a cluster, package agent runs first, and has a
// server made for each term in which the node leads. A node with the keys also runs doors on sessions
// with the leader, which outlast the terms (nodedoors.go). Offline tools open a stack without doors
// (offline.go). Each further metadata group has an agent and servers of its own, in the same process.
//
// # Order
//
// Start: lock, keyring, engine, meta, nodes, drives, blob, upkeep, volumes (vfs), routes, background
// loops, doors. Stop is the reverse: doors take no more requests, volumes write back, and the copies
// of the metadata are brought up to date.
//
// # Goroutines
//
// stack.start starts every long-running loop under one context, and stack.close waits for all of
// them. Doors own theirs. A server that only follows another runs one loop, which applies the
// other's batches, in place of those that write.
package daemon
