package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// CheckDismiss implements store.Options.CheckDismiss. The other history may have re-encrypted the only copy of
// files that this one has, too, with a key that only the drive's keyring holds (D22). It lists all drives, and
// changes nothing. An unreachable drive passes.
func CheckDismiss(ctx context.Context, n *store.Store, preserved fsapi.DriveID) error {
	if !n.Drives.Get(preserved).Readable {
		return nil
	}
	found, err := adopt.Find(ctx, slices.DeleteFunc(slices.Clone(n.Drives.Set.All()), func(d drive.Drive) bool { return !n.Drives.Get(d.Info().ID).Readable }))
	if err != nil {
		return err
	}
	a := adopt.New(adopt.Options{Meta: n.Meta, Store: n.Blob, Drives: n.Drives.Set})
	for _, parts := range found {
		if !parts.IsOn(preserved) {
			continue
		}
		needs, err := needsOtherKey(ctx, n.Meta, a, parts)
		if err != nil {
			return err
		}
		if needs {
			return fsapi.Errorf(fsapi.Busy, "drive %s has the only copy of some of this store's files, "+
				"under a key of its other history. 'strake fsck --online' names them. "+
				"Copy them out as 'strake status' shows and write them back, or delete them, also from trash and snapshots; "+
				"then run 'strake gc --now' and this command again", n.Drives.Label(preserved))
		}
	}
	return nil
}

// needsOtherKey reports whether an unrecorded segment has a chunk that this store has lost, and cannot decrypt.
func needsOtherKey(ctx context.Context, m *meta.Store, a *adopt.Adopter, parts adopt.Parts) (bool, error) {
	if _, err := m.Segment(ctx, parts.ID()); !errors.Is(err, fsapi.NotExist) {
		return false, err
	}
	c, err := a.Examine(ctx, parts)
	if adopt.IsPermanent(err) {
		return false, nil
	}
	if err != nil || !c.IsNeeded() {
		return false, err
	}
	if err := a.CheckKey(ctx, c); !adopt.IsPermanent(err) {
		return false, err
	}
	return true, nil
}
