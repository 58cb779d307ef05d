package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file turns a volume into a replica and back. Both may roll the live tree back to a sync point: a snapshot that
// both ends keep. A pass is the transfer of one sync point.

// promotionInoGap is how many inode numbers a promoted volume skips at least: more than the source can have allocated
// since the last sync point.
const promotionInoGap = 1 << 30

// moveInoGap is the same for a volume that moves: as many as a restart skips.
const moveInoGap = 1 << 16

// maxQuotas is how many quotas are sure to fit into the stored State.
const maxQuotas = 500

// demote prepares a volume to follow. It finds the sync points that it shares with the source and plans a rollback to
// the newest. Changes made since then are preserved in a snapshot. REQUIRES that the volume is frozen.
func (f *Follower) demote(ctx context.Context, common []string) error {
	s := &f.state
	all, err := f.o.Meta.Snapshots(ctx, s.Volume)
	if err != nil {
		return err
	}
	s.SyncPoints = nil
	for _, sn := range all {
		if slices.Contains(common, sn.Name) && !sn.Deleting {
			s.SyncPoints = append(s.SyncPoints, LocalSyncPoint{Name: sn.Name, Snapshot: sn.ID, Taken: sn.Created})
		}
	}
	if err := f.checkRetained(ctx); err != nil {
		return err
	}
	if err := f.dropSuccessorStandby(ctx); err != nil {
		return err
	}
	empty := false
	err = f.o.Meta.View(ctx, s.Volume, func(tx *meta.Tx) (err error) {
		empty, err = tx.IsEmptyDir(fsapi.RootIno)
		return err
	})
	if err != nil {
		return err
	}
	// Save the directory quotas, so that Promote can set them again.
	if s.Quotas, err = f.o.Meta.Quotas(ctx, s.Volume); err != nil {
		return err
	}
	if len(s.Quotas) > maxQuotas {
		f.o.Log.Warn("dropping directory quotas: there are too many to keep for later", "count", len(s.Quotas))
		s.Quotas = nil
	}
	// The snapshot that preserves local changes must last as long as any retained file, whatever the source has.
	until, period, err := f.o.Meta.RetainedUntil(ctx, s.Volume)
	if err != nil {
		return err
	}
	first := meta.Snapshot{Auto: true}
	if len(s.SyncPoints) == 0 {
		first.Until, first.Period = until, period
	}
	snap, err := f.snapshotBeforeFollowing(ctx, first)
	if err != nil {
		return err
	}
	name := snap.Name
	if len(s.SyncPoints) == 0 {
		// There is nothing to roll back to. Readers see this snapshot until the first pass completes.
		if s.InitialSnapshot, s.InitialSnapshotName = snap.ID, name; !empty {
			s.DivergedSnapshot = name
		}
		return nil
	}
	s.Rollback = &Rollback{From: snap.ID, To: s.lastSyncPoint().Snapshot}
	list, next, err := f.o.Meta.ReplicationEntries(ctx, s.Volume, meta.SnapshotRange{From: snap.ID, To: s.lastSyncPoint().Snapshot}, nil, pageBytes)
	if err != nil {
		return err
	}
	switch {
	case next == nil && len(list) == 0:
		// Nothing has changed since the sync point.
		s.Rollback.SnapshotToDrop = name
	case until.IsZero():
		s.DivergedSnapshot = name
	default:
		// snap has no retention, so a second snapshot preserves the changes.
		s.Rollback.SnapshotToDrop, s.DivergedSnapshot = name, name+"-retained"
		_, err = f.o.Meta.CreateSnapshot(ctx, s.Volume, meta.Snapshot{Name: s.DivergedSnapshot, Auto: true, Until: until, Period: period})
	}
	return err
}

// maxListedFiles is how many files an error names.
const maxListedFiles = 20

// checkRetained refuses to take retained files out of the volume, unless Options.MoveRetained allows it.
func (f *Follower) checkRetained(ctx context.Context) error {
	if f.o.MoveRetained {
		return nil
	}
	loss, err := f.o.Meta.RetainedLostByRollback(ctx, f.state.Volume, f.state.lastSyncPoint().Snapshot)
	if err != nil || loss.Count == 0 {
		return err
	}
	return fsapi.Errorf(fsapi.Immutable,
		"these files are under retention, and are not known to be so at the source:%s\nTo follow anyway, add --move-retained: a snapshot keeps them until their retention ends",
		loss.Lines(maxListedFiles))
}

