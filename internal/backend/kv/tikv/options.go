package tikv

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/clock"
)

// Defaults of Options.
const (
	DefaultCacheBytes         = 64 << 20
	DefaultLayerBytes         = 8 << 20
	DefaultSyncTimeout        = time.Minute
	DefaultReadTimeout        = 20 * time.Second
	DefaultFenceCheckInterval = time.Minute
)

// Options configures an engine. Client is required. Other zero fields take the default of the same name.
type Options struct {
	// Client is the cluster, and the prefix that holds the state. The engine does not
	// close it.
	Client *Client
	// WriterName is this writer's display name, which is recorded in the cluster.
	WriterName string

	// CacheBytes limits the read cache.
	CacheBytes int64
	// TailBytes is as in kv.Config.
	TailBytes int64
	// LayerBytes is the target size of a TiKV transaction. A batch is never split.
	LayerBytes int64
	// SyncTimeout is how long Sync retries. After that it fails, and updates are rejected until TiKV responds. Negative
	// means one attempt.
	SyncTimeout time.Duration
	// ReadTimeout is how long a read waits for TiKV.
	ReadTimeout time.Duration
	// FenceCheckInterval is the interval at which the writer checks for a takeover and refreshes its read timestamp. It must be
	// well below the cluster's GC lifetime. Negative disables it.
	FenceCheckInterval time.Duration

	// GCAge is the age at which superseded versions are garbage-collected, for all users of the cluster. 0 leaves garbage
	// collection to another program, such as TiDB.
	GCAge time.Duration

	// beforeCommit is a test hook that runs before each commit attempt and can fail it.
	beforeCommit func() error

	// Clock stamps batches and waits; nil is clock.Real.
	Clock clock.Clock
	// Log receives messages for operators; nil is slog.Default.
	Log *slog.Logger
}

func (o *Options) setDefaults() {
	o.CacheBytes = cmp.Or(o.CacheBytes, DefaultCacheBytes)
	o.TailBytes = cmp.Or(o.TailBytes, kv.DefaultTailBytes)
	o.LayerBytes = cmp.Or(o.LayerBytes, DefaultLayerBytes)
	o.SyncTimeout = cmp.Or(o.SyncTimeout, DefaultSyncTimeout)
	o.ReadTimeout = cmp.Or(o.ReadTimeout, DefaultReadTimeout)
	o.FenceCheckInterval = cmp.Or(o.FenceCheckInterval, DefaultFenceCheckInterval)
	if o.beforeCommit == nil {
		o.beforeCommit = func() error { return nil }
	}
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.Default())
}

// retryPolicy returns the backoff between commit attempts.
func (o *Options) retryPolicy() backoff.Policy {
	return backoff.Policy{Base: 100 * time.Millisecond, Max: 5 * time.Second, Clock: o.Clock}
}
