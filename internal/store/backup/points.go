package backup

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file connects the complete points of upkeep with the log on the drives.

// Epoch implements upkeep.MetadataCopies.
func (b *Manager) Epoch() uint64 { return b.Status().Epoch }

// Restores implements upkeep.MetadataCopies.
func (b *Manager) Restores(ctx context.Context, id fsapi.DriveID, epoch uint64, seq kv.Seq) error {
	s := b.shipper()
	switch {
	case b.o.Drives.IsSparedCopy(id):
		return fsapi.Errorf(fsapi.NotSupported, "the drive is in the bucket of the metadata")
	case b.o.Drives.SleepsWithoutCopy(id):
		return fsapi.Errorf(fsapi.NotSupported, "the drive spins down")
	case s == nil || !slices.ContainsFunc(b.Status().Drives, func(d checkpoint.DriveStatus) bool { return d.ID == id }):
		return fsapi.Errorf(fsapi.Busy, "drive %v gets no copy of the metadata now", id)
	}
	return s.Restores(ctx, id, checkpoint.Position{Epoch: epoch, Seq: seq})
}

// keptStates implements checkpoint.Options.Keep.
func (b *Manager) keptStates(d drive.Drive) (list []checkpoint.Position) {
	if b.o.Points == nil || b.Find("", d.Info().ID) != nil {
		return nil
	}
	for _, p := range b.o.Points(d.Info().Tier) {
		list = append(list, checkpoint.Position{Epoch: p.Epoch, Seq: p.Seq})
	}
	return list
}
