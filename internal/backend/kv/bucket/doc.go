// Package bucket is the kv engine of a stateless machine: all state is in an object store. The log is a sequence of
// numbered journal objects. Checkpoints upload Pebble's tables, which are read back page by page, so a machine with an
// empty disk can serve immediately. FORMAT.md describes the objects.
//
// It owns: all objects in the given store, their local cache directory, the kv.Store over both, and writer fencing. It
// must not know transactions, what keys mean, providers, or passwords.
//
// # Fencing
//
// The right to write comes from a successful conditional write, never from time:
//
//	B1 A writer starts its epoch with a compare-and-swap of the head. Epochs only grow.
//	B2 A manifest is committed when the head names it. Heads change by compare-and-swap,
//	   so manifests form a chain. Each inherits tables only from its predecessor, so an
//	   object that one manifest drops is never needed again.
//	B3 A batch is durable once its journal object and all earlier ones have been created
//	   with put-if-absent. A few uploads may be in flight at once.
//	B4 A writer's first journal object is a fence, which is never deleted. However long an
//	   earlier writer was paused, its next upload collides with the fence. Its other uploads
//	   in flight are never read, because the new epoch continues epochGap numbers later.
//	B5 A manifest contains only batches that are in the journal. So even the manifest of a
//	   writer that has since been fenced is a valid prefix of the history. The exception is
//	   a staged writer, whose only manifest begins another history (former.go).
//	B6 After writing its fence, a new writer rereads the head. If the head has changed, the
//	   apparent end of the journal may have been a garbage-collected number.
//	B7 Every object has a twin, and counts as written once both exist. The primary decides
//	   races. A new writer that finds only the twin of a journal object wins the primary with
//	   those bytes before it applies them. A fence gets its twin only after it has won.
//	B8 A writer that finds the bucket full loads the state and queues its batches. It takes
//	   over when there is room, and is fenced if the head or the journal has changed by then.
//	   Until then it permits deletions only if the previous writer is known to have stopped.
//
// No committed state refers to tables or drive segments that a fenced writer uploads; they are garbage.
//
// An abandoned request may arrive at any time. It either finds its key taken or creates an object that is never read:
// table and manifest keys are unique, and a journal object is deleted only once the manifest starts after it. The next
// writer's first checkpoint collects such objects, except for fences.
//
// # Failure
//
// An unreachable object store does not fail the engine. Batches are queued up to a limit at which Update blocks, Sync
// waits, cached data stays readable, and uncached reads time out. An upload with an unknown outcome is repeated with
// the same bytes until the outcome is known. While the local disk rejects tables, writers stall or fail once memory is
// full. Only a takeover or the loss of both heads stops an engine permanently.
//
// A full bucket is retried likewise, but Sync returns kv.ErrQueued instead of waiting, so that the owner can make room.
//
// A missing, corrupt or outdated copy is read from the other, and rewritten by Open or CheckObjects. Open checks before it writes, and
// refuses a journal with a gap unless Options.AcceptLoss is set.
//
// # Goroutines and locks
//
// A store has three goroutines: for checkpoints, for uploading full journal objects, and for fence checks. A Follower has one that
// polls, a lease one that renews it, and a deferred takeover one. Journal replay uses replayAhead more. Close waits for all of them.
//
//	store.applyMu     makes applying and queueing a batch atomic
//	  uploadQueue.mu
//	Follower.pollSem  one poll at a time
//	chain.mu          one checkpoint at a time
//	  journal.mu      the uploads in flight; not held during I/O
//	    uploadQueue.mu, journal.sinceCheckpoint
//	tieredFS.mu       the set of tables
//	  table.mu        a table's location; held during local reads
//	    pageCache.mu  the cache index; never held during reads and writes
//	cacheFile.mu      held during local I/O
package bucket
