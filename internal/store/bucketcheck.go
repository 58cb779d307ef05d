package store

import (
	"context"

	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/metascrub"
)

// checkSharedObjects is a metascrub.Check of the keyring and the metadata objects of a store in a bucket, or of the keyring in TiKV.
func (n *Store) checkSharedObjects(ctx context.Context, sc metascrub.Scope) (found []metascrub.Finding, err error) {
	if n.SharedEngine == nil || n.Fenced() != nil {
		return nil, nil
	}
	damage, err := n.Shared.Scrub(ctx, sc.Repair)
	if e, ok := n.SharedEngine.(*bucket.Engine); ok && err == nil {
		more, failure := e.CheckObjects(ctx, sc.Deep, sc.Repair)
		damage, err = append(damage, more...), failure
	}
	for _, d := range damage {
		found = append(found, metascrub.Finding{Err: d.Err, Repaired: d.Repaired})
	}
	return found, err
}
