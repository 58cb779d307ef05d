// Package teststore opens the store that servers open, on a simulated machine and without doors or a cluster.
//
// It owns: the few steps that package daemon otherwise takes around a store.Store. It must not wire any layer itself,
// so that tests meet the same drive manager, metadata backups and deletion guards as users do.
package teststore

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/stack"
)

// Paths on the simulated disk. They do not exist on the real one.
const (
	DataDir   = "/simulated/data"
	DrivesDir = "/simulated/drives"
	keyFile   = "/simulated.key"
)

// Config returns the default configuration, with small caches and without drives. A key file opens the keyring, which is
// faster than a password.
func Config() config.Config {
	c := config.Default()
	c.Data.Dir, c.Data.PasswordEnv = DataDir, ""
	c.Keys.Wrap, c.Keys.File = keyring.KindFile.String(), keyFile
	c.Memory.Limit = 128 << 20
	c.DiskCache.Bucket = 0
	c.Jobs.Rate = 0
	return c
}

// Store is an open store with its default volume.
type Store struct {
	*store.Store
	Volume fsapi.VolumeID
	Local  *local.FS
}

// Open opens or creates a store, and starts the loops of a server. The exception is Upkeep.Run, which the test calls
// when it wants data to move. o needs Config and Machine.FS. By default, each drive has a disk of its own.
func Open(ctx context.Context, o store.Options) (*Store, error) {
	n, err := open(ctx, o, datadir.OpenOrCreate)
	if err != nil {
		return nil, err
	}
	v, err := n.Volumes.Get("")
	if err == nil {
		err = n.Start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, n.Close(ctx))
	}
	startLoops(n)
	return &Store{Store: n, Volume: v.ID, Local: v.Local}, nil
}

// Opener returns the function with which offline tools open the store.
func Opener(o store.Options) recovery.Opener {
	return func(ctx context.Context, cfg config.Config, _ *slog.Logger, _ keyring.KEK) (*store.Store, func(context.Context) error, error) {
		o.Config = cfg
		n, err := open(ctx, o, datadir.OpenExisting)
		if err != nil {
			return nil, nil, err
		}
		return n, n.Close, nil
	}
}

func open(ctx context.Context, o store.Options, mode datadir.Mode) (*store.Store, error) {
	setDefaults(&o)
	for {
		n := store.New(o)
		err := openLayers(ctx, n, mode)
		if err == nil {
			return n, nil
		}
		if err = errors.Join(err, n.CloseLayers()); !errors.Is(err, drives.ErrReopen) {
			return nil, err
		}
		if err := recovery.CommitRestored(ctx, &n.Node); err != nil {
			return nil, err
		}
	}
}

func setDefaults(o *store.Options) {
	o.RollForward, o.CheckDismiss, o.SalvageBatches = recovery.RollForward, recovery.CheckDismiss, recovery.SalvageBatches
	o.Repaired = func(string) {}
	o.OnDelete = func(context.Context, *volumes.Volume) error { return nil }
	o.OnReclaim = func(context.Context, fsapi.VolumeID) error { return nil }
	if o.OnOpen == nil {
		o.OnOpen = func(context.Context, *local.Options) error { return nil }
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Machine.DiskOf == nil {
		o.Machine.DiskOf = path.Base
	}
}

func openLayers(ctx context.Context, n *store.Store, mode datadir.Mode) error {
	if err := n.OpenMeta(ctx, mode); err != nil {
		return err
	}
	if err := n.OpenData(ctx, mode, noNodes{diskOf: n.Machine.DiskOf}); err != nil {
		return err
	}
	if err := n.OpenVolumes(ctx, mode); err != nil || mode == datadir.OpenExisting {
		return err
	}
	recovery.FinishInterrupted(ctx, n)
	return nil
}

func startLoops(n *store.Store) {
	ctx := n.Context()
	n.Run(ctx, "drives", n.DriveManager.Run)
	n.Run(ctx, "redundancy", n.Tally.Run)
	if n.Drives.Guard.Hold() != nil {
		n.Run(ctx, "awaited drives", n.Drives.Guard.Await)
		return
	}
	writing, fenced := context.WithCancel(ctx)
	n.Run(ctx, "log flush", func(ctx context.Context) error { defer fenced(); n.FlushLog(ctx); return nil })
	for _, loop := range n.WriterLoops() {
		if loop.Name != store.UpkeepLoop {
			n.Run(writing, loop.Name, loop.Run)
		}
	}
}

// Layers returns the store's layers, with their consistency checks.
func (s *Store) Layers() *stack.Layers {
	return &stack.Layers{Meta: s.Meta, Set: s.Drives.Set, Blob: s.Blob, Upkeep: s.Upkeep, Volume: s.Volume, Local: s.Local}
}

// NASDisk begins a result of datadir.Machine.DiskOf that is in the house, but outside the machine. One that begins with
// drives.BucketDisk is outside the house.
const NASDisk = "nas "

// noNodes implements drives.Nodes for a single machine.
type noNodes struct {
	drives.Nodes
	diskOf func(where string) string
}

func (noNodes) AdminState(*meta.DriveRecord) drive.State { return drive.Online }
func (noNodes) CloneProblems() []problem.Problem         { return nil }

// Within stands in for the mount table and the URLs, from which a server learns where its drives are.
func (n noNodes) Within(rec *meta.DriveRecord) (units [redundancy.UnitCount]string) {
	switch disk := n.diskOf(rec.Where); {
	case strings.HasPrefix(disk, drives.BucketDisk):
		units[redundancy.Machine] = "provider" // on no machine, a file URL would count as in the house
	case strings.HasPrefix(disk, NASDisk):
		units[redundancy.Site] = drives.ThisSite
	default:
		units[redundancy.Machine] = drives.ThisMachine
	}
	return units
}
