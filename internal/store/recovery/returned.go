package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
)

// adoptReturned adopts the unrecorded segments of drives that were missing in a recovery and are back. Content
// that was written after the restored metadata goes to lost+found. Until it has succeeded, upkeep deletes no
// orphans.
//
// It delays a failover, so among voters it runs only to complete an operator's command: a recovery, or the
// dismissal of a drive's history.
//
// It does nothing while a preserved drive is open, which may have shards of the same segments.
func adoptReturned(ctx context.Context, n *store.Store) error {
	if n.Drives.Guard.ReadOnly() || n.Drives.Guard.PreservesOpen() {
		return nil
	}
	var back []fsapi.DriveID
	var dismissed, pending bool
	err := n.Meta.Settings(ctx, upkeep.UnadoptedSetting, func(name string, value []byte) bool {
		id, _ := fsapi.ParseDriveID(strings.TrimPrefix(name, upkeep.UnadoptedSetting)) // no drive has the id 0
		if _, err := n.Drives.Set.Drive(id); err == nil {
			var u drives.Unadopted
			if json.Unmarshal(value, &u) == nil {
				dismissed = dismissed || u.Dismissed
				pending = pending || u.Pending
			}
			back = append(back, id)
		}
		return true
	})
	if err != nil || len(back) == 0 {
		return err
	}
	switch {
	case dismissed: // only this function checks the keys of the other history
	case ctx.Value(ownAdoptionKey{}) != nil, n.HasVoters() && !pending:
		return nil
	}
	present, err := findParts(ctx, n.Drives.Guard.Claimed())
	if err != nil {
		n.Log.Warn("cannot look for content that only a returned drive has: the next start tries again", "err", err)
		return nil
	}
	a := newAdoption(n, present, func(text string) error {
		n.Log.Warn("cannot move content to lost+found", "problem", text)
		return nil
	})
	a.otherKeys = dismissed
	for id, on := range present {
		if !slices.ContainsFunc(back, on.isOn) {
			continue
		}
		if err := a.record(ctx, id, on); err != nil {
			return err
		}
	}
	if a.unfinished { // the orphan sweep would delete what could not be read just now
		n.Log.Warn("not all content of a returned drive could be read: the next start tries again")
		return nil
	}
	for _, id := range back { // durable after the adoption, which precedes it in the log
		if err := n.Meta.DeleteSetting(ctx, upkeep.UnadoptedSetting+id.String()); err != nil {
			return err
		}
		n.Log.Info("a drive is back that was missing in the recovery: content that only it had is in lost+found", "drive", n.Drives.Label(id))
	}
	return nil
}

// CheckDismiss implements store.Options.CheckDismiss. The other history may have re-encrypted the only copy of
// files that this one has, too, with a key that only the drive's keyring holds (D22). It lists all drives, and
// changes nothing. An unreachable drive passes.
func CheckDismiss(ctx context.Context, n *store.Store, preserved fsapi.DriveID) error {
	if !n.Drives.Get(preserved).Readable {
		return nil
	}
	present, err := findParts(ctx, slices.DeleteFunc(slices.Clone(n.Drives.Set.All()), func(d drive.Drive) bool { return !n.Drives.Get(d.Info().ID).Readable }))
	if err != nil {
		return err
	}
	a := newAdoption(n, present, func(string) error { return nil })
	for id, on := range present {
		if !on.isOn(preserved) {
			continue
		}
		needs, err := a.needsOtherKey(ctx, id, on)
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
func (a *adoption) needsOtherKey(ctx context.Context, id fsapi.SegmentID, parts *foundParts) (bool, error) {
	if _, err := a.store.Meta.Segment(ctx, id); !errors.Is(err, fsapi.NotExist) {
		return false, err
	}
	copies, _ := parts.copies(ctx, a.store.Blob) // open fails if too few are left
	r, err := parts.open(ctx, a.store.Blob, id, copies)
	if permanent(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := a.checkKey(ctx, r); !permanent(err) {
		return false, err
	}
	for _, e := range r.Directory() {
		from, lost, err := a.lost(ctx, e.Volume, e.Chunk)
		if err != nil || lost && from != (fsapi.Location{}) {
			return err == nil, err
		}
	}
	return false, nil
}
