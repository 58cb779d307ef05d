// Package fenced prevents a process that has lost ownership of the store from deleting blobs that its successor
// may need.
//
// It owns: the ownership check before each deletion. It must not know how ownership is determined.
package fenced

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
)

// Fence returns fsapi.Fenced if another process has taken over the store, and nil if none had at the time of
// the call. It must be safe for concurrent use.
type Fence func(ctx context.Context) error

// New wraps d so that each deletion or rewrite first calls fence, and fails if fence does. After a takeover, a blob that
// this process's metadata does not reference may belong to the successor.
//
// A takeover between the check and the deletion does not endanger the successor's new blobs: the caller listed
// the names before the check, when those blobs did not exist.
func New(d drive.Drive, fence Fence) drive.Drive { return fencedDrive{d, fence} }

type fencedDrive struct {
	drive.Drive
	fence Fence
}

var (
	_ drive.Drive        = fencedDrive{}
	_ drive.BatchDeleter = fencedDrive{}
	_ drive.Streamer     = fencedDrive{}
)

// Unwrap returns the underlying drive.
func (d fencedDrive) Unwrap() drive.Drive { return d.Drive }

// Stream implements drive.Streamer.
func (d fencedDrive) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	return drive.OpenStream(ctx, d.Drive, name, off, n)
}

// Create implements drive.Drive.
func (d fencedDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := d.Drive.Create(ctx, name, size)
	if err != nil || !drive.IsRewrite(ctx, name) {
		return w, err
	}
	return fencedWriter{w, d.fence}, nil
}

// fencedWriter is a rewrite. The successor may have given its name to a shard of another layout.
type fencedWriter struct {
	drive.Writer
	fence Fence
}

// Commit implements drive.Writer.
func (w fencedWriter) Commit(ctx context.Context) error {
	if err := w.fence(ctx); err != nil {
		w.Abort()
		return err
	}
	return w.Writer.Commit(ctx)
}

// Delete implements drive.Drive.
func (d fencedDrive) Delete(ctx context.Context, name string) error {
	if err := d.fence(ctx); err != nil {
		return err
	}
	return d.Drive.Delete(ctx, name)
}

// DeleteMany implements drive.BatchDeleter.
func (d fencedDrive) DeleteMany(ctx context.Context, names []string) error {
	if err := d.fence(ctx); err != nil {
		return err
	}
	return drive.DeleteMany(ctx, d.Drive, names)
}
