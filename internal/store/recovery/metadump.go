package recovery

import (
	"context"
	"io"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store"
)

// MetaDump writes all metadata of a store that no server has open, as JSON lines. These reveal names, sizes
// and the content of small files, unless req asks for encryption.
func MetaDump(ctx context.Context, open Opener, cfg config.Config, req api.MetaDump, w io.Writer) error {
	return open.with(ctx, cfg, func(n *store.Store) error { return n.Backups.Dump(ctx, req, w) })
}

// MetaBackup backs up the metadata of a store that no server has open. The last event has End set, and the
// result.
func MetaBackup(ctx context.Context, open Opener, cfg config.Config, req api.MetaBackup, emit func(api.MetaBackupEvent) error) error {
	return open.with(ctx, cfg, func(n *store.Store) error { return n.Backups.Take(ctx, req, emit) })
}
