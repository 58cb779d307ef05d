// Package nbd serves files as disks by the Network Block Device protocol, to
// kernels, virtual machines and their tools.
//
// It owns: what the name of a device means, connections with their negotiation,
// how requests become calls of vfs.File, and how much memory clients can make it
// use. It must not know where data lies, nor how the bytes of a message are laid
// out, which is the matter of wire/nbd.
//
// # Durability
//
// A write is answered when vfs has it. A flush is File.Sync, which covers all that
// was written to the file before, whoever wrote it: so it holds for all connections
// to a device, and clients may spread their requests over several (CanMultiConn).
//
// In a cluster they may be at several nodes. A node that dies takes along what it was
// written, and the others cannot know: so such connections make each write durable.
//
// The protocol has no way to tell a client that what it wrote before it connected again is
// lost. So clients that connect again by themselves ask for NAME:durable.
//
// # Memory
//
// Data passes through pieces, whatever the size of a request. Each connection has
// one small piece for certain, so that no client can stop another, and takes
// larger and more ones from a pool that all share. See package window.
//
// # Goroutines
//
// Each listener has one, and each connection one that reads requests. Each request or
// piece of a write runs on a pooled one, so that none blocks another; package window
// bounds them. Shutdown waits for all.
package nbd
