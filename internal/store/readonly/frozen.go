package readonly

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
)

// Frozen is a read-only engine whose views all read one snapshot. Views are serialized, and must not be nested.
type Frozen struct {
	kv.Engine
	mu   sync.Mutex
	snap kv.Snapshot // read with mu held; nil after Close
}

// Freeze takes a snapshot of e. The caller closes it before e.
func Freeze(e kv.Engine) (*Frozen, error) {
	snap, err := e.Snapshot()
	return &Frozen{Engine: e, snap: snap}, err
}

// View implements kv.Engine.
func (f *Frozen) View(ctx context.Context, fn func(kv.Reader) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return fn(f.snap)
}

// Update implements kv.Engine.
func (*Frozen) Update(context.Context, kv.UpdateOptions, func(kv.Tx) error) (kv.Seq, error) {
	return 0, errReadOnly
}

// Close releases the snapshot, not the engine. It may be called again.
func (f *Frozen) Close() error {
	snap := f.snap
	if f.snap = nil; snap == nil {
		return nil
	}
	return snap.Close()
}

// Seq is the last batch in the snapshot. It must not be called after Close.
func (f *Frozen) Seq() kv.Seq { return f.snap.Seq() }

// Time is when that batch was written, in UTC. It must not be called after Close.
func (f *Frozen) Time() time.Time { return f.snap.Stamp().Time().UTC() }
