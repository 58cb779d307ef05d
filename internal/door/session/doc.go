// Package session is the server side of vfs/remote: it serves the calls of remote mounts and of other nodes' doors.
//
// It owns these clients' sessions, with their open files and locks, and keeps a session alive across lost connections
// and server restarts. It must not know how a client connected, or what lies below vfs.
//
// docs/internals/promises.md has the overview.
//
// # A session
//
// A session begins with a Hello and is stored in the metadata. It has a control and a bulk connection, which the client
// reopens when they are lost. A mutation carries a slot and a sequence number, as in NFSv4.1; a retransmission gets the
// cached reply.
//
// After a restart there is a grace period, in which clients reclaim their state: open files (by reopen tokens), locks,
// and writes that were not durable. No other call is served until it ends, so nobody sees a file without acknowledged
// writes or takes a lock that has an owner. A client that does not reconnect in time loses its session.
//
//   - D9: a reply is sent only when everything it depends on is durable.
//   - D12: a file's unsynced data belongs to one session, which can replay it: see fsapi.WriteSeq.
//   - D13: the end of a session, or the revocation of its locks, is durable before others get the locks.
//
// The next process of a mount begins a successor, which takes over the locks and unlinked files: see successor.go.
//
// A session ends at the client's request, or after a day of silence. A client that is silent for LockLease loses the locks
// that others want. It learns of that before its next call, and fails the operations that depended on them. Old clients
// cannot do that, so they lose the whole session.
//
// # Rights
//
// A client with a token or a user's key works through an access.View, and only that credential can resume its session.
// When the credential is revoked, the client's caches are invalidated and the session ends.
//
// # Lock order
//
//	session.ending          held while the session is ended or saved
//	  session.gate          shared by calls; exclusive to end the session
//	    session.changing    shared by mutations; exclusive to revoke locks
//	      session.mu
//	        lockState.mu
//	changeQueue.mu
//	  cacheLeases.mu
//	    invalidations.mu
//	dirLease.applying       below session.gate, above all but session.ending
//	dirLease.mu             above Server.mu
//	Server.mu               above session.mu and volumeSessions.joining
//	subscribers.mu          above changeQueue.mu
//
// volumeSessions.mu and nfsClients.mu are leaves. A call that awaits invalidations holds gate and changing, shared.
//
// # Goroutines
//
// Begin starts one that expires sessions, and so does the grace period of a volume that has moved here. Each session has one that
// sends changes, and one while its directory lease is recalled. Each NFSv4 enrollment has one. Serve runs on the caller's, with one
// more for each call. Close waits for all of these, but not for those that only deliver a notice.
package session
