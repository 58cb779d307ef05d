package store

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// checkSharedObjects is a metascrub.Check of the keyring and the metadata objects of a store in a bucket, or of the keyring in TiKV.
func (n *Store) checkSharedObjects(ctx context.Context, sc metascrub.Scope) (found []metascrub.Finding, err error) {
	var damage []twin.Damage
	switch {
	case n.Follower != nil:
		damage, err = n.Follower.checkObjects(ctx, sc.Deep)
	case n.SharedEngine != nil && n.Fenced() == nil:
		damage, err = n.Shared.Scrub(ctx, sc.Repair)
		if e, ok := n.SharedEngine.(*bucket.Engine); ok && err == nil {
			more, failure := e.CheckObjects(ctx, sc.Deep, sc.Repair)
			damage, err = append(damage, more...), failure
		}
		if err == nil && sc.Repair {
			err = n.releaseFormerMetadata(ctx)
		}
	}
	for _, d := range damage {
		found = append(found, metascrub.Finding{Err: d.Err, Repaired: d.Repaired})
	}
	return found, err
}

// releaseFormerMetadata lets a bucket delete the metadata that a restore has replaced, once that cannot be undone any more.
func (n *Store) releaseFormerMetadata(ctx context.Context) error {
	e, ok := n.SharedEngine.(*bucket.Engine)
	if !ok {
		return nil
	}
	t, err := n.Meta.Timeline(ctx)
	if err != nil || t.Hold.Active() {
		return err
	}
	return e.ReleaseFormer(ctx)
}

// checkObjects checks the keyring and the metadata objects. A tool also rewrites the damaged copies that a start would, since the
// store may have no server. A read-only server writes nothing.
func (f *Follower) checkObjects(ctx context.Context, deep bool) (damage []twin.Damage, err error) {
	isTool := f.store.ctx == nil
	if e, ok := f.engine.(*bucket.Follower); ok {
		if has, err := e.HasTwins(ctx); err != nil || !has { // the next server writes them
			return nil, err
		}
		if damage, err = e.CheckObjects(ctx, deep, isTool); err != nil {
			return damage, err
		}
	}
	conditional := !f.store.Config.Engine.Lease // otherwise a repair could overwrite a server's new keys
	keys, err := f.store.Shared.Scrub(ctx, isTool && conditional)
	beingWritten := func(d twin.Damage) bool { return errors.Is(d.Err, fsapi.Stale) }
	return append(damage, slices.DeleteFunc(keys, beingWritten)...), err
}
