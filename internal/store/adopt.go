package store

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// beginRun records a server's start. If the drives may be newer than the metadata, it adopts what they have, before a
// client can miss it. A failure does not stop the server: nothing is deleted for it, and upkeep tries again.
func (n *Store) beginRun(ctx context.Context) {
	if err := n.Meta.RecordStart(ctx, meta.Start{Time: n.Clock.Now().UTC(), Seq: uint64(n.openedSeq)}); err != nil {
		n.Log.Warn("cannot record this start", "err", err)
		return
	}
	t, err := n.Meta.Timeline(ctx)
	if err != nil || n.HasVoters() && len(t.Starts) > 1 { // a failover must not be delayed
		return
	}
	awaited := func(d drive.Drive) bool { return t.Awaits(d.Info().ID) && n.Drives.Set.State(d.Info().ID).Readable() }
	if !slices.ContainsFunc(n.Drives.Guard.Claimed(), awaited) {
		return
	}
	n.Log.Info("looking for content that the drives have and the metadata lacks")
	if _, err := n.Upkeep.Reconcile(ctx, upkeep.Observer{}); err != nil {
		n.Log.Warn("the drives could not be compared with the metadata; trying again in the background", "err", err)
	}
}

// addLostFile implements upkeep.Options.AddLostFile.
func (n *Store) addLostFile(ctx context.Context, vol fsapi.VolumeID, f meta.LostFile) error {
	if v := n.Volumes.ByID(vol); v != nil {
		return v.Local.AddLostFile(ctx, f)
	}
	return n.Meta.AddLostFile(ctx, vol, f) // a recovery has just recreated the volume
}

// hadOtherOwner implements upkeep.Options.HadOtherOwner.
func hadOtherOwner(ctx context.Context, d drive.Drive) (bool, error) {
	formers, err := checkpoint.ListFormers(ctx, d)
	return len(formers) > 0, err
}
