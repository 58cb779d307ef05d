// Package local implements vfs.FS in process, over a meta.Store and a blob.Store. It gives
// stored metadata and chunks their POSIX meaning: handles, permission checks, locks,
// write-back, orphans, trash, quotas, retention, S3 versioning (version*.go), snapshots,
// the virtual .strake tree and change notification.
//
// It must not know protocols, the key layout of meta, or drives. The components of FS, and
// the state that each owns, are in components.go.
//
// # What is in memory
//
// A node is an inode in memory: its attributes as callers see them, the names
// of a directory looked up of late, and what was written and is not stored
// yet. An inode has at most one, and everything that changes an inode holds its
// node, so that nodes are never older than what is stored; results of
// transactions are installed in the order of their sequence numbers. Clean
// nodes that nobody holds are dropped beyond a bound.
//
// # Write-back
//
// Writes go into blocks of dirty bytes (W1, W2 in dirty.go). A leg is what one
// node puts into a flight; a flight is one blob batch and then one metadata
// transaction. Many small files share a flight; a big one fills flight after
// flight, each made durable while the next is being filled. Truncation is a
// cut in memory that the next flight carries out, and times are stored with
// the data, so that a crash finds a file as it was at one of its flights.
//
// Barriers of small files that come at the same time are served in rounds: one
// of the callers stores what all of them wrote in one flight and flushes the
// log, while the next round gathers. Who waits for a round holds no lock.
//
// # Directory leases
//
// A mount on another machine may answer changes of the inodes that it has made, and send
// them later. Whoever else comes upon such an inode waits for them: see lease.go.
//
// # Share reservations and delegations
//
// A client of NFSv4 may deny others an access to a file, or have it delegated (vfs.Claim). A claim is granted if the handles
// of others allow it: see claim.go. A call that a delegation is in the way of lets go of its locks, tells the holder, and waits
// until it is returned or the holder is evicted: see claimwait.go. Reads with vfs.OpenScan and the volume's own work see no claims.
//
// A mount that has a small file in its cache opens it unseen, also under a write delegation. It sees what the holder has
// written once that is closed or synced, as without one, and takes locks at the server.
//
// # Locks
//
// A lock is taken only while holding those above it in its branch:
//
//	node.io            several: by number
//	  node.fl          several: by number, or TryLock
//	    offloads.mu      above node.mu
//	    a turn of fetchTurns   above gate; its holder takes no other node.fl
//	    volume.gate
//	      names.moves
//	        node.ns of directories    the upper one first, then by number
//	          node.ns of others       by number
//	            node.mu                 that of a file before that of its clone: see stable.go
//	              tableBin.mu
//	              Budget.mu
//	                queue.mu
//	requests.turns     above every other lock: it is held for a whole call
//	quotaRoot.mu       above all of these: it is held while usage is measured
//	FS.copying         above all of these: it is held by a restore or clone
//	lockTable.mu       below node.ns and above node.mu
//	claims.mu          below node.mu
//	rounds.mu          on its own
//	file.mu, readAhead.mu, dirHandle.mu, space.mu, Watchers.mu, policies.mu, quotas.mu,
//	ownerQuotas.mu, unlinked.mu, requests.mu, leases.mu
//	                   on their own
//
// No lock but io, fl and dirHandle.mu is held while bytes are read from or
// written to storage; gate and ns are held while a transaction commits, which
// waits for memory and not for a flush of the log.
//
// # Goroutines
//
// New starts Options.Flushers flushers, which take nodes from the queue; a
// ticker, which wakes them when something becomes due; and the janitor, which
// releases storage, that of deleted snapshots included, expires the trash and
// puts files under retention that are due. One more counts the usage that quotas
// need, where the stored counters are incomplete. A flusher starts one more for each
// full flight of a big file, at most one of a file at a time. Close waits for
// all.
package local
