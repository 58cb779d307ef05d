// Package rollback notices that the metadata or a drive went back in time, or exists twice
// (D17): after a restore from a backup, the revert of a snapshot, or the start of a clone.
//
// It owns: the generation of each drive, which is kept both on the drive (Mark) and in the
// metadata (Ledger) and grows while the store changes (Tracker); what a server does at its
// start when the two disagree (Survey); and which drives have metadata that a recovery missed
// (Recovery). It must not know how drives are opened, how metadata is
// restored, or how missing copies are repaired. FORMAT.md describes what is stored.
//
// # Generations
//
// A generation is raised in three durable steps: the ledger notes it as Next, the mark is
// replaced, the ledger notes it as Done. Whatever a crash leaves, Done <= mark <= Next. A mark
// below Done therefore is of an older image of the drive, and a mark above Next shows that the
// metadata is older than the drive.
//
// # Locks
//
//	Tracked.turn      one check or advance of a drive at a time
//	  Ledger.writing  one change of a record at a time; held during I/O
//	    Ledger.mu     the records in memory
//	Tracker.mu        the table of drives; a leaf
package rollback
