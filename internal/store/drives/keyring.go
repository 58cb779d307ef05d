package drives

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// MergeKeyring merges the newest keyring copy on the given drives into the keyring of the data directory: see
// datadir.MergeKeyring.
func MergeKeyring(ctx context.Context, n *datadir.Node, from []drive.Drive, origin datadir.MetadataOrigin) error {
	copies, _ := checkpoint.Keyrings(ctx, from) // without one there is nothing to merge
	err := datadir.MergeKeyring(ctx, n, keyring.Newest(copies), origin)
	if errors.Is(err, datadir.ErrNewerKeyring) {
		return fsapi.Errorf(fsapi.KindOf(err), "the drives have %w. If the password was changed, stop the server, "+
			"move %s and keyring.copy away, and run 'strake meta restore --drive WHERE --password-file FILE' with the new one",
			err, n.Dir.Keyring())
	}
	return err
}

// RepairKeyring updates a keyring file that is older than the copies on the local drives, as one from a backup
// is. Call it before the volumes open. It does nothing for voters, shared engines and read-only stores.
func (g *Guard) RepairKeyring(ctx context.Context) {
	if !g.embedded() || g.ReadOnly() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	local := slices.DeleteFunc(g.t.BackupDrives(), func(d drive.Drive) bool { return g.t.Kind(d.Info().ID) != KindDir })
	if err := MergeKeyring(ctx, g.n, local, datadir.OwnMetadata); err != nil {
		g.n.Log.Warn("cannot update the keyring from the drives", "err", err)
	}
}
