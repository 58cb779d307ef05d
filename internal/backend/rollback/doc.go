// Package rollback detects that the metadata or a drive has been rolled back or duplicated (D17), as by
// restoring a backup, reverting a snapshot or starting a cloned machine.
//
// It owns: each drive's generation counter, which is stored on the drive (Mark) and in the metadata (Ledger),
// and advances while the store changes (Tracker); the decision at startup when the two disagree (Survey); and
// the detection of drives with metadata that a recovery missed (Recovery). It must not know how drives are
// opened, how metadata is restored, or how missing copies are repaired. FORMAT.md describes the stored records.
//
// # Generations
//
// A generation advances in three durable steps: the ledger records it as Next, the mark is replaced, and the
// ledger records it as Done. So Done <= mark <= Next holds after any crash. A mark below Done shows that the
// drive was rolled back. A mark above Next shows that the metadata was.
//
// A drive that was rolled back is stale: its copies do not count towards redundancy until it is reconciled,
// which means verified and repaired.
//
// # Locks
//
//	Tracked.lock      one check or advance of a drive at a time
//	  Ledger.writing  one change of a record at a time; held during I/O
//	    Ledger.mu     the records in memory
//	Tracker.mu        the table of drives; a leaf
package rollback
