package store

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/intent"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs/local"
)

// SalvagedFiles has the local.Salvage.Copies of each volume.
type SalvagedFiles map[fsapi.VolumeID]map[fsapi.Ino]local.SalvagedFile

// intentState is what a Store keeps for its intent log. It does not change after OpenVolumes.
type intentState struct {
	batches *intent.Batches // nil unless this process writes shared metadata
	disk    *datadir.Gauge  // nil if the volumes have no log
	salvage local.Salvage   // without Copies
	found   bool            // the log was not empty at the start
	start   uint64          // local.Intents.Start
	copies  SalvagedFiles
	// volatile means that the store would survive a reboot, but not the log.
	volatile bool
}

// redoBatches gives a shared engine the batches that an earlier process could not upload.
func (n *Store) redoBatches(ctx context.Context, e kv.Engine) (err error) {
	found := e.LastSeq()
	if n.intents.batches, err = n.IntentLog().Redo(ctx, e); err != nil {
		return err
	}
	if count := e.LastSeq() - found; count > 0 {
		n.Log.Info("the intent log had changes of the metadata that were not stored yet", "batches", count)
	}
	return nil
}

// closeEngine closes the engine, and leaves in the intent log what a shared one cannot store.
func (n *Store) closeEngine() error {
	b := n.intents.batches
	if b == nil {
		return n.Engine.Close()
	}
	saveErr := b.Save(context.Background())
	if err := n.Engine.Close(); err != nil {
		return errors.Join(err, saveErr)
	}
	return b.Trim()
}

// lateBatchesAfter is how much longer than logInterval a batch may be only in memory.
const lateBatchesAfter = 2 * time.Second

// logLateBatches keeps the intent log current while shared metadata is late, until ctx ends.
func (n *Store) logLateBatches(ctx context.Context) error {
	var awaited kv.Seq
	var waited time.Duration
	for failing := false; clock.Sleep(ctx, clock.Aligned(n.Clock), logFlushInterval) == nil; {
		if waited += logFlushInterval; n.Engine.DurableSeq() >= awaited {
			awaited, waited = n.Engine.LastSeq(), logFlushInterval
		}
		err := n.intents.batches.Trim()
		if waited >= n.logInterval()+lateBatchesAfter {
			err = n.intents.batches.Save(ctx)
		}
		if err != nil && !failing && ctx.Err() == nil {
			n.Log.Error("the intent log cannot be written: changes of the metadata are only in memory until they are stored", "err", err)
		}
		failing = err != nil
	}
	return nil
}

// saveMetadata implements local.Intents.SaveMetadata.
func (n *Store) saveMetadata(ctx context.Context) error {
	if n.intents.batches == nil {
		return n.Engine.Sync(ctx)
	}
	return n.intents.batches.Save(ctx)
}

// openVolumesWithIntents opens the volumes. Those of a server that writes replay their intent logs.
func (n *Store) openVolumesWithIntents(ctx context.Context, mode datadir.Mode) error {
	dir := n.IntentLog()
	if mode.IsTool() || n.Follower != nil || n.Drives.Guard.ReadOnly() {
		if dir.HasFiles() {
			n.Log.Error("the store lacks the writes in the intent log until a server writes with this data directory", "dir", dir.Path)
		}
		return n.Volumes.Open(ctx, mode)
	}
	if err := dir.Begin(); err != nil {
		return err
	}
	n.intents.disk, n.intents.found = datadir.NewGauge(n.FS, n.Dir.Path), dir.HasFiles()
	if n.intents.volatile = n.intents.batches != nil && device.InMemory(n.Dir.Path); n.intents.volatile {
		n.Log.Warn("the data directory is in memory, so each close on the server's mounts waits until the file is stored: put it on a disk", "dir", n.Dir.Path)
	}
	salvaged, err := n.prepareSalvage(ctx, dir)
	if err != nil {
		return err
	}
	if err := n.Volumes.Open(ctx, mode); err != nil {
		return err
	}
	if replayed, err := dir.VolumesReplayed(); !replayed { // the next start needs both halves of a file again
		return err
	}
	for _, branch := range salvaged {
		if err := branch.Remove(); err != nil {
			return err
		}
	}
	return nil
}

// prepareSalvage recreates the files of logged batches that the metadata could not take. It returns the branches that are done.
func (n *Store) prepareSalvage(ctx context.Context, dir *intent.Dir) (done []*intent.Branch, err error) {
	t, err := n.Meta.Timeline(ctx)
	if err != nil {
		return nil, err
	}
	n.intents.start, n.intents.copies = t.NextStart(), SalvagedFiles{}
	n.intents.salvage = local.Salvage{Dir: "unsaved-" + datadir.Timestamp(n.Clock.Now()), RolledBack: t.RolledBackSince}
	branches, err := dir.Diverged()
	for _, branch := range branches {
		if err := n.o.SalvageBatches(ctx, n, branch.Read, n.intents.salvage.Dir, n.intents.copies); err != nil {
			n.Log.Error("not all files in the intent log could be restored: the next start tries again", "err", err)
			n.intents.salvage.Unfinished = err
			continue
		}
		done = append(done, branch)
	}
	return done, err
}

// intentsOf returns local.Options.Intents for a volume.
func (n *Store) intentsOf(id fsapi.VolumeID) *local.Intents {
	disk, salvage := n.intents.disk, n.intents.salvage
	if disk == nil {
		return nil
	}
	salvage.Copies = n.intents.copies[id]
	room := func() int64 {
		c := disk.Capacity()
		if c.Total == 0 { // unknown
			return math.MaxInt64
		}
		return max(c.Avail-c.Floor(), 0) / 4 // a log exists twice while it is replaced, and other policies need room too
	}
	return &local.Intents{
		Log: n.IntentLog().Volume(id), Room: room, Volatile: n.intents.volatile, SaveMetadata: n.saveMetadata, Start: n.intents.start, Salvage: salvage,
	}
}

// StartNumber returns the meta.Start.Number of this start.
func (n *Store) StartNumber() uint64 { return n.intents.start }

// SalvageDir returns the directory in lost+found to which this start has put files from the intent log, if there were any.
func (n *Store) SalvageDir() string {
	if !n.intents.found {
		return ""
	}
	return n.intents.salvage.Dir
}

// Frozen reports whether a volume that is not open yet will refuse changes, and whether that is because it is a site replica.
func (n *Store) Frozen(ctx context.Context, id fsapi.VolumeID) (frozen, replica bool, err error) {
	o := local.Options{Volume: id}
	err = n.o.OnOpen(ctx, &o)
	return o.Frozen, o.ServedSnapshot != 0, err
}

// reclaimVolume implements volumes.Options.OnReclaim.
func (n *Store) reclaimVolume(ctx context.Context, id fsapi.VolumeID) error {
	if err := n.IntentLog().Volume(id).Discard(); err != nil {
		return err
	}
	return n.o.OnReclaim(ctx, id)
}

// LogUnsaved copies all changes that are only in memory to the intent log, from which the next start on this data directory
// takes them. It returns when ctx ends, even if the disk hangs. Safe for concurrent use.
func (n *Store) LogUnsaved(ctx context.Context) error {
	done := make(chan error, 1)
	go func() {
		var errs []error
		for _, v := range n.Volumes.All() {
			errs = append(errs, v.Local.LogDirtyFiles(ctx))
		}
		errs = append(errs, n.saveMetadata(ctx))
		done <- errors.Join(errs...)
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.TimedOut, ctx.Err(), "write the intent log")
	}
}
