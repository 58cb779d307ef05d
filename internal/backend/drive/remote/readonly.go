package remote

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ReadOnlyDrive returns a read-only view of a local drive that a leader has open, or fsapi.NoDevice. Mutations must go
// through the fence, so the view rejects them.
func (s *Server) ReadOnlyDrive(id fsapi.DriveID) (drive.Drive, error) {
	s.mu.Lock()
	d := s.drives[id]
	s.mu.Unlock()
	if d != nil {
		if open := d.openDrive(); open != nil {
			return readOnlyDrive{open}, nil
		}
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "drive %s is not open on this machine", id)
}

// openDrive returns the drive, or nil if it is closed.
func (d *servedDrive) openDrive() drive.Drive {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil {
		return nil
	}
	return d.open
}

// readOnlyDrive rejects all mutations. Its Close leaves the underlying drive open.
type readOnlyDrive struct{ drive.Drive }

var errReadOnly = fsapi.Errorf(fsapi.ReadOnly, "only the leader changes a drive")

// Create implements drive.Drive.
func (readOnlyDrive) Create(context.Context, string, int64) (drive.Writer, error) {
	return nil, errReadOnly
}

// Delete implements drive.Drive.
func (readOnlyDrive) Delete(context.Context, string) error { return errReadOnly }

// Replace implements drive.Drive.
func (readOnlyDrive) Replace(context.Context, string, []byte) error { return errReadOnly }

// Close implements drive.Drive.
func (readOnlyDrive) Close() error { return nil }
