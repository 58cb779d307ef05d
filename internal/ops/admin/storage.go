package admin

import (
	"context"

	"github.com/strakefs/strake/internal/core/api"
)

// Storage implements setup.Admin with the handlers of the commands.
type Storage struct{ a *API }

// Storage returns the changes of drives and policies that the set-up guide makes.
func (a *API) Storage() Storage { return Storage{a} }

// AddDrive is 'strake drive add'.
func (s Storage) AddDrive(ctx context.Context, req api.DriveAdd) (api.Drive, error) {
	return s.a.All.addDrive(ctx, req)
}

// SetDrive is 'strake drive set'.
func (s Storage) SetDrive(ctx context.Context, req api.DriveSet) (api.Drive, error) {
	return s.a.All.setDrive(ctx, req)
}

// ShowDrive is 'strake drive show'.
func (s Storage) ShowDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	return s.a.All.showDrive(ctx, req)
}

// SetPolicy is 'strake policy set', for a volume of the first group.
func (s Storage) SetPolicy(ctx context.Context, req api.PolicySet) (api.Policy, error) {
	return s.a.paths.setPolicy(ctx, req)
}

// SetVolume is 'strake volume set'.
func (s Storage) SetVolume(ctx context.Context, req api.VolumeSet) (api.Volume, error) {
	return s.a.Volumes.Set(ctx, req)
}

// CopyMetadata brings the copies of the metadata on all drives up to date.
func (s Storage) CopyMetadata(ctx context.Context) error { return s.a.Metadata.backups.Flush(ctx) }

// EvacuateDrive is 'strake drive evacuate'.
func (s Storage) EvacuateDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	return s.a.All.evacuateDrive(ctx, req)
}
