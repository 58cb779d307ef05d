package recovery

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// noNodes implements drives.Nodes for a store whose drives are all local.
type noNodes struct{ drives.Nodes }

func (noNodes) AdminState(*meta.DriveRecord) drive.State { return drive.Online }
func (noNodes) Within(*meta.DriveRecord) [redundancy.UnitCount]string {
	return [redundancy.UnitCount]string{}
}

// newAlone returns a store without the parts of a cluster.
func newAlone(cfg config.Config, log *slog.Logger) *store.Store {
	return newAloneOn(datadir.Machine{}, cfg, log)
}

func newAloneOn(m datadir.Machine, cfg config.Config, log *slog.Logger) *store.Store {
	return store.New(store.Options{
		Machine: m, Config: cfg, Log: log, RollForward: RollForward, SalvageBatches: SalvageBatches, Repaired: func(string) {},
		OnOpen: func(context.Context, *local.Options) error { return nil },
	})
}

func openLayers(ctx context.Context, n *store.Store, mode datadir.Mode) error {
	err := n.OpenMeta(ctx, mode)
	if err == nil {
		err = n.OpenData(ctx, mode, noNodes{})
	}
	if err == nil {
		err = n.OpenVolumes(ctx, mode)
	}
	if err != nil {
		return errors.Join(err, n.CloseLayers())
	}
	return nil
}

func openAlone(ctx context.Context, cfg config.Config, log *slog.Logger, mode datadir.Mode) (*store.Store, error) {
	n := newAlone(cfg, log)
	return n, openLayers(ctx, n, mode)
}

// openExisting implements Opener.
func openExisting(ctx context.Context, cfg config.Config, log *slog.Logger, _ keyring.KEK) (*store.Store, func(context.Context) error, error) {
	n, err := openAlone(ctx, cfg, log, datadir.OpenExisting)
	return n, n.Close, err
}

// storeRig is a store with a hot and a cold drive.
type storeRig struct {
	t       *testing.T
	cfg     config.Config
	machine datadir.Machine // of open
}

func newStoreRig(t *testing.T) *storeRig {
	root := t.TempDir()
	r := &storeRig{t: t, cfg: config.Default()}
	r.cfg.Data.Dir = filepath.Join(root, "data")
	r.cfg.Drives = []config.Drive{{Name: "disk", Path: filepath.Join(root, "disk"), Tier: "hot"}, {Name: "nas", Path: filepath.Join(root, "nas"), Tier: "cold"}}
	return r
}

func (r *storeRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// open calls fn with the open store, and closes it.
func (r *storeRig) open(fn func(*store.Store)) {
	r.t.Helper()
	n := newAloneOn(r.machine, r.cfg, slog.New(slog.DiscardHandler))
	r.must(openLayers(r.t.Context(), n, datadir.OpenOrCreate))
	defer func() { r.must(n.Close(context.Background())) }()
	fn(n)
}
