package bucket

import (
	"cmp"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Defaults of Options.
const (
	DefaultDiskBytes          = 4 << 30
	DefaultCacheBytes         = 64 << 20
	DefaultMemTableBytes      = 32 << 20
	DefaultPendingBytes       = 128 << 20
	DefaultObjectBytes        = 16 << 20
	DefaultCheckpointBytes    = 64 << 20
	DefaultCheckpointObjects  = 1000
	DefaultReadTimeout        = 20 * time.Second
	DefaultCloseTimeout       = 30 * time.Second
	DefaultFenceCheckInterval = 5 * time.Minute
	DefaultGarbageAge         = time.Hour
	DefaultPollMin            = 200 * time.Millisecond
	DefaultPollMax            = 10 * time.Second
)

// Options configures an engine. Objects, Key, FS and Dir are required. Other zero fields take the default of the same name.
type Options struct {
	// Objects stores the state and must contain nothing else. The engine does not close it.
	Objects object.Store
	// Key is the 32-byte key that encrypts and authenticates the objects.
	Key []byte
	// FS contains Dir, the engine's private cache directory. It may be deleted while no engine runs.
	FS  osfs.FS
	Dir string
	// WriterName is this writer's display name, which is recorded in the bucket.
	WriterName string
	// Lease allows an object store without conditional writes. If nil, Open rejects such a store.
	Lease *Lease
	// Staged makes a writer keep its batches out of the journal, and make no checkpoint by itself. None is durable, whatever Sync
	// returns, until Engine.Replace commits them all.
	Staged bool
	// AcceptLoss opens the state before a gap in the journal, instead of failing. Such a writer is Staged, so the gap stays and keeps
	// other starts out until it commits. Such a follower does not advance past a gap.
	AcceptLoss bool
	// Former makes a follower read a history that Engine.Replace has ended, instead of the present one. It never advances.
	Former *History

	// DiskBytes limits the table cache in Dir. Tables that are not yet uploaded do not count.
	DiskBytes int64
	// CacheBytes and MemTableBytes are as in pebble.Options.
	CacheBytes, MemTableBytes int64
	// TailBytes is as in kv.Config.
	TailBytes int64
	// PendingBytes is the size of the upload queue at which Update blocks.
	PendingBytes int64
	// ObjectBytes is the target size of a journal object before compression. A batch is never split.
	ObjectBytes int64
	// A checkpoint starts when the journal has grown by CheckpointBytes or CheckpointObjects. They bound the replay at
	// startup.
	CheckpointBytes, CheckpointObjects int64
	// ReadTimeout limits a read that misses the cache.
	ReadTimeout time.Duration
	// OutageWait is how long such a read is repeated while the bucket is unavailable. It then fails with fsapi.CodeOutage.
	OutageWait time.Duration
	// CloseTimeout limits how long Close waits for an unreachable bucket.
	CloseTimeout time.Duration
	// FenceCheckInterval is the interval at which an idle writer checks for a takeover, with one request. Negative disables it.
	FenceCheckInterval time.Duration
	// GarbageAge is how long obsolete objects are kept for followers and starting writers. Negative keeps them forever.
	GarbageAge time.Duration
	// A follower polls every PollMin while batches arrive, and backs off to PollMax when idle.
	PollMin, PollMax time.Duration

	// disableCompactions gives tests a predictable set of tables.
	disableCompactions bool

	// Clock stamps batches and waits; nil is clock.Real.
	Clock clock.Clock
	// Rand jitters retries: a number below n. Nil is the runtime's source.
	Rand func(n int64) int64
	// Random fills p with random bytes that make keys and names unique; nil is
	// crypto/rand. Concurrent.
	Random func(p []byte)
	// Log receives messages for operators; nil is slog.Default.
	Log *slog.Logger
}

func (o *Options) setDefaults() {
	o.Staged = o.Staged || o.AcceptLoss
	o.DiskBytes = cmp.Or(o.DiskBytes, DefaultDiskBytes)
	o.CacheBytes = cmp.Or(o.CacheBytes, DefaultCacheBytes)
	o.MemTableBytes = cmp.Or(o.MemTableBytes, DefaultMemTableBytes)
	o.TailBytes = cmp.Or(o.TailBytes, kv.DefaultTailBytes)
	o.PendingBytes = cmp.Or(o.PendingBytes, DefaultPendingBytes)
	o.ObjectBytes = cmp.Or(o.ObjectBytes, DefaultObjectBytes)
	o.CheckpointBytes = cmp.Or(o.CheckpointBytes, DefaultCheckpointBytes)
	o.CheckpointObjects = cmp.Or(o.CheckpointObjects, DefaultCheckpointObjects)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, DefaultReadTimeout)
	o.CloseTimeout = cmp.Or(o.CloseTimeout, DefaultCloseTimeout)
	o.FenceCheckInterval = cmp.Or(o.FenceCheckInterval, DefaultFenceCheckInterval)
	o.GarbageAge = cmp.Or(o.GarbageAge, DefaultGarbageAge)
	o.PollMin = cmp.Or(o.PollMin, DefaultPollMin)
	o.PollMax = cmp.Or(o.PollMax, DefaultPollMax)
	o.Clock = cmp.Or(o.Clock, clock.Real)
	if o.Random == nil {
		o.Random = func(p []byte) { rand.Read(p) }
	}
	o.Log = cmp.Or(o.Log, slog.Default())
}

// retryPolicy returns the backoff for writes to an unreachable bucket.
func (o *Options) retryPolicy() backoff.Policy {
	p := backoff.Policy{Base: 200 * time.Millisecond, Max: 10 * time.Second, Clock: o.Clock}
	if o.Rand != nil {
		p.Random = func() float64 { return float64(o.Rand(1<<20)) / (1 << 20) }
	}
	return p
}
