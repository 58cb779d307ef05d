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
	// CheckFence asks whether another has: fsapi.Fenced.
	CheckFence(ctx context.Context) error
	// Checkpoint does what makes the next start quick.
	Checkpoint(ctx context.Context) error
	// Outage is why what is written does not arrive there now; nil: it does.
	Outage() error
}

// SharedPart opens a part of where the store is: BucketKeys, or another of a bucket.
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

// SharedMeta reports whether there is metadata, whole or not, where the store is to be.
func (n *Node) SharedMeta(ctx context.Context) (found bool, err error) {
	if n.Config.Engine.TiKV() {
		c, err := n.connect(ctx)
		if err != nil {
			return false, err
		}
		return c.HasStore(ctx)
	}
	store, err := n.SharedPart(ctx, BucketMeta)
	if err != nil {
		return false, err
	}
	found, err = AnyObject(ctx, store)
	if cerr := store.Close(); err == nil {
		err = cerr
	}
	return found, err
}

// OpenSharedEngine opens the metadata for writing, taking it over from whoever has it. It
// is to be closed.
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

// asShared keeps the nil of an engine that did not open from becoming an engine.
func asShared[E SharedEngine](e E, err error) (SharedEngine, error) {
	if err != nil {
		return nil, err
	}
	return e, nil
}
