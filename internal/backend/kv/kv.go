// Package kv is an ordered, transactional key-value store. An Engine is a state machine fed by a log of batches;
// engines differ only in where that log is made durable.
//
// It owns: the Engine interface, batches and their encoding, the transaction layer that all engines share (optimistic
// concurrency control over a Store), and the history of recent batches. It must not know inodes, chunks or nodes.
//
// A transaction reads one snapshot of the Store, records key hashes and scanned ranges in a read set, and buffers its
// writes in encoded form. At commit, it validates the read set against the batches committed since. A table of the last
// write per key hash usually decides; otherwise the batches in the history are compared. Most validation happens before
// the commit lock is taken. The same table lets callers validate cached values without opening a snapshot
// (Tx.UnchangedSince), and a second one does so for groups of keys (CacheValidator).
//
// Keys that start with Reserved belong to the engine.
//
// Locks, outermost first:
//
//	engine.retrySem  serializes transactions that conflicted repeatedly
//	engine.commitMu  orders batches; held for final validation, Store.Apply and Recover
//	engine.syncMu    read-locked for Store.Sync, write-locked for Recover
//	history.mu       trimming, and waiters for the next batch
//	syncGroup.mu     waiters for the next sync; never held during one
//
// Goroutines: one per sync that does not run inline, and one that recovers a failed log. Close waits for them.
package kv

import (
	"context"

	"github.com/strakefs/strake/internal/core/clock"
)

// Engine is a key-value store with serializable transactions and bytewise key order. It is safe for concurrent use.
// Implementations must pass kvtest.
//
// Methods return fsapi.Closed after Close, fsapi.IO or fsapi.NoSpace while the log cannot be written, fsapi.Busy if the directory
// is open elsewhere, fsapi.Fenced if another writer took over, and fsapi.Interrupted if ctx ended before the commit.
//
// After a log failure, Update and any Sync that would have to write fail immediately with the cause. Reads are unaffected. The
// engine keeps trying to start a new log, with backoff, and makes every committed batch durable before it accepts Updates again. A
// visible batch is therefore lost only if the process exits first. Only fsapi.Fenced is permanent.
type Engine interface {
	// View runs fn on one consistent snapshot. fn must not keep r.
	View(ctx context.Context, fn func(r Reader) error) error
	// Update runs fn on a snapshot and commits its buffered writes as one batch. If anything that fn read with Get or Scan has
	// changed, fn runs again, so it must have no side effects outside tx. An error from fn aborts the transaction.
	//
	// On return, the batch is ordered in the log and visible to every later View and Update, but durable only after
	// Sync or with opts.Sync. Update returns the batch's Seq, or 0 if fn wrote nothing. An error with Seq 0 means that
	// nothing was committed; an error with another Seq means that the batch is committed but not yet durable.
	Update(ctx context.Context, opts UpdateOptions, fn func(tx Tx) error) (Seq, error)
	// Sync returns when every batch committed before the call is durable.
	// Concurrent callers share one flush of the log.
	Sync(ctx context.Context) error
	// LastSeq is the sequence number of the newest committed batch and
	// DurableSeq of the newest durable one.
	LastSeq() Seq
	DurableSeq() Seq
	// Tail streams committed batches in order and without gaps, starting with from. It returns fsapi.NotExist if from
	// has been trimmed or abridged, or exceeds LastSeq+1: take a snapshot and follow from there.
	Tail(from Seq) (Tail, error)
	// Abridge saves memory once no Tail is expected to need the batches up to seq: the engine may drop their operations,
	// except those whose key satisfies keep. The newest few MiB stay whole. If Tail is asked for an abridged batch
	// after all, later calls do nothing.
	Abridge(seq Seq, keep func(key []byte) bool)
	// AbridgedTail is like Tail, but also returns abridged batches. Abridge does not shorten its reach.
	AbridgedTail(from Seq) (Tail, error)
	// Snapshot pins a consistent view together with the sequence number of
	// the last batch in it, until closed. For checkpoints and long scans.
	Snapshot() (Snapshot, error)
	// Scrub reads all files of the engine and verifies their checksums. fsapi.Corrupt
	// names the first damaged one. An engine without files of its own returns nil.
	Scrub(ctx context.Context) error
	// Repair rebuilds the engine's files from a copy plus the retained batches after it. Readers and writers continue,
	// except that commits wait during the last step. It needs disk space for a second set of files, and calls must not
	// overlap. It returns fsapi.Stale if the copy is too old or belongs to another history, and fsapi.NotSupported if
	// the engine cannot be repaired online.
	Repair(ctx context.Context, from Source) error
	// Stats returns values for status output and metrics.
	Stats() Stats
	// Close makes everything durable and ends the engine.
	Close() error
}

