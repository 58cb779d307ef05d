package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// An old backup opens with an old password, which may not open the keyring of the history that it replaces. The restore goes on,
// since the later password may be lost. But the server will overwrite that keyring on the drives, and an undo needs it (D32).

// lockedKeyringSetting holds such a keyring, wrapped as it was found.
const lockedKeyringSetting = "keys.locked"

// lockedOnDrives returns the drives' keyring if it is newer than the open one, and does not open. Otherwise it returns nil.
func (r *rebuild) lockedOnDrives(ctx context.Context) []byte {
	if r.present.local { // the open keyring goes with it, and another one on a drive is a third history's
		return nil
	}
	data, _ := newestKeyring(ctx, r.visible.drives()) // without one, there is none to lose
	generation, damaged := keyring.Generation(data)
	if damaged != nil || generation <= r.Keys.Generation() || datadir.OpensCopy(ctx, &r.Node, data) {
		return nil
	}
	return data
}

// keepLocked stores the result of lockedOnDrives in s.
func (s *staged) keepLocked(ctx context.Context, data []byte) error {
	s.Warnings = append(s.Warnings, "the drives have a newer keyring, which needs another password, so content that was encrypted again since is missing. "+
		"If you have that password, copy a drive's meta/keyring into an empty data directory, and repeat the command there")
	err := s.meta.PutSetting(ctx, lockedKeyringSetting, data)
	if errors.Is(err, fsapi.TooBig) { // the server keeps it as keyring.found-HASH in any case
		return nil
	}
	return err
}

// regainKeys sets r.regained to the locked keyring, if s is from before the restore that has found it. If that still does not open,
// it reports a problem. Call it before the settings are carried over.
func (r *rebuild) regainKeys(ctx context.Context, s *staged) error {
	if isLater, err := hasSetting(ctx, s.meta, lockedKeyringSetting); err != nil || isLater {
		return err
	}
	data, err := r.present.meta.Setting(ctx, lockedKeyringSetting)
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if datadir.OpensCopy(ctx, &r.Node, data) {
		r.regained = data
		return nil
	}
	s.lacksKeys = s.pending.Undo // an earlier state may do without them
	return r.problem("files of that time may need the keys of a keyring with another password")
}
