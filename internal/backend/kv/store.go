package kv

import (
	"context"
	"encoding/binary"
	"iter"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Reserved is the first byte of the keys that belong to the engine. A user key
// is 1 to MaxKeyBytes bytes and does not start with it; Scan never shows such keys.
const Reserved = 0xff

// Size limits of a key, a value and a transaction, in bytes.
const (
	MaxKeyBytes   = 16 << 10
	MaxValueBytes = 32 << 20
	MaxBatchBytes = 64 << 20
)

// Store is the storage backend below the transaction layer: it applies batches in order and provides snapshots.
// NewEngine turns it into an Engine. A Store knows nothing of transactions, conflicts or tails.
type Store interface {
	// NewReader opens a snapshot. It contains every batch whose Apply returned before the call, and never part of a
	// batch. It is safe for concurrent use.
	NewReader() (StoreReader, error)
	// Apply appends one batch to the log and makes it visible to every later NewReader. The engine calls it serially, in Seq order;
	// it should not wait for a disk. After an error, no part of the batch may ever become visible, even after a restart, and the
	// engine calls Apply again only after Recover. Apply may retain c.Ops but must not modify it.
	Apply(c Commit) error
	// Admit applies backpressure: it blocks while the store cannot accept more writes. The engine calls it before
	// Apply, concurrently and without locks.
	Admit(ctx context.Context) error
	// Sync returns when every batch whose Apply returned before the call is
	// durable. One call at a time, or Config.MaxConcurrentSyncs, concurrent with Apply. After an error the
	// engine does not call Sync again unless the store recovers.
	Sync() error
	// Stats fills DiskBytes, LogBytes and Damage. Concurrent.
	Stats() Stats
	// Close ends the store. Called once, when no reader is open and no other
	// call runs; everything was synced unless the engine failed.
	Close() error
}

// Recoverer is a Store that can resume after a log failure. With any other Store, the engine rejects writes permanently.
type Recoverer interface {
	// Recover restores the store after Apply or Sync failed. On success, every committed batch is durable. The failed
	// log must not be trusted: a failed fsync may drop dirty pages, and the next one may report success (Rebello et
	// al., "Can Applications Recover from fsync Failures?", 2020). So Recover rewrites both the old log's content and
	// the batches that it lacks to new files.
	//
	// missing iterates over the committed batches after a given one. Open readers stay valid, and new readers see the
	// same content as before. After an error the store is unchanged, except that it may have persisted more batches,
	// and the engine retries. Only NewReader, Admit and Stats may run concurrently.
	Recover(missing func(after Seq) iter.Seq2[Commit, error]) error
}

// StoreReader reads one view of a Store. Not for concurrent use, except that
// the function given to Scan may call Get and Scan.
type StoreReader interface {
	// Get returns the value of key, which is valid until the next Get or Close. Counters are encoded as by AppendCounter.
	Get(key []byte) (value []byte, ok bool, err error)
	// Scan behaves like Reader.Scan, but to is never nil.
	Scan(from, to []byte, fn func(key, value []byte) (more bool, err error)) error
	Close() error
}

// Commit is a batch in the form that a Store applies. Ops holds the encoded operations (see AppendBatch and OpReader).
// The last one writes StateKey.
type Commit struct {
	Seq   Seq
	Stamp clock.Stamp
	Ops   []byte
}

// Position identifies a batch in the log.
type Position struct {
	Seq   Seq
	Stamp clock.Stamp
}

// StateKey returns the reserved key that every batch sets to its own Position. A store thus records which prefix of the
// log it contains.
func StateKey() []byte { return []byte(stateKey) }

const (
	stateKey  = "\xffseq"
	stateSize = 16
	// stateOpSize is the size of the encoded operation that writes the state.
	stateOpSize = 1 + 1 + len(stateKey) + 1 + stateSize
)

// AppendPosition appends the value of StateKey.
func AppendPosition(dst []byte, p Position) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Seq))
	return binary.BigEndian.AppendUint64(dst, uint64(p.Stamp))
}

// DecodePosition reads the value of StateKey.
func DecodePosition(v []byte) (Position, error) {
	if len(v) != stateSize {
		return Position{}, fsapi.Errorf(fsapi.Corrupt, "kv: position record of %d bytes instead of %d", len(v), stateSize)
	}
	return Position{Seq: Seq(binary.BigEndian.Uint64(v)), Stamp: clock.Stamp(binary.BigEndian.Uint64(v[8:]))}, nil
}

// AppendCounter appends the encoding of a counter that stores and Scan use: eight bytes, little-endian two's complement.
func AppendCounter(dst []byte, n int64) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(n))
}

// DecodeCounter decodes a counter returned by Scan. It returns 0 unless v has eight bytes.
func DecodeCounter(v []byte) int64 {
	if len(v) != 8 {
		return 0
	}
	return int64(binary.LittleEndian.Uint64(v))
}
