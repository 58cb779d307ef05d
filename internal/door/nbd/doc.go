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
// A client that reconnects after a crash does not repeat acknowledged writes, so its next flush must fail if they may
// be lost (D6). Before a connection acknowledges an unsynced write, it durably marks its disk.Attachment as unflushed. A
// flush, a pause or a disconnect syncs the device and clears the mark. A mark without a connection is a loss.
//
// The protocol names no clients, confirms no replies, and does not distinguish a reconnect from a new attachment. So a
// loss fails the first flush of every new connection, unless that is proven to be of another client (disk.Client.Direct).
// Reporting it does not end it, since the reply may be lost or reach the wrong client: Release does. With the export name
// NAME:durable every write is synced, and a crash causes no error.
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
