// Package state keeps one server's NFSv4 client state (RFC 8881, sections 2 and 8 to 10): client IDs and
// leases, sessions with their slots and backchannels, and the stateids of opens, locks and delegations.
//
// All of it is in memory. The package knows nothing of exports, attributes or the execution of a compound.
// Its errors are nfs4.Status values or come from package vfs.
//
// # Conflicts
//
// The volume's lock service resolves conflicts across all protocols and nodes. An open is backed by a
// vfs.File, a byte-range lock by a lock on that file, and share reservations and delegations by a vfs.Claim.
// This package resolves only conflicts between the owners of one client.
//
// Before a client gets a lock or claim in a volume, it is enrolled there (vfs.Enroller), which stores a
// recovery record. If this server fails, the record gives the client a grace period in which to reclaim.
// Opens without deny bits exclude no other client, so they can be reclaimed at any time.
//
// # Leases
//
// This is a courteous server: a client whose lease has expired keeps its locks until another client needs one
// of them, for at most a day. It then loses all its state, starting with its recovery record. A delegation
// that is not returned within one lease period of its recall is revoked.
//
// # Lock order
//
//	file.change          held across calls to the volume
//	  enrollment.change  likewise
//	    Table.mu
//	      Client.mu      also taken by onConflict, which the volume calls with its own locks held
//	backChannel.calling  taken before Client.mu
//
// # Goroutines
//
// One goroutine expires leases. Each client removal, recall, revocation, withdrawal and blocked lock has
// another. Table.Close waits for all of them.
package state
