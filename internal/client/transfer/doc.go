// Package transfer copies trees between a local file system and a Strake
// server: content with its holes, modes, owners, times, extended attributes,
// ACLs, symlinks, special files, hard links.
//
// It owns: what makes two files the same, in which order a tree is made, and
// what is remembered of earlier copies. It must not know how its progress is
// shown, nor how the server stores anything.
//
// # Structure
//
// Copy and Verify share one walk (walk.go), which merges the sorted listings of
// source and destination, and one comparison (compare.go). Every change is a
// list of steps in the order that plan.go gives them. A Tree only carries the
// steps out, and says what it can store (capabilities.go).
//
// # Memory
//
// Listings are streamed, but for the names of a local directory. Memory grows
// with the hard links of files whose names have not all been found, with the
// differences, and by 16 bytes with each record of the journal.
//
// # Goroutines
//
// Options.Workers goroutines walk directories, and as many copy or compare
// files. Locks (batcher.mu, Run.mu, Journal.mu) are leaves; none is held while
// a file is read or written.
package transfer
