package backup

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/store/drives"
)

// A tool may back up a store in a bucket while its server runs. Two shippers in one place would delete each other's blobs,
// and a bucket has no lock to keep them apart. So the server records its places, and a tool only verifies those.

// servedPlacesSetting holds the result of configuredBuckets for the last server of a shared engine, as JSON.
const servedPlacesSetting = "backup.places"

// configuredBuckets returns the buckets of backup.to, in the form of drives.BucketPlace.
func (b *Manager) configuredBuckets() (list []string) {
	for _, where := range b.o.Node.Config.Backup.To {
		if drives.IsURL(where) {
			list = append(list, drives.BucketPlace(where))
		}
	}
	return list
}

func (b *Manager) servedPlaces(ctx context.Context) (list []string, err error) {
	_, err = b.o.Meta.SettingJSON(ctx, servedPlacesSetting, "the record of the backup places", &list)
	return list, err
}

// recordServedPlaces updates the record, if this is the server of a shared engine.
func (b *Manager) recordServedPlaces(ctx context.Context) error {
	if b.o.Shared == nil {
		return nil
	}
	now := b.configuredBuckets()
	if was, err := b.servedPlaces(ctx); err == nil && slices.Equal(was, now) {
		return nil
	}
	return b.o.Meta.PutSettingJSON(ctx, servedPlacesSetting, now)
}

// isServed reports whether a server in another process may be shipping to a place.
func (b *Manager) isServed(ctx context.Context, where string) (bool, error) {
	if !b.o.Follower || !drives.IsURL(where) {
		return false, nil
	}
	recorded, err := b.servedPlaces(ctx)
	served := append(recorded, b.configuredBuckets()...) // servers up to 0.24.0 record none
	return slices.Contains(served, drives.BucketPlace(where)), err
}
