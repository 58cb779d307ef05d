package datadir

import (
	"context"
	"errors"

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
	return hasObjects(ctx, n, BucketMeta)
}

// hasObjects reports whether a part of the bucket has any.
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
	prepare, accept := ctx.Value(acceptLossKey{}).(func(*bucket.Engine) error)
	o.AcceptLoss = accept
	e, err := bucket.Open(ctx, o)
	if err == nil && accept {
		if err = prepare(e); err != nil {
			err = errors.Join(err, e.Close())
		}
	}
	return asShared(e, err)
}

type acceptLossKey struct{}

// AcceptingLoss returns a context with which a store in a bucket opens with bucket.Options.AcceptLoss. prepare gets the
// engine before any other layer does.
func AcceptingLoss(ctx context.Context, prepare func(*bucket.Engine) error) context.Context {
	return context.WithValue(ctx, acceptLossKey{}, prepare)
}

// asShared keeps the nil of an engine that did not open from becoming an engine.
func asShared[E SharedEngine](e E, err error) (SharedEngine, error) {
	if err != nil {
		return nil, err
	}
	return e, nil
}
