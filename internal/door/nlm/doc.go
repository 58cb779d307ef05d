// Package nlm takes and gives back locks for the clients of NFS, by the Network Lock Manager
// protocol, and learns by the Network Status Monitor protocol when one was restarted.
//
// It owns: which host has or waits for which locks, and who had them before the server was
// restarted. It must not know what a filehandle says, which Options.Find does, nor where
// records are kept.
//
// # Locks
//
// The locks are in the table that all doors share (vfs.File.SetLock). The owner there is the
// client's host and the number that it has for the owner of the lock. The door keeps a list of
// what each host has, for it must be given back when the host was restarted, and a file stays
// open for as long as a host has something there.
//
// # Waiting
//
// A call for a lock that another has is answered at once. When the lock is there, the client is
// called until it answers. It calls again meanwhile, too, and whichever call comes through
// settles the matter. A lock that the client does not want any more becomes what it was before.
//
// # Restarts
//
// A record of each host that has locks is made durable before it gets the first one. When the
// server starts and there are such records, the locks are reserved (local.LockTable.Reserve), the
// hosts are told, and they reclaim what they had. A server that stopped in peace left in the
// records which locks those were: the others are free, and the reservation ends with the last
// of them. After a crash it covers all files of the volumes concerned, for the whole grace
// period.
//
// # Goroutines
//
// There is one that forgets hosts without locks, one for each host that is told of a restart,
// one for each lock that is waited for, and one for each result that is sent by a call. Close
// waits for all.
//
// host.mu is held while a host gets or gives back locks; below it are grace.mu, shares.mu and
// Door.mu, each on its own.
package nlm
