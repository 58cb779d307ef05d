package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// An old backup opens with an old password, which may not open the keyring of the history that it replaces. The restore goes on,
// since the later password may be lost. But the server will overwrite that keyring on the drives, and an undo needs it (D32).

// The settings that begin with lockedKeyringPrefix hold such a keyring, wrapped as it was found, in numbered pieces.
const (
	lockedKeyringPrefix = "keys.locked."
	lockedPieceBytes    = 32 << 10
)

// readLocked returns nil if m has no locked keyring.
func readLocked(ctx context.Context, m *meta.Store) (data []byte, settings []string, err error) {
	err = m.EachSetting(ctx, lockedKeyringPrefix, func(name string, piece []byte) error {
		data, settings = append(data, piece...), append(settings, name)
		return nil
	})
	return data, settings, err
}

// putLocked replaces the locked keyring of staged metadata. nil deletes it.
func putLocked(ctx context.Context, m *meta.Store, data []byte) error {
	_, settings, err := readLocked(ctx, m)
	if err != nil {
		return err
	}
	for _, name := range settings {
		if err := m.DeleteSetting(ctx, name); err != nil {
			return err
		}
	}
	for i, piece := range slices.Collect(slices.Chunk(data, lockedPieceBytes)) {
		if err := m.PutSetting(ctx, fmt.Sprintf("%s%03d", lockedKeyringPrefix, i), piece); err != nil {
			return err
		}
	}
	return nil
}

// lockedOnDrives returns the drives' keyring if it is newer than the open one, and does not open. Otherwise it returns nil.
func (r *rebuild) lockedOnDrives(ctx context.Context, s *staged) []byte {
	if r.present.local { // the open keyring goes with it, and another one on a drive is a third history's
		return nil
	}
	data, _ := newestKeyring(ctx, r.visible.drives()) // without one, there is none to lose
	if generation, damaged := keyring.Generation(data); damaged != nil || generation <= r.Keys.Generation() {
		return nil
	}
	if err := datadir.CheckCopy(ctx, &r.Node, data); err == nil || errors.Is(err, fsapi.Conflict) {
		return nil
	}
	s.Warnings = append(s.Warnings, "the drives have a newer keyring, which needs another password or key, so content that was encrypted again since may be missing. "+
		"If you have that, do not start the server: copy a drive's meta/keyring into an empty data directory, and repeat the command there, without --bucket")
	return data
}

// regainKeys sets r.regained to the present metadata's locked keyring, if s is from before the restore that has found it. It returns
// the keyring that stays locked, or nil. Call it before the settings are carried over.
func (r *rebuild) regainKeys(ctx context.Context, s *staged) (locked []byte, err error) {
	if own, _, err := readLocked(ctx, s.meta); err != nil || own != nil {
		return own, err
	}
	if locked, _, err = readLocked(ctx, r.present.meta); err != nil || locked == nil {
		return nil, err
	}
	switch err := datadir.CheckCopy(ctx, &r.Node, locked); {
	case err == nil:
		r.regained = locked
		return nil, nil
	case !s.pending.Undo: // an earlier state may do without those keys
	case errors.Is(err, fsapi.Conflict):
		r.regained = locked
		s.keysAdvice = "Copy out the files that you have written since the last restore, and then add --accept-loss"
		return nil, r.problem("both histories have rotated a key, so the files written since the last restore become unreadable")
	default:
		s.keysAdvice = "Give the password or key that the store had before the last restore. A password must first be set again, " +
			"with 'strake key passwd' while the server runs. If it is lost, add --accept-loss"
	}
	return locked, r.problem("files of that time may need a keyring that an earlier restore could not open")
}
