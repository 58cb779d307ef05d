// Package nbd serves files as disks by the Network Block Device protocol, to
// kernels, virtual machines and their tools.
//
// The package interprets export names, runs the handshake, translates requests into vfs.File calls, and bounds
// the memory that clients can tie up. Package wire/nbd encodes the messages.
//
// # Durability
//
// A write is acknowledged once vfs has buffered it. A flush is File.Sync, which covers all earlier writes to
// the file through any handle. It therefore applies to all connections to a device, and clients may spread
// their requests over several (CanMultiConn).
//
// In a cluster those connections may reach different nodes. A node that crashes loses its buffered writes, and
// a flush on another node cannot detect that. Such connections therefore sync every write.
//
// The protocol cannot tell a client that writes from before a reconnect were lost. Clients that reconnect
// automatically should use the export name NAME:durable, which also syncs every write.
//
// # Memory
//
// Requests of any size pass through bounded buffers (window.Piece). Each connection is guaranteed one small
// buffer, so that no client can starve another, and borrows further ones from a shared pool.
//
// # Goroutines
//
// One goroutine per listener accepts connections, and one per connection reads requests. Each request, or piece
// of a write, runs on a pooled worker, so that it blocks no other. Package window bounds their number. Shutdown
// waits for all of them.
package nbd
