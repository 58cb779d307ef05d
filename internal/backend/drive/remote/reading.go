package remote

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Reading is a drive that a leader has open here, for somebody on this machine who reads it beside. What changes it is refused.
// fsapi.NoDevice.
func (l *Server) Reading(id fsapi.DriveID) (drive.Drive, error) {
	l.mu.Lock()
	d := l.drives[id]
	l.mu.Unlock()
	if d != nil {
		if open := d.now(); open != nil {
			return reading{open}, nil
		}
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "drive %s is not open on this machine", id)
}

// now is the opened drive; nil: it is closed.
func (d *served) now() drive.Drive {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open == nil {
		return nil
	}
	return d.open
}

// reading is a drive that changes nothing. Its Close leaves it open.
type reading struct{ drive.Drive }

var errReading = fsapi.Errorf(fsapi.ReadOnly, "only the leader changes a drive")

// Create implements drive.Drive.
func (reading) Create(context.Context, string, int64) (drive.Writer, error) { return nil, errReading }

// Delete implements drive.Drive.
func (reading) Delete(context.Context, string) error { return errReading }

// Replace implements drive.Drive.
func (reading) Replace(context.Context, string, []byte) error { return errReading }

// Close implements drive.Drive.
func (reading) Close() error { return nil }
