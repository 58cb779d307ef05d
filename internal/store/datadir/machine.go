package datadir

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Machine is the environment of a store. A nil field stands for the real thing, so servers and tools use the zero
// value. Simulations replace the fields in order to run the same store on disks that lose power and buckets that
// fail. The functions must be safe for concurrent use.
type Machine struct {
	// FS holds the data directory and the directory drives.
	FS    osfs.FS
	Clock clock.Clock
	// Uptime replaces host.Uptime. It must advance with Clock, or the store takes the date for wrong, and nothing ages.
	// With it, every start counts as a new boot.
	Uptime func() time.Duration
	// Buckets opens the object store at a URL.
	Buckets func(ctx context.Context, where string, o provider.Options) (object.Store, error)
	// DiskOf names the disk that holds the drive at a path or URL. Drives on one disk fail together.
	DiskOf func(where string) string

	// TunePebble and TuneBucketEngine may change an engine's options before it opens, for example to make
	// its buffers smaller than any configuration can.
	TunePebble       func(*pebble.Options)
	TuneBucketEngine func(*bucket.Options)
}

// OpenBucket opens the object store at a URL, as url.Registry.Open does. The caller closes it.
func (m Machine) OpenBucket(ctx context.Context, where string, secrets url.Secrets, o provider.Options) (object.Store, error) {
	if m.Buckets != nil {
		return m.Buckets(ctx, where, o)
	}
	return url.All().Open(ctx, where, secrets, o)
}
