package daemon

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
)

// OpenOffline implements recovery.Opener.
func OpenOffline(ctx context.Context, cfg config.Config, log *slog.Logger, prompt keyring.KEK) (*store.Store, func(context.Context) error, error) {
	s, err := openStack(ctx, nil, cfg, log, datadir.OpenExisting, prompt)
	if err != nil {
		return nil, nil, err
	}
	return s.store, s.close, nil
}

// OpenToRead implements recovery.Opener for commands that change nothing. It follows a store in a bucket or in TiKV, whose
// server may be running on another machine, instead of taking it over. Any other store is protected by its lock.
func OpenToRead(ctx context.Context, cfg config.Config, log *slog.Logger, prompt keyring.KEK) (*store.Store, func(context.Context) error, error) {
	if !cfg.Engine.Shared() {
		return OpenOffline(ctx, cfg, log, prompt)
	}
	cfg.Engine.ReadOnly = true
	s, err := openStack(ctx, nil, cfg, log, datadir.OpenReading, prompt)
	if err != nil {
		return nil, nil, err
	}
	if err := s.store.RenewKeys(); err != nil { // a backup needs the keys of the metadata, which was read after them
		return nil, nil, errors.Join(err, s.close(ctx))
	}
	following, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- s.store.Follower.Run(following) }()
	return s.store, func(ctx context.Context) error {
		stop()
		return errors.Join(<-ended, s.close(ctx))
	}, nil
}

// Init creates a store without serving it.
func Init(ctx context.Context, cfg config.Config, out io.Writer) error {
	log, err := telemetry.NewLogger(os.Stderr, cfg.Log.Level, cfg.Log.Format)
	if err != nil {
		return err
	}
	if made, err := (datadir.Layout{Path: cfg.Data.Dir}).Exists(osfs.OS{}); !cfg.Engine.Shared() && (err != nil || made) {
		if err == nil {
			err = fsapi.Errorf(fsapi.Exist, "%s is a Strake data directory already", cfg.Data.Dir)
		}
		return err
	}
	s, err := openStack(ctx, nil, cfg, log, datadir.OpenOrCreate, nil)
	if err != nil {
		return err
	}
	// Closing a store whose backups are started writes the first copy of the metadata to the drives.
	return errors.Join(s.store.Backups.Start(s.store.DriveManager.Restored), s.close(ctx))
}
