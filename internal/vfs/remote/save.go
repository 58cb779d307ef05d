package remote

import (
	"context"
	"time"
)

// SaveChanges returns when the changes that an FS has acknowledged are durable. Without any, it needs no server.
func SaveChanges(ctx context.Context, fs *FS) error {
	if err := fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	return fs.replay.commit(ctx, func(time.Time) bool { return true })
}