// maxNameAttempts is how often a volume may begin to follow within a second.
const maxNameAttempts = 3

// snapshotBeforeFollowing snapshots the volume under a new name.
func (f *Follower) snapshotBeforeFollowing(ctx context.Context, snap meta.Snapshot) (meta.Snapshot, error) {
	name := "before-following-" + f.o.Clock.Now().UTC().Format("2006-01-02T15:04:05Z")
	for try := 1; ; try++ {
		if snap.Name = name; try > 1 {
			snap.Name = fmt.Sprintf("%s-%d", name, try)
		}
		made, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, snap)
		if try == maxNameAttempts || !errors.Is(err, fsapi.Exist) {
			return made, err
		}
	}
}

// dropSuccessorStandby deletes the Standby record of the replica that has replaced this volume, and its snapshots
// except the shared sync points.
func (f *Follower) dropSuccessorStandby(ctx context.Context) error {
	all, err := Standbys(ctx, f.o.Meta, f.state.Volume)
	if err != nil {
		return err
	}
	isShared := func(name string) bool {
		return slices.ContainsFunc(f.state.SyncPoints, func(m LocalSyncPoint) bool { return m.Name == name })
	}
	for _, sb := range all {
		if !slices.ContainsFunc(sb.SyncPoints, isShared) {
			continue
		}
		if err := f.o.Meta.DeleteSetting(ctx, standbySetting(sb.Volume, sb.Name)); err != nil {
			return err
		}
		if err := f.dropSnapshots(ctx, slices.DeleteFunc(sb.SyncPoints, isShared)...); err != nil {
			return err
		}
	}
	return nil
}

// runRollback starts or resumes the rollback in the state, if there is one. REQUIRES workMu.
func (f *Follower) runRollback(ctx context.Context) error {
	if f.state.Rollback == nil {
		return nil
	}
	f.touched = nil
	if err := f.o.Meta.BeginReceive(ctx, f.state.Volume, 0); err != nil {
		return err
	}
	for {
		b := *f.state.Rollback
		list, next, err := f.o.Meta.ReplicationEntries(ctx, f.state.Volume,
			meta.SnapshotRange{From: b.From, To: b.To, WithTrash: f.state.WithHistory}, b.Cursor, pageBytes)
		if err != nil {
			return err
		}
		for part := range slices.Chunk(list, batchEntries) {
			if err := f.commitEntries(ctx, nil, part); err != nil {
				return err
			}
		}
		if next == nil {
			break
		}
		b.Cursor = next
		if err := f.updateState(ctx, func(s *State) { s.Rollback = &b }); err != nil {
			return err
		}
	}
	if err := f.o.Meta.EndReceive(ctx, f.state.Volume); err != nil {
		return err
	}
	drop := f.state.Rollback.SnapshotToDrop
	if err := f.updateState(ctx, func(s *State) { s.Rollback = nil }); err != nil {
		return err
	}
	if drop == "" {
		return nil
	}
	return f.dropSnapshots(ctx, drop)
}

// abortPass rolls an incomplete pass back to the last sync point. REQUIRES workMu.
func (f *Follower) abortPass(ctx context.Context) error {
	if err := f.runRollback(ctx); err != nil { // a pending rollback to the base of the pass
		return err
	}
	if f.state.Pass == nil {
		return nil
	}
	last := f.state.lastSyncPoint()
	if last.Snapshot == 0 {
		return f.updateState(ctx, func(s *State) { s.Pass = nil })
	}
	rollback, err := f.planRollback(ctx, last.Name)
	if err != nil {
		return err
	}
	if err := f.updateState(ctx, func(s *State) { s.Pass, s.Rollback = nil, rollback }); err != nil {
		return err
	}
	return f.runRollback(ctx)
}

// unfinishedPrefix begins the name of the snapshot from which a rollback starts.
const unfinishedPrefix = "unfinished-"