// Stamper is an Engine that can look up the stamp of a retained batch, and possibly of the batch just before the oldest
// one that Tail can return.
type Stamper interface {
	StampOf(seq Seq) (stamp clock.Stamp, known bool)
}

// Seq numbers batches from 1 without gaps.
type Seq uint64

// UpdateOptions configures one Update.
type UpdateOptions struct {
	// Sync makes the batch durable before Update returns.
	Sync bool
	// Stamp, unless it is 0, replaces the time of the commit, to redo a batch. It must be later than that of the last batch.
	Stamp clock.Stamp
}

// Reader reads one snapshot. Returned slices are valid until the function that
// got the Reader returns, and must not be changed. Not for concurrent use.
type Reader interface {
	// Get returns the value of key. ok is false if the key does not exist.
	Get(key []byte) (value []byte, ok bool, err error)
	// Scan calls fn for keys in [from, to) in ascending order until fn
	// returns false. A nil to is the end. The slices are valid during the
	// call of fn only. fn may Get but not write.
	Scan(from, to []byte, fn func(key, value []byte) (more bool, err error)) error
	// Counter returns the value of a counter maintained with Tx.Add, or 0 if it does not exist.
	Counter(key []byte) (int64, error)
}

// Tx is a Reader that sees its own writes. Each key that it reads, and the scanned part of each range, is checked for
// conflicts.
type Tx interface {
	Reader
	// Put sets a key. key and value are copied.
	Put(key, value []byte)
	// Delete removes a key, or a counter, present or not.
	Delete(key []byte)
	// Add adds delta to a counter without reading it, so Adds never conflict with each other. A key must not be used
	// both as a counter and with Put. Get and Scan treat a zero counter as absent, and return others in the encoding of
	// DecodeCounter. An engine may still store a zero counter, so Delete counters that are no longer needed.
	Add(key []byte, delta int64)
	// Peek and PeekCounter read without taking part in conflict detection.
	Peek(key []byte) (value []byte, ok bool, err error)
	PeekCounter(key []byte) (int64, error)
	// UnchangedSince reports whether key is certainly unchanged since the given batch, so that the caller can use a cached
	// value. If so, it adds key to the read set. It may return false spuriously, and always does for a batch from
	// before the engine was opened; the caller must then read the key.
	UnchangedSince(key []byte, since Seq) bool
	// PeekScan is Scan without conflict detection.
	PeekScan(from, to []byte, fn func(key, value []byte) (more bool, err error)) error
}

// Snapshot is a pinned view.
type Snapshot interface {
	Reader
	Seq() Seq
	Stamp() clock.Stamp
	Close() error
}

// Tail is a subscription. Next waits for the next batch; the batch belongs to
// the caller. It returns fsapi.NotExist when the subscriber fell behind what
// is retained, fsapi.Closed when the engine ends. Keys and values may be shared
// with other subscribers and must not be changed.
type Tail interface {
	Next(ctx context.Context) (Batch, error)
	Close()
}

// OpKind is what an Op does. The numbers are stored.
type OpKind uint8

// The kinds of operation.
const (
	OpPut    OpKind = 1
	OpDelete OpKind = 2
	OpAdd    OpKind = 3
)

// Op is one change of a batch. Value is set for OpPut, Delta for OpAdd.
type Op struct {
	Kind  OpKind
	Key   []byte
	Value []byte
	Delta int64
}

// Batch is one committed transaction. Stamp is its commit time on a hybrid logical clock.
type Batch struct {
	Seq   Seq
	Stamp clock.Stamp
	Ops   []Op
}

// Stats describes an engine. The sizes are those of its files, its log and its in-memory history.
type Stats struct {
	DiskBytes, LogBytes, TailBytes int64
	Commits, Conflicts, Syncs      int64
	// Durable is the newest durable batch.
	Durable Position
	// LogFailures counts log failures. Failure is the error with which Updates currently fail, or nil.
	LogFailures int64
	Failure     error
	// Damage names a file that a read or a scrub found damaged: some keys cannot be
	// read. It is nil again after a Repair, or a Scrub that finds nothing.
	Damage error
}
