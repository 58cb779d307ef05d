package store

import (
	"context"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// upkeepKeys implements upkeep.Keys.
type upkeepKeys struct{ n *Store }

// Versions implements upkeep.Keys.
func (r upkeepKeys) Versions(vol fsapi.VolumeID) []fsapi.KeyVersion {
	return KeyVersions(r.n.Keys, vol)
}

// KeyVersions lists the versions of a volume's data key, oldest first.
func KeyVersions(keys *keyring.Keyring, vol fsapi.VolumeID) []fsapi.KeyVersion {
	var all []fsapi.KeyVersion
	for _, k := range keys.Versions(vol) {
		all = append(all, k.Number)
	}
	return all
}

// Prune implements upkeep.Keys. The current metadata and the segments no longer need the keys, but caches and
// older metadata backups may, so both are renewed first.
func (r upkeepKeys) Prune(ctx context.Context, vol fsapi.VolumeID, below fsapi.KeyVersion) error {
	n := r.n
	if !n.Backups.Started() {
		return fsapi.Errorf(fsapi.Busy, "metadata backups have not started yet")
	}
	if v := n.Volumes.ByID(vol); v != nil {
		if err := v.Local.DropCaches(ctx); err != nil {
			return err
		}
	}
	if err := n.Backups.Renew(ctx); err != nil {
		return fsapi.Errorf(fsapi.Busy, "a drive's copy of the metadata may need the old keys: %w", err)
	}
	if err := n.Upkeep.Points.Renew(ctx); err != nil { // the history before that checkpoint stays until they have passed it
		return err
	}
	for _, v := range r.Versions(vol) {
		if v >= below {
			break
		}
		if err := n.Keys.DropVersion(vol, v); err != nil {
			return err
		}
		n.Log.Info("dropped an unused data key", "volume", uint32(vol), "version", uint32(v))
	}
	return n.Backups.Flush(ctx) // for the copies of the keyring
}
