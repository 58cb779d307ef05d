package backup

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file implements upkeep.MetadataCopies.

// LastSeq returns the newest batch of the metadata.
func (b *Manager) LastSeq() uint64 { return uint64(b.o.Engine.LastSeq()) }

// Update makes all commits durable and, once started, brings every copy up to date.
func (b *Manager) Update(ctx context.Context) error {
	if err := b.o.Meta.Sync(ctx); err != nil || !b.Started() {
		return err
	}
	return b.Flush(ctx)
}

// Lacks returns the reason if a drive takes a copy of the metadata, and is not known to have batch seq. It has the kind
// fsapi.NoSpace if the copy does not fit. Before Start, no drive takes one.
func (b *Manager) Lacks(id fsapi.DriveID, seq uint64) error {
	if b.shipper() == nil {
		return nil
	}
	st := b.Status()
	if b.o.Shared != nil { // that the engine's bucket is full does not mean that the drive is
		st.Err = nil
	}
	behind := fsapi.Errorf(fsapi.Busy, "its copy of the metadata is behind")
	if i := slices.IndexFunc(st.Drives, func(d checkpoint.DriveStatus) bool { return d.ID == id }); i >= 0 {
		if d := &st.Drives[i]; d.Behind || uint64(d.Seq) < seq {
			return cmp.Or(d.Err, st.Err, behind)
		}
		return nil
	}
	takers := b.o.Drives.BackupDrives() // the shipper may not have noticed a drive that has just returned
	i := slices.IndexFunc(takers, func(d drive.Drive) bool { return d.Info().ID == id })
	if i < 0 {
		return nil
	}
	if unused, _ := b.unusedBucket(takers[i]); unused {
		return nil
	}
	return behind
}
