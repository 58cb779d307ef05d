package drives

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
)

// guardBackups wraps a drive so that each write of a metadata backup first verifies that this server still owns
// the drive. Other writes notice a takeover only after some seconds. That is harmless if the new owner is
// another store, which has its own blob names and keys. But a copy of this store uses the same names, keys and
// batch numbers, so the backups of the two could not be told apart.
func guardBackups(d drive.Drive) drive.Drive {
	if c, ok := d.(drive.OwnerChecker); ok {
		return backupGuard{d, c}
	}
	return d
}

type backupGuard struct {
	drive.Drive
	claim drive.OwnerChecker
}

var (
	_ drive.Drive        = backupGuard{}
	_ drive.BatchDeleter = backupGuard{}
	_ drive.Streamer     = backupGuard{}
	_ drive.OwnerChecker = backupGuard{}
	_ drive.GrantIssuer  = backupGuard{}
)

// Unwrap returns the wrapped drive.
func (d backupGuard) Unwrap() drive.Drive { return d.Drive }

// Create implements drive.Drive.
func (d backupGuard) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if strings.HasPrefix(name, checkpoint.Prefix) {
		if err := d.claim.CheckOwner(ctx); err != nil {
			return nil, err
		}
	}
	return d.Drive.Create(ctx, name, size)
}

// Grant implements drive.GrantIssuer. Grants are for segments, never for backups.
func (d backupGuard) Grant(ctx context.Context, a drive.BlobAccess) (drive.Grant, func(used bool), error) {
	return drive.IssueGrant(ctx, d.Drive, a)
}

// CheckOwner implements drive.OwnerChecker.
func (d backupGuard) CheckOwner(ctx context.Context) error { return d.claim.CheckOwner(ctx) }

// DeleteMany implements drive.BatchDeleter.
func (d backupGuard) DeleteMany(ctx context.Context, names []string) error {
	return drive.DeleteMany(ctx, d.Drive, names)
}

// Stream implements drive.Streamer.
func (d backupGuard) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	return drive.OpenStream(ctx, d.Drive, name, off, n)
}
