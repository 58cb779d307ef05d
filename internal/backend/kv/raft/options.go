package raft

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Defaults of Options.
const (
	DefaultHeartbeat     = 100 * time.Millisecond
	DefaultElectionTicks = 10
	DefaultLogBytes      = 64 << 20
	DefaultPendingBytes  = 64 << 20
	DefaultBufferBytes   = 64 << 20
)

// Options configures a node. ID, FS, Dir and Transport are required.
type Options struct {
	// ID is the number of this node. It is stored: a directory belongs to one node.
	ID NodeID
	// FS contains Dir, the node's private directory, which is created if necessary.
	FS        osfs.FS
	Dir       string
	Transport Transport
	// MustExist indicates that the node has run before. Open then returns fsapi.Corrupt if the log is missing, because
	// a fresh start would forget votes and acknowledgements.
	MustExist bool
	// Clock stamps batches and waits; nil is clock.Real.
	Clock clock.Clock
	// Rand returns a number in [0, n), for retry jitter and checkpoint IDs. It must be safe for concurrent use. Nil
	// uses the runtime's source.
	Rand func(n int64) int64
	// Heartbeat is the time between two heartbeats of a leader.
	Heartbeat time.Duration
	// ElectionTicks is the minimum number of missed heartbeats after which a follower campaigns or a leader steps down. A
	// leader whose disk takes longer for one write loses its term. Strain multiplies it by up to eight.
	ElectionTicks int
	// MayLead is polled at every heartbeat and must not block. While it returns false, for example because of clock
	// skew, the node resigns its term and begins none, unless it is the only voter. It campaigns only to replicate
	// entries that a candidate lacks. Nil means always eligible.
	MayLead func() bool
	// LogBytes of the newest entries are kept for followers that lag. One that lags more
	// copies a checkpoint. The log takes about three times as much. 0: DefaultLogBytes, or
	// less on a small disk.
	LogBytes int64
	// PendingBytes is the size of uncommitted batches at which Update blocks.
	PendingBytes int64
	// BufferBytes limits the messages in flight to each follower, and those queued in the inbox. The entry cache gets a
	// quarter as much.
	BufferBytes int64
	// CacheBytes, MemTableBytes and MaxMemTableBytes are as in pebble.Options, TailBytes as in kv.Config.
	CacheBytes, MemTableBytes, MaxMemTableBytes, TailBytes int64
	// Log receives messages for operators; nil is slog.Default.
	Log *slog.Logger

	rotateBytes int64 // size of a log file; 0 derives it from the disk size
}

func (o *Options) setDefaults() error {
	if o.ID == 0 || o.ID > maxNodeID {
		return fsapi.Errorf(fsapi.Invalid, "kv: %d is not a node number", o.ID)
	}
	o.Clock = cmp.Or(o.Clock, clock.Real)
	if o.Rand == nil {
		o.Rand = rand.Int64N
	}
	o.Heartbeat = cmp.Or(o.Heartbeat, DefaultHeartbeat)
	o.ElectionTicks = cmp.Or(o.ElectionTicks, DefaultElectionTicks)
	o.PendingBytes = cmp.Or(o.PendingBytes, DefaultPendingBytes)
	o.BufferBytes = cmp.Or(o.BufferBytes, DefaultBufferBytes)
	o.TailBytes = cmp.Or(o.TailBytes, kv.DefaultTailBytes)
	o.Log = cmp.Or(o.Log, slog.Default())
	return nil
}

// sizeForDisk derives unset log sizes from the capacity of the disk. o.Dir must exist.
func (o *Options) sizeForDisk() {
	unit := osfs.UnitOf(o.FS, o.Dir)
	o.LogBytes = cmp.Or(o.LogBytes, min(DefaultLogBytes, 2*unit))
	if o.rotateBytes == 0 {
		o.rotateBytes = min(maxLogFileBytes, unit)
	}
}

// maxNodeID excludes the IDs that the Raft library reserves.
const maxNodeID = 1 << 62

// electionTimeout returns the election timeout without Strain.
func (o *Options) electionTimeout() time.Duration {
	return o.Heartbeat * time.Duration(o.ElectionTicks)
}
