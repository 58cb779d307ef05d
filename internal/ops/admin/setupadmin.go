package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Storage implements setup.Admin with the handlers of the commands.
type Storage struct{ a *API }

// Storage returns the handlers through which the set-up guide makes its changes.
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

// WithoutCopies implements setup.Admin.
func (s Storage) WithoutCopies(ctx context.Context, copies string) (string, error) {
	return s.a.Buckets.withoutCopies(ctx, copies)
}

// SetSchedule implements setup.Admin.
func (s Storage) SetSchedule(ctx context.Context, req api.ScheduleSet) (set api.Schedule, note string, err error) {
	if set, err = s.a.Buckets.changeSchedule(ctx, req); err == nil {
		note, err = s.a.Buckets.withoutSchedule(ctx)
	}
	return set, problem.Lines(set.Warning, note), err
}

// CopyMetadata brings the copies of the metadata on all drives up to date.
func (s Storage) CopyMetadata(ctx context.Context) error { return s.a.Metadata.backups.Flush(ctx) }

// EvacuateDrive is 'strake drive evacuate'.
func (s Storage) EvacuateDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	return s.a.All.evacuateDrive(ctx, req)
}

// ShareNewFolder creates a folder in the default volume and gives all users write access. It returns fsapi.Exist
// if the path exists, since its content may be private.
func (s Storage) ShareNewFolder(ctx context.Context, path string) error {
	switch _, err := find(ctx, s.a.people.volumes, api.PathReq{Path: path}); {
	case err == nil:
		return fsapi.Errorf(fsapi.Exist, "%s exists already", path)
	case !errors.Is(err, fsapi.NotExist):
		return err
	}
	_, err := s.a.people.setShare(ctx, api.FolderShareSet{Path: path, Everybody: true, Access: api.FolderWrite, Create: true})
	return err
}

// People returns the enabled users who have a private folder, oldest first.
func (s Storage) People() (names []string) {
	users := s.a.people.users.Users()
	slices.SortStableFunc(users, func(a, b iam.User) int { return a.Created.Compare(b.Created) })
	for _, u := range users {
		if !u.Disabled && iam.HasHome(s.a.people.users, u.Name) {
			names = append(names, u.Name)
		}
	}
	return names
}
