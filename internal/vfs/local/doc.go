// Package local implements vfs.FS in process, over a meta.Store and a blob.Store. It gives stored metadata and chunks
// their POSIX meaning: handles, permission checks, locks, write-back, orphans, trash, quotas, retention, S3 versioning
// (version*.go), snapshots, the virtual .strake tree and change notification.
//
// It must not know protocols, the key layout of meta, or drives. The components of FS, and the state that each owns,
// are in components.go.
//
// # Inode cache
//
// A node is a cached inode: its attributes as callers see them, recently used directory entries, and dirty data. An
// inode has at most one node. Every mutation pins the node and installs its committed result there, in sequence order,
// so a node is never older than the stored inode. Unpinned nodes are evicted when the cache is full.
//
// # Namespace operations
//
// Each operation is implemented once, as a method of txOp that runs inside a transaction. A single call and a Batch
// differ only in how they name their inodes. Both run as a mutation (mutation.go), which locks and updates the caches.
//
// # Write-back
//
// Writes go into dirty blocks (W1, W2 in dirty.go). A flush batch is one blob batch followed by one metadata
// transaction; an inode flush is one node's part of it. Many small files share a batch. A large file fills one batch
// after another, each made durable while the next is filled. Truncations and times stay in memory until the next flush,
// so a crash leaves a file as it was at one of its flushes. An fsync ends the open batch, and the next one fills while it waits.
//
// Concurrent fsyncs of small files use group commit: one caller flushes all their data in one batch and syncs the log,
// while the next group forms. The waiting callers hold no lock.
//
// A close waits like an fsync unless write-back is expected to store the file within seconds: see closewait.go. If it
// then does not, the file is copied to the intent log: see intentlog.go.
//
// # Directory leases
//
// A remote mount may acknowledge changes to the directories that it has to itself, and send them later. Any other caller
// recalls the lease before it uses such an inode: see lease.go.
//
// # Share reservations and delegations
//
// An NFSv4 client may deny others access to a file, or hold a delegation (vfs.Claim). Either is granted only if no
// other open handle conflicts. A call that conflicts with a delegation releases its locks, recalls the delegation, and
// waits until it is returned or the client is evicted. Reads with vfs.OpenScan and background work ignore both.
//
// A mount opens a small cached file without asking the server, even under a write delegation. It sees the delegated
// writes once they are closed or synced, and takes locks at the server.
//
// # Attached disks
//
// A file that an NBD client has attached keeps its name and content, also across a restart: see disks.go.
//
// # Lock order
//
// A lock may be taken while those listed above it are held:
//
//	requestCache.slotLocks      held for a whole call
//	FS.copyMu               held by a restore or clone
//	quotaLimit.mu           held while usage is measured
//	dirHandle.mu
//	node.io                 several: by inode number
//	node.syncMu             one at a time, before the same node's flushMu
//	node.flushMu            several: by inode number, or TryLock
//	offloads.mu
//	a fetch slot            its holder takes no other node.flushMu
//	lossRecords.saving
//	volume.gate
//	admission.commitMu
//	node.ns                 several: by inode number, or TryLock
//	diskTable.mu
//	LockTable.mu, closeWindow.mu, intentLog.mu
//	node.mu                 of a file before that of its clone: see stable.go
//	cacheShard.mu, Budget.mu, dirtySet.mu, the mutexes of the dirty queue and of the delegations
//
// All other mutexes are leaves.
//
// Only io, syncMu, flushMu and dirHandle.mu are held during drive I/O. gate and ns are held while a transaction commits, which
// does not wait for a log sync.
//
// # Goroutines
//
// New starts Options.Flushers flushers, which take nodes from the dirty queue; a ticker, which wakes them when a node
// is due; the janitor, which reclaims storage, expires the trash and applies automatic retention; and one that counts
// usage for quotas while the stored counters are incomplete. A flusher starts one more goroutine for each full batch of
// a large file, at most one per file at a time. Each storage policy has two while closed files are not stored. The intent
// log has one while it has files, and so has each warning about a file and each end of a loss. Close waits for all of them.
package local
