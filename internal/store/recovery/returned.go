package recovery

import (
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// adoptReturned records what only those drives know that were missing in a recovery and are back: content that
// was written after the restored metadata goes to lost+found. Until it has succeeded, upkeep deletes no orphans.
// Among voters it waits for a start without them, as a failover must not be delayed.
func adoptReturned(ctx context.Context, n *store.Store) error {
	if n.Drives.Guard.ReadOnly() || n.HasVoters() {
		return nil
	}
	var back []fsapi.DriveID
	err := n.Meta.Settings(ctx, upkeep.UnadoptedSetting, func(name string, _ []byte) bool {
		id, _ := fsapi.ParseDriveID(strings.TrimPrefix(name, upkeep.UnadoptedSetting)) // no drive has the id 0
		if _, err := n.Drives.Set.Drive(id); err == nil {
			back = append(back, id)
		}
		return true
	})
	if err != nil || len(back) == 0 {
		return err
	}
	present, err := findParts(ctx, n.Drives.Set.All())
	if err != nil {
		n.Log.Warn("cannot look for content that only a returned drive has: the next start tries again", "err", err)
		return nil
	}
	a := newAdoption(n, present, func(text string) error {
		n.Log.Warn("cannot move content to lost+found", "problem", text)
		return nil
	})
	isBack := func(d drive.Drive) bool { return slices.Contains(back, d.Info().ID) }
	for id, on := range present {
		if !slices.ContainsFunc(on.whole, isBack) && !slices.ContainsFunc(on.shards, func(s foundShard) bool { return isBack(s.d) }) {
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
