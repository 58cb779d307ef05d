// Package nlm provides file locking for NFSv3 clients. It implements the Network Lock Manager protocol (NLM),
// and the Network Status Monitor protocol (NSM) by which hosts announce restarts. XNFS specifies both.
//
// The package tracks the locks that each host holds or waits for, and recovers them after a server restart.
// Options.Find resolves filehandles, and Options.Records provides stable storage.
//
// # Locks
//
// Locks live in the volume's lock table, which all protocols share (vfs.File.SetLock). Their owner is the
// client host together with the svid, the client's number for the process. The door mirrors each host's locks
// so that it can release them when the host restarts, and keeps a file open while the host has locks on it.
//
// # Blocking locks
//
// A blocking request that conflicts gets NLM_BLOCKED at once. When the lock is acquired, the door sends
// NLM_GRANTED until the client responds. The client also retries its request, and whichever call arrives
// first completes the wait. If the client rejects the grant, its owner's locks revert to their previous
// state.
//
// # Server restarts
//
// A host's record is durable before the host gets its first monitored lock. If records exist at startup, a
// grace period begins: the door reserves the locks (local.LockTable.Reserve) and sends SM_NOTIFY, and the
// hosts reclaim. After a clean shutdown the records list the locks, so only those files are reserved, and the
// period ends with the last reclaim. After a crash it covers all files of the affected volumes, and runs its
// full length.
//
// # Concurrency
//
// One goroutine expires idle hosts. Each restart notification, blocked lock and asynchronous reply has
// another. Close waits for all of them.
//
// host.mu is held while a host's locks change. It is taken before grace.mu, shareTable.mu and Door.mu, which
// are never nested.
package nlm
