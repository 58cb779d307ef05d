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
	DefaultHeartbeat    = 100 * time.Millisecond
	DefaultElection     = 10
	DefaultLogBytes     = 64 << 20
	DefaultPendingBytes = 64 << 20
	DefaultBufferBytes  = 64 << 20
)

// Options of a node. ID, FS, Dir and Transport are required.
type Options struct {
	// ID is the number of this node. It is stored: a directory belongs to one node.
	ID NodeID
	// FS holds Dir, a directory of the node's own, made if it is not there.
	FS        osfs.FS
	Dir       string
	Transport Transport
	// Begun says that the node has run before. If its directory has no log then, the log is
	// lost: Open says fsapi.Corrupt, instead of beginning as a node that promised nothing.
	Begun bool
	// Clock stamps batches and waits; nil is clock.Real.
	Clock clock.Clock
	// Rand is a number below n: it jitters retries and numbers directories. Nil is the
	// runtime's source. Concurrent.
	Rand func(n int64) int64
	// Heartbeat is the time between two heartbeats of a leader.
	Heartbeat time.Duration
	// Election is how many heartbeats a follower misses, at least, before it stands for
	// election, and a leader before it gives up. A disk that takes longer for one write
	// costs the lead. Under Strain, it is up to eight times as many.
	Election int
	// MayLead is asked with each heartbeat. While it says no, the node does not stand for
	// election, and gives up a term that it leads: its clock differs from those of the
	// others, for example. The only voter leads all the same. Nil: it may. It does not wait.
	MayLead func() bool
	// LogBytes of the newest entries are kept for followers that lag. One that lags more
	// copies a checkpoint. The log takes about three times as much. 0: DefaultLogBytes, or
	// less on a small disk.
	LogBytes int64
	// PendingBytes that no majority has yet make an Update wait.
	PendingBytes int64
	// BufferBytes of messages may be on the way to one follower, and as many may wait here. A quarter as many of the
	// newest entries stay in memory.
	BufferBytes int64
	// CacheBytes, MemTableBytes and MaxMemTableBytes are as in pebble.Options, TailBytes as in kv.Config.
	CacheBytes, MemTableBytes, MaxMemTableBytes, TailBytes int64
	// Log takes what people should know; nil is slog.Default.
	Log *slog.Logger

	segment int64 // bytes of a file of the log; 0: by the disk
}

func (o *Options) setDefaults() error {
	if o.ID == 0 || o.ID > maxNode {
		return fsapi.Errorf(fsapi.Invalid, "kv: %d is not a node number", o.ID)
	}
	o.Clock = cmp.Or(o.Clock, clock.Real)
	if o.Rand == nil {
		o.Rand = rand.Int64N
	}
	o.Heartbeat = cmp.Or(o.Heartbeat, DefaultHeartbeat)
	o.Election = cmp.Or(o.Election, DefaultElection)
	o.PendingBytes = cmp.Or(o.PendingBytes, DefaultPendingBytes)
	o.BufferBytes = cmp.Or(o.BufferBytes, DefaultBufferBytes)
	o.TailBytes = cmp.Or(o.TailBytes, kv.DefaultTailBytes)
	o.Log = cmp.Or(o.Log, slog.Default())
	return nil
}

// fit sizes the log by the disk of o.Dir, which is there, unless its size is set.
func (o *Options) fit() {
	unit := osfs.UnitOf(o.FS, o.Dir)
	o.LogBytes = cmp.Or(o.LogBytes, min(DefaultLogBytes, 2*unit))
	if o.segment == 0 {
		o.segment = min(segmentBytes, unit)
	}
}

// maxNode leaves out the numbers that the library uses for itself.
const maxNode = 1 << 62

// patience is as long as it takes to be sure that a leader is gone.
func (o *Options) patience() time.Duration { return o.Heartbeat * time.Duration(o.Election) }