// planRollback snapshots the live tree and returns the rollback to the named sync point. REQUIRES workMu.
func (f *Follower) planRollback(ctx context.Context, name string) (*Rollback, error) {
	i := slices.IndexFunc(f.state.SyncPoints, func(m LocalSyncPoint) bool { return m.Name == name })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "this replica does not have the snapshot %s", name)
	}
	snap, err := f.o.Meta.CreateSnapshot(ctx, f.state.Volume, meta.Snapshot{
		Name: unfinishedPrefix + f.o.Clock.Now().UTC().Format(time.RFC3339Nano), Auto: true,
	})
	if err != nil {
		return nil, err
	}
	return &Rollback{From: snap.ID, To: f.state.SyncPoints[i].Snapshot, SnapshotToDrop: snap.Name}, nil
}

// Promote stops replication and makes the volume writable at its last complete sync point, which it returns. It does
// not need the source. If it fails or is interrupted with State.Promoting set, the volume no longer follows and Promote
// must be called again.
func (f *Follower) Promote(ctx context.Context) (LocalSyncPoint, error) {
	f.Stop()
	f.workMu.Lock()
	defer f.workMu.Unlock()
	last := f.state.lastSyncPoint()
	if r := f.state.Pass; r != nil && r.Received {
		if err := f.publishPass(ctx); err != nil {
			return last, err
		}
		last = f.state.lastSyncPoint()
	}
	if last.Snapshot == 0 {
		return last, fsapi.Errorf(fsapi.Busy, "this replica has no complete snapshot yet: it can be promoted when the first one has arrived")
	}
	if err := f.updateState(ctx, func(s *State) { s.Promoting = true }); err != nil {
		return last, err
	}
	if err := f.abortPass(ctx); err != nil {
		return last, err
	}
	if err := f.skipInodeNumbers(ctx); err != nil {
		return last, err
	}
	// Keep the last sync point, so that the former source can follow incrementally.
	sb := Standby{Volume: f.state.Volume, Name: FormerSource, SyncPoints: []string{last.Name}, LastContact: f.o.Clock.Now()}
	if err := putStandby(ctx, f.o.Meta, &sb); err != nil {
		return last, err
	}
	ctx = context.WithoutCancel(ctx) // cancellation must not leave it half done
	for dir, q := range f.state.Quotas {
		_, err := f.o.Meta.Update(ctx, f.state.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			in, err := tx.Inode(dir)
			if err != nil {
				return err
			}
			return tx.SetQuota(in, q)
		})
		if err != nil && !errors.Is(err, fsapi.Stale) {
			f.o.Log.Warn("the quota of a directory could not be set again", "inode", dir, "err", err)
		}
	}
	for _, name := range []string{frozenForSetting(f.state.Volume), stateSetting(f.state.Volume)} {
		if err := f.o.Meta.DeleteSetting(ctx, name); err != nil {
			return last, err
		}
	}
	if err := f.o.FS.Thaw(ctx); err != nil {
		return last, err
	}
	for _, name := range f.state.olderSyncPoints() {
		if err := f.dropSnapshots(ctx, name); err != nil { // the volume is writable anyway
			f.o.Log.Warn("cannot delete a snapshot that is no longer needed", "snapshot", name, "err", err)
		}
	}
	return last, nil
}

// skipInodeNumbers skips the inode numbers that other sites may have allocated. Change counters derive from them, so
// they also differ between sites.
func (f *Follower) skipInodeNumbers(ctx context.Context) error {
	next, err := f.o.Meta.NewIno(ctx, f.state.Volume) // above all that the source has reported
	if err != nil {
		return err
	}
	gap := fsapi.Ino(moveInoGap)
	if !f.o.Migration {
		// Another replica may be promoted from the same sync point, without coordination.
		gap = promotionInoGap + rand.N[fsapi.Ino](promotionInoGap)
	}
	return f.o.Meta.SkipInodeNumbers(ctx, f.state.Volume, next+gap)
}

// FormerSource is the Standby name under which a promoted volume keeps a sync point for its old source.
const FormerSource = "former source"

// Forget stops replication and deletes its state, before the volume is deleted.
func (f *Follower) Forget(ctx context.Context) error {
	f.Close()
	f.workMu.Lock()
	defer f.workMu.Unlock()
	return f.o.Meta.DeleteSetting(ctx, stateSetting(f.state.Volume))
}
