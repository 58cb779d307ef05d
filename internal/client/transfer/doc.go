// Package transfer copies trees between a local file system and a Strake
// server: content with its holes, modes, owners, times, extended attributes,
// ACLs, symlinks, special files, hard links.
//
// It decides when two files are equal, orders the changes, and keeps the journal
// of earlier copies. It must not know how progress is shown, or how the server
// stores data.
//
// # Invariants
//
//   - A file appears under its final name only with its complete content.
//   - A new file stays private until its ownership and ACL are set.
//   - Options.Delete removes a name only if the source's listing shows that it is
//     gone. With a Journal, the file must also be imported: created by an earlier
//     run, and with unchanged content since.
//   - A file system that was mounted, and no longer is, does not count as deleted (mounts.go).
//   - With Options.Backup, a file that was changed in the destination survives its replacement (edits.go).
//
// # Structure
//
// Copy and Verify share one walk (walk.go), which merges the sorted listings of
// source and destination, and one comparison (compare.go). Every change is a
// list of steps in the order that plan.go gives them. A Tree only applies the
// steps, and reports what it can store (capabilities.go).
//
// Throughout the package, e is an entry of the source, old is the entry of the
// same name in the destination, and to is its path there.
//
// # Memory
//
// Listings are streamed, except the names of a local directory. Memory grows
// with the hard links of files whose names have not all been found, with the
// differences, and by 16 bytes with each record of the journal.
//
// # Goroutines
//
// Options.Workers goroutines walk directories, and as many copy or compare
// files. Locks (batcher.mu, Run.mu, Journal.mu) are leaves; none is held while
// a file is read or written.
package transfer
