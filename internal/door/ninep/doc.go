// Package ninep serves volumes over 9P2000.L, the protocol of Linux's v9fs, to kernels and virtual machines.
//
// It manages connections, fids, request cancellation and user identities, and translates requests into vfs
// calls. Package wire/ninep encodes the messages.
//
// # Users
//
// As with NFS, the client asserts the user's identity. On a Unix socket, every client that can open the
// socket is trusted. On the network, the exports say which clients are trusted, and how far.
//
// 9P does not transmit a user's groups. The client's kernel knows them and checks the mode before it sends a
// request, so the server treats the user as a member of a file's group if that grants access. This trusts the
// client no more than NFS does. Above the mounted directory, and in exports that manage GIDs, only the
// memberships that the server knows count.
//
// # Durability
//
// Twrite returns once vfs has accepted the data, and Tfsync or Tclunk makes it durable. Namespace changes survive a
// crash in order, and a Tfsync of any fid makes them durable.
//
// # Connections
//
// 9P clients cannot resume a session, so it ends with its connection. Its locks are released, and files that
// were unlinked while open are deleted.
//
// # Goroutines
//
// Each listener, each connection and each request in flight has a goroutine. A connection's window limits its
// requests. Requests that wait for a lock do not count against the window, because the unlock may be queued
// behind them. Shutdown waits for all goroutines.
package ninep
