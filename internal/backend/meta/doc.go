// Package meta stores inodes, dentries, extents, chunk and segment records, volumes, policies, quotas, trash and usage
// in a transactional key-value engine (package kv).
//
// It owns the key layout (see KEYS.md) and the invariants between records: link counts, usage counters and chunk reference counts.
// Check verifies them and Repair restores them. It must not know about chunk contents, permissions, doors or nodes.
//
// Transactions are optimistic. A "tracked" read makes the transaction retry if another one changes the key first; a
// "peek" or a blind write never conflicts.
//
// A Store is the only writer of its engine. It starts no goroutine. Lock order, outermost first:
//
//	inoAllocator.refill  held while a block of numbers is reserved durably
//	volumeState.mu       held across a commit: shared by every Update of the volume,
//	                     exclusively by one that changes the volume record
//	kv's locks
//	Store.mu, inoAllocator.mu and the caches' mutexes (leaves)
package meta
