package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// pendingSetting holds a pendingRecord from the commit of a restore until it has finished.
const pendingSetting = "restore.pending"

// pendingRecord is the part of a restore that needs the open store, as JSON. Each step can be repeated.
type pendingRecord struct {
	Drives  []foundDrive    `json:"drives,omitempty"`  // to record, or to take back
	Gap     *checkpoint.Gap `json:"gap,omitempty"`     // whose later files go to lost+found
	Emptied []fsapi.DriveID `json:"emptied,omitempty"` // missing drives to forget, since they held nothing
	Spares  bool            `json:"spares,omitempty"`  // add drives if too few are left for new files
	Undo    bool            `json:"undo,omitempty"`    // the restore is an undo
	// JournalGap is like Gap for a store in a bucket. formerSetting leads to the later batches.
	JournalGap bool `json:"journal_gap,omitempty"`
	// Current means that the metadata has not gone back, so that there is nothing to adopt.
	Current bool `json:"current,omitempty"`
}

// foundDrive is the place at which a restore has found a drive. The fields are those of meta.DriveRecord.
type foundDrive struct {
	ID    fsapi.DriveID `json:"id"`
	Kind  string        `json:"kind"`
	Where string        `json:"where"`
	Keys  []byte        `json:"keys,omitempty"`
	// Taken is set if another store has taken it over. That store raises Generation when it starts. Named is as in probeResult.
	Taken      bool   `json:"taken,omitempty"`
	Named      bool   `json:"named,omitempty"`
	Generation uint64 `json:"generation,string,omitempty"`
}

func (r *rebuild) foundDrives(storeKey []byte) (list []foundDrive) {
	if r.finder == nil { // the search was that of an earlier process
		return r.pending.Drives
	}
	for _, s := range r.finder.found {
		rec := s.placed(meta.DriveRecord{}, storeKey)
		list = append(list, foundDrive{
			ID: s.drive.Info().ID, Kind: rec.Kind, Where: rec.Where, Keys: []byte(rec.Keys), Taken: s.taken, Named: s.named, Generation: s.generation,
		})
	}
	return list
}

func (r *rebuild) recordPending(ctx context.Context, s *staged) error {
	recs, err := s.meta.Drives(ctx)
	if err != nil {
		return err
	}
	s.pending.Gap = r.gap
	s.pending.Drives = slices.DeleteFunc(r.foundDrives(r.Keys.StoreKey()), func(d foundDrive) bool {
		return !d.Taken && slices.ContainsFunc(recs, func(rec meta.DriveRecord) bool { return rec.ID == d.ID && rec.Where == d.Where })
	})
	r.pending = s.pending
	return s.meta.PutSettingJSON(ctx, pendingSetting, &s.pending)
}

func readPending(ctx context.Context, m *meta.Store) (rec pendingRecord, found bool, err error) {
	found, err = m.SettingJSON(ctx, pendingSetting, "the record of an unfinished restore", &rec)
	return rec, found, err
}

// finish opens the store after a commit, completes the restore, and calls check. So there is no verdict on a restore
// that is incomplete.
func (r *rebuild) finish(ctx context.Context, open Opener, check func(context.Context, *store.Store) error) (err error) {
	n, closeStore, err := open(ctx, r.Config, r.Log, r.PasswordPrompt)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeStore(ctx)) }()
	if err := r.inheritPending(ctx, n.Meta); err != nil {
		return err
	}
	if err := r.complete(ctx, n); err != nil {
		return err
	}
	if err := check(ctx, n); err != nil {
		return err
	}
	return r.endPending(ctx, n.Meta)
}

// inheritPending takes on what an interrupted restore has left to do in metadata that this one has not replaced.
func (r *rebuild) inheritPending(ctx context.Context, m *meta.Store) error {
	if !r.pending.Current {
		return nil
	}
	left, found, err := readPending(ctx, m)
	if err != nil || !found {
		return err
	}
	if len(r.pending.Drives) > 0 {
		left.Drives = r.pending.Drives
	}
	left.Spares = left.Spares || r.pending.Spares
	r.pending, r.gap = left, left.Gap
	return nil
}

