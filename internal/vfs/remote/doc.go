// Package remote implements vfs.FS over a session with a server. Package door/session is the server side.
//
// It owns the connections, and the state that must survive the server: open files, locks, and writes that are not
// durable yet. It must not know who uses it, how connections are dialled or what a call does.
//
// # Reconnection
//
// Calls block while the server is unreachable. After a restart the FS reclaims its state, and resends the calls that
// got no reply; the server detects those that it had executed. Every reply from the old connection is applied to the
// client's state before the reclaim begins.
//
// With Options.Soft they fail instead, once the server has been unreachable for that long.
//
// A cancelled call may still be executed. Its outcome is resolved in the background, and changes that must follow it wait.
//
// The server may revoke locks of a client that was silent for long. The locked files then fail at every use, as do the
// in-flight changes of their programs. If it has ended the whole session, unsynced changes go to the Spool, which every
// mount has. What does not reach its file is on record in Losses.
// After the credential is revoked, every call fails with fsapi.Unauthorized.
//
// # Writes
//
// The FS keeps a numbered copy of each write until the server has made it durable (replayBuffer). Overlapping changes
// of a file are sent one at a time, so replaying them in order gives the same content.
//
// # Caching
//
// Attributes, names and small files are cached under leases (cache), and for a mount also listings and extended attributes. A
// small file is read without opening it at the server (cachedOpen), and a walk is read ahead (prefetcher). With
// Options.DirLeases, changes in directories that no other client uses are acknowledged locally and sent in batches (dirLease).
//
// # Lock order
//
// dirLease.mu is above all others, and prefetcher.mu above cache.mu. nfsClients.linking is above FS.mu, which is above inode.mu. nfsClients.mu, cache.mu,
// link.mu, cachedOpens.mu, replayBuffer.mu and abandonedCalls.mu are leaves. Only nfsClients.linking, cachedOpen.mu and
// dir.mu are held during a call to the server.
//
// # Goroutines
//
// Open starts one that reconnects, one that commits writes, and one that sends deferred changes. Others resolve
// cancelled calls and handle notices. Close ends all.
package remote
