// Package chaos runs a real store on simulated disks and buckets, in simulated time, while hardware fails and an
// operator makes mistakes. tools/chaos runs it; docs/internals/testing.md shows how.
//
// It owns: the faults, the decision which of them a store must survive, and the checks. It must not know how any layer
// keeps its promises, nor wire one: package teststore opens the store.
//
// # Scripts
//
// A seed generates a script (generate.go) before anything runs. Each step has its own seed, and names its victims by file
// and drive. So steps can be removed to shrink a failure, and a script in testdata keeps its meaning when the product
// changes. operations.go lists the steps.
//
// A script does not fix the IDs of segments, their placement or the order of goroutines. Those vary with the schedule,
// so a script is replayed under many.
//
// # Faults
//
// Drives go offline, hang, slow down, fill up, lie, fail now and then, rot or are wiped. The metadata's log or bucket has
// outages. The server is killed at any call, or paused while another takes over. A fault is injected only if the storage
// policies must survive it (redundancy.go), so every acknowledged byte must be readable at all times. Each deletion
// of a replica or shard is checked as it happens (deletions.go). At the end the store must repair itself, and free
// all space when all files are deleted (finish.go).
//
// # Mistakes
//
// The operator loses the metadata, restores an older image, rolls back, undoes that, recovers without a drive, returns it
// and takes it over (operator.go). With the metadata in a bucket, the operator loses the data directory, restores an older
// image of it or of the bucket, and accepts the loss of an object that later returns (bucketoperator.go). Any tool may be
// killed (tool.go). In between, files are written and deleted, garbage is collected, drives are replaced and keys are
// pruned (maintenance.go).
//
// Content that was acknowledged, and that nobody deleted, must still be at its path, in lost+found, in the quarantine or one
// undo away (recoverable.go). The exception is content that was only in the metadata (inline, or in the journal), if that
// metadata was destroyed before its backup or lies more than one restore back. An undo must also bring back the files that
// were deleted after the restore, and copy those that were written since to lost+found. A rollback may be refused only if its
// mark has expired or precedes another mistake, or if a drive is left out. At the end the store must use all drives again,
// and store a new file without any error.
//
// # Backups
//
// A script whose first line has kind=backup checks that each copy is a whole backup at every moment (D34). Its store has a
// layout that the set-up offers, and lines that are too slow for its clients (writers.go). Upkeep always runs, and the steps
// (backupscript.go) move data while the clients work. At random instants the run notes what status says, and copies the disks
// and buckets (instant.go). Afterwards it takes away what a failure would take, and recovers from the rest (aftermath.go).
//
// Each file must then have a state that it once had (history.go), no older than status, the last flush and the ack class
// have promised. All files must be of one moment, so that a database matches its log. The same holds for snapshots. Only
// before the first upload has ended may a file be unreadable. At the end, each copy must catch up although a file is
// rewritten faster than the line.
package chaos
