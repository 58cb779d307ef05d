// Package validate implements `strake validate`: it writes reproducible data to a directory, reads it back and
// diagnoses every difference. After a crash it verifies that all synced data has survived.
//
// It owns: the workload, the journal of synced changes, and the diagnosis of faults. It must not know which file
// system serves the directory, and uses only ordinary system calls.
//
// # Workload
//
// Each file goes through cycles of a few writes, truncations and renames, most of which end with fsync. The steps
// of a cycle are derived from the seed, the file number and the cycle number. The journal therefore records only
// which cycles began and which were synced, and the expected content is recomputed after a crash.
//
// Data consists of 64-byte units. Each holds its seed, file, write and offset and a checksum, so that stale and
// misdirected data can be told from corruption.
//
// # Journal
//
// The journal is the text file "record". Each line is synced before the worker proceeds, and an unterminated last
// line is ignored.
//
//	n FILE MAX     a file of at most MAX bytes will be created
//	b FILE CYCLE   the cycle begins
//	e FILE CYCLE   this cycle and all earlier ones are durable
//	d FILE         the file will be removed
//
// Locks: journal.flushMu is acquired before journal.mu. run.mu is never held with either.
package validate
