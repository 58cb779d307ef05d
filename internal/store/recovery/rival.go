package recovery

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// Rival is a server that would lose a store in a bucket to a process that opens it for writing.
type Rival = drives.Rival

// FindRival is drives.FindRival for the store of cfg. With watch, it spends some seconds to see whether a server on another
// machine runs.
func FindRival(ctx context.Context, cfg config.Config, watch bool) *Rival {
	n := datadir.New(cfg, slog.New(slog.DiscardHandler))
	rival := drives.FindRival(ctx, &n)
	if rival != nil && !rival.Runs && watch {
		rival.Runs = n.WriterActive(ctx)
	}
	return rival
}
