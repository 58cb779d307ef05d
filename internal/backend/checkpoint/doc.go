// Package checkpoint keeps an encrypted copy of the metadata on every drive. The copy, called the log, is a checkpoint
// of all keys at one batch plus the later batches in blobs called groups. A Shipper tails an engine and writes the log;
// Restore reads it back. FORMAT.md specifies the bytes.
//
// It owns the blobs under meta/ and former/, their format, and when a checkpoint replaces an older one. It must not know what keys
// mean, beyond which are counters, nor segments, volumes or passwords.
//
// # Epochs
//
// Blobs belong to an epoch: one unbroken history of one engine. A Shipper continues the epoch on the drives if the engine has their
// last batch with the same stamp. Otherwise, as after a restore or after a crash lost the engine's newest batches, it starts a new
// epoch with a checkpoint. Blobs of the old epoch are deleted only after that checkpoint is verified.
//
// If another machine may have shipped before, an unreachable drive may hold a newer epoch than the reachable ones.
// Options.Epochs detects that, and otherwise lets a new leader continue its predecessor's log.
//
// # History
//
// Superseded checkpoints and groups are kept for Options.HistoryAge, so that RestoreAt can restore any point in time. A
// lagging drive receives the current log, not the history that it missed.
//
// The history uses at most a sixteenth of a drive and half of its free space, and is dropped when the drive is full. A
// drive's newest checkpoint and its groups are deleted only after a newer checkpoint was verified on that drive or, if
// both do not fit, on another.
//
// The states that Options.Keep names are exempt from these limits.
//
// # Second copies
//
// A bucket has each blob of the log twice, so that one lost object leaves no gap: see secondcopy.go.
//
// # Other histories and stores
//
// An epoch with batches that the engine lacks is pinned, and outlasts these limits: see Pin. A Shipper takes all of meta/ for
// its own store's, so the blobs of a drive's previous owner must leave first: see SetAside.
//
// # The mirror
//
// Groups follow the engine by seconds. A Mirror closes that window on some directory drives: each sync of the engine also appends its
// batches to mirror files there, and waits for both. Readers apply them after the last group. A file is reused or deleted only when the
// groups on the same drive have its batches. A drive that fails, or hangs for Options.StragglerTimeout, is replaced by another if there
// is one; otherwise syncs go on without it, as those of a degraded RAID 1 do.
//
// The Shipper syncs the engine while it holds logMu, so the Mirror's writes never take that lock. Each runs in a goroutine that Close
// does not wait for.
//
// # Downloads
//
// A checkpoint in a bucket is read back, and a drive may catch up from a bucket. Both are charged to that drive's
// downloadBudget, which is renewed whenever the drive has stored a checkpoint. So only failures can use it up. A
// disk that has used it up gets a new checkpoint straight from the engine, as soon as it stores one.
//
// # Goroutines and locks
//
// Run uses the caller's goroutine, and one more while a checkpoint is written, which has one per drive. Run only seals
// groups. Each drive that has something to do has one worker, which stores them at the drive's own pace, from memory
// or from another drive. Close waits for all of them. The lock order is
//
//	Shipper.checkpointMu   one checkpoint at a time
//	Shipper.logMu          the state of the log and of the drives; released while blobs are written
//	Mirror.mu              the drives that a sync waits for
//	mirrorSweeper.mu       the mirror files in use
//	Shipper.mu             the published Status
package checkpoint
