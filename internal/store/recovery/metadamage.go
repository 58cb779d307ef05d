package recovery

import (
	"context"
	"errors"
	"log/slog"

	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
)

// RebuildAdvice tells an administrator how to replace damaged metadata from the drives.
func RebuildAdvice(dir datadir.Layout) string {
	return "run " + shell.Inline("mv %s %s.damaged", dir.Meta(), dir.Meta()) + " and " + shell.Inline("strake fsck --rebuild --data %s", dir.Path) +
		", which restores the newest copy on the drives; add the server's --config, if it has one"
}

// RepairAtStart handles a server start that failed with cause, an fsapi.Corrupt. If the metadata is damaged and
// can be repaired from its backups without loss, it repairs it and returns datadir.ErrRestart. Otherwise it
// returns cause, with advice if the repair failed.
func RepairAtStart(ctx context.Context, cfg config.Config, log *slog.Logger, cause error) (err error) {
	r := &rebuild{Node: datadir.New(cfg, log), emit: func(api.FsckEvent) error { return nil }}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	if r.prepare(ctx, func() error { return nil }) != nil {
		return cause
	}
	// The drive records may be what is damaged: then the configured drives are used.
	recorded, _ := r.recorded(ctx)
	e, err := r.Pebble(ctx)
	if err == nil {
		r.OnClose(e.Close)
		if !errors.Is(e.Scrub(ctx), fsapi.Corrupt) {
			return cause
		}
		if r.finder.scan(ctx, nil, recorded); len(r.finder.found) == 0 {
			err = r.findDrives(ctx, nil)
		}
	}
	if err == nil {
		err = metascrub.Repair(ctx, e, r.finder.drives(), r.Keys.StoreKey())
	}
	if err != nil {
		log.Error("the metadata cannot be repaired without loss", "err", problem.OneLine(err))
		return fsapi.Errorf(fsapi.Corrupt, "the metadata is damaged: %s (%w)", RebuildAdvice(r.Dir), cause)
	}
	log.Warn("the metadata was damaged and has been repaired from its copies; nothing is lost", "damage", problem.OneLine(cause))
	return datadir.ErrRestart
}
