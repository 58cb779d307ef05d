package datadir

import (
	"context"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/object"
)

// SharedEngine is an engine whose state any machine can take over.
type SharedEngine interface {
	kv.Engine
	// CheckFence returns fsapi.Fenced if another machine has taken over.
	CheckFence(ctx context.Context) error
	// Checkpoint saves the engine's state so that the next start is quick.
	Checkpoint(ctx context.Context) error
	// Outage returns the reason why writes cannot reach the shared storage now, or nil.
	Outage() error
}

// SharedPart opens a part, such as BucketKeys, of the bucket or TiKV cluster that holds the store.
func (n *Node) SharedPart(ctx context.Context, part string) (object.Store, error) {
	if !n.Config.Engine.TiKV() {
		return n.Part(ctx, n.Config.Engine.URL, part)
	}
	c, err := n.connect(ctx)
	if err != nil {
		return nil, err
	}
	return c.Objects(part)
}

// SharedMeta reports whether the configured bucket or TiKV cluster has any metadata, even incomplete.
func (n *Node) SharedMeta(ctx context.Context) (found bool, err error) {
	if n.Config.Engine.TiKV() {
		c, err := n.connect(ctx)
		if err != nil {
			return false, err
		}
		return c.HasStore(ctx)
	}
	return hasObjects(ctx, n, BucketMeta)
}

// hasObjects reports whether a part of the bucket contains an object.
func hasObjects(ctx context.Context, n *Node, part string) (found bool, err error) {
	store, err := n.SharedPart(ctx, part)
	if err != nil {
		return false, err
	}
	found, err = AnyObject(ctx, store)
	if cerr := store.Close(); err == nil {
		err = cerr
	}
	return found, err
}

// OpenSharedEngine opens the metadata for writing, and fences the previous writer. The caller closes the engine.
func (n *Node) OpenSharedEngine(ctx context.Context) (SharedEngine, error) {
	if n.Config.Engine.TiKV() {
		c, err := n.connect(ctx)
		if err != nil {
			return nil, err
		}
		return n.openTiKV(ctx, c)
	}
	o, err := n.BucketOptions(ctx)
	if err != nil {
		return nil, err
	}
	return asShared(bucket.Open(ctx, o))
}

// SharedReader is a read-only engine on metadata that a server elsewhere may be writing.
type SharedReader interface {
	kv.Engine
	// CatchUp makes the writer's durable batches visible, if the engine follows them.
	CatchUp(ctx context.Context) error
	// Failure returns the reason why the engine is behind, or nil.
	Failure() error
}

// OpenSharedReader opens the metadata without fencing its writer. In a bucket it follows the writer; in TiKV it keeps the
// present state. The caller closes the engine.
func (n *Node) OpenSharedReader(ctx context.Context) (SharedReader, error) {
	if n.Config.Engine.TiKV() {
		c, err := n.connect(ctx)
		if err != nil {
			return nil, err
		}
		return n.readTiKV(ctx, c)
	}
	o, err := n.BucketOptions(ctx)
	if err != nil {
		return nil, err
	}
	f, err := bucket.Follow(ctx, o)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// asShared converts an engine to the interface without wrapping a nil pointer after an error.
func asShared[E SharedEngine](e E, err error) (SharedEngine, error) {
	if err != nil {
		return nil, err
	}
	return e, nil
}
