// Package replica replicates a volume asynchronously from another store, snapshot by snapshot. Readers of a replica
// always see one complete snapshot of the source.
//
// It owns replication passes and their resumption, the snapshots that both ends keep for incremental transfer,
// promotion and demotion. It must not know the transport (see Source) or its callers.
//
// # Passes
//
// A sync point is a snapshot with the same name at both ends. A pass transfers the difference between the last sync
// point and a new one: metadata records, and the chunks that this store lacks. It writes into the replica's live tree,
// which is hidden while readers are served the last sync point (local.FS.ServeSnapshot). At the end of the pass, a new
// snapshot replaces that one atomically. So incoming data needs no staging area and is safe from garbage collection. An
// interrupted pass resumes after its last stored page; applying a page twice is harmless.
//
// # Rollback
//
// The live tree is rolled back to a sync point by applying a local difference in the same way, without the source. That
// discards an incomplete pass at promotion, and prepares a former source to follow.
//
// Inode numbers are the same at both ends. A promoted replica skips more numbers than the lost source can have
// allocated. Its change counters continue above the source's, so that no ETag stands for two contents.
//
// # Goroutines
//
// A Follower has one, from Start until Stop.
package replica