// endPending records that the restore is complete, except for the drives that could not be reached to take them back.
func (r *rebuild) endPending(ctx context.Context, m *meta.Store) error {
	if len(r.unreached) > 0 {
		return m.PutSettingJSON(ctx, pendingSetting, &pendingRecord{Drives: r.unreached, Current: true})
	}
	return m.DeleteSetting(ctx, pendingSetting)
}

// complete does what r.pending lists.
func (r *rebuild) complete(ctx context.Context, n *store.Store) error {
	adopt := r.adopt
	if r.pending.Current {
		adopt = r.moveDrives
	}
	if err := adopt(ctx, n); err != nil {
		return err
	}
	for _, id := range r.pending.Emptied {
		if _, recorded := n.Drives.Record(id); !recorded {
			continue
		}
		if _, err := n.DriveManager.Forget(ctx, id); err != nil {
			return err
		}
	}
	if !r.pending.Spares {
		return nil
	}
	return makeWritable(ctx, n, r.notify)
}

// checkAll returns the check that ends a restore. It repairs counters, and with deep reads every stored byte.
func (r *rebuild) checkAll(deep bool) func(context.Context, *store.Store) error {
	return func(ctx context.Context, n *store.Store) error {
		for _, p := range n.Drives.Guard.PreservedProblems() {
			if err := r.problem(p.Line); err != nil {
				return err
			}
		}
		return checkerOf(n).Fsck(ctx, api.Fsck{Repair: true, Deep: deep}, r.emitCheck)
	}
}

// FinishInterrupted completes a restore whose command ended after the commit. A server calls it after
// Store.OpenVolumes, before it serves. A failure is logged, and the next start tries again: the store is usable without
// these steps.
func FinishInterrupted(ctx context.Context, n *store.Store) {
	if n.Follower != nil || n.Drives.Guard.ReadOnly() {
		return
	}
	if err := finishInterrupted(ctx, n); err != nil {
		n.Log.Error("an interrupted restore cannot be finished: the next start tries again", "err", err)
	}
}

func finishInterrupted(ctx context.Context, n *store.Store) error {
	pending, found, err := readPending(ctx, n.Meta)
	if err != nil || !found {
		return err
	}
	n.Log.Warn("finishing an interrupted restore. The restored store was not checked: run 'strake fsck --online --repair'")
	r := unattendedRebuild(&n.Node)
	r.pending, r.gap = pending, pending.Gap
	if err := r.complete(ctx, n); err != nil {
		return err
	}
	return r.endPending(ctx, n.Meta)
}

// moveDrives records the present location of each drive, found by its identity.
func (r *rebuild) moveDrives(ctx context.Context, n *store.Store) error {
	f := r.finder
	if f == nil {
		var err error
		if f, err = r.findTakenAgain(ctx, n); err != nil {
			return err
		}
	}
	if err := f.takeBack(ctx, n, r.problem); err != nil {
		return err
	}
	known, err := n.DriveManager.ConfigRecords(ctx)
	if err != nil {
		return err
	}
	removed := map[fsapi.DriveID]bool{}
	for _, e := range known {
		if id, err := fsapi.ParseDriveID(e.Drive); err == nil && e.Removed != nil {
			removed[id] = true
		}
	}
	for _, d := range r.foundDrives(n.Keys.StoreKey()) {
		rec, ok := n.Drives.Record(d.ID)
		if d.Taken || ok && rec.Where == d.Where {
			continue
		}
		if !ok && removed[d.ID] {
			continue // removed, but still in the configuration
		}
		if !ok {
			rec = unknownDrive(d.ID)
		}
		if rec.Kind, rec.Where = d.Kind, d.Where; len(d.Keys) > 0 {
			rec.Keys = string(d.Keys)
		}
		if err := n.DriveManager.Start(ctx, rec); err != nil {
			if err := r.skipDrive(rec.Where, err); err != nil {
				return err
			}
			continue
		}
		if err := n.Meta.PutDrive(ctx, rec); err != nil {
			return err
		}
	}
	return nil
}
