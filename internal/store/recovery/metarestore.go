package recovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/drives"
)

// RestoreRequest holds the arguments of MetaRestore and MetaHistory.
type RestoreRequest struct {
	At     time.Time // zero: the newest state
	From   []string  // paths and URLs of backups
	Drives []string  // paths and URLs of drives; without these and From: the recorded drives
	DryRun bool
	// LoseRetained allows a restore that drops files under retention, or weakens their protection.
	LoseRetained bool
	// Ask prompts for the password if one is needed and none is configured; nil: there is no terminal.
	Ask func() ([]byte, error)
	Vet Vet
}

// RestoreResult says what MetaRestore did, or would do.
type RestoreResult struct {
	As   time.Time `json:"as_of"`          // of the last change that was restored
	Kept string    `json:"kept,omitempty"` // where the previous metadata is now
	// RetainedLost counts the retained files and kept snapshots that the restored metadata lacks, or
	// protects less. Retained names the first 1000.
	RetainedLost int64    `json:"retained_lost,omitempty"`
	Retained     []string `json:"retained,omitempty"`
	Note         string   `json:"note,omitempty"` // why these could not be counted
	Group        uint32   `json:"group,omitempty"`
}

// MetaRestore restores the metadata from backups and drives, as of a moment or in its newest state. Existing
// metadata is set aside. It can also recreate a data directory or shared engine, with the drives as recorded.
//
// It then checks every record and segment. Deleted content whose segments are gone (gc.delay) does not come
// back; the check names it. Without a moment, later segments are adopted as in Rebuild. It returns
// fsapi.Immutable if retained files would be lost: see RestoreRequest.LoseRetained.
func MetaRestore(ctx context.Context, open Opener, cfg config.Config, req RestoreRequest, emit func(api.FsckEvent) error) (out RestoreResult, err error) {
	r, err := newRebuild(cfg, req.Ask, emit)
	if err != nil {
		return out, err
	}
	r.chosen = true
	if req.DryRun {
		beginDryRun(r)
	}
	out, err = r.restoreAt(ctx, req)
	if err := errors.Join(err, r.CloseLayers()); err != nil || req.DryRun {
		return out, err
	}
	return out, r.finish(ctx, open, false, req.At.IsZero())
}

// restoreAt restores beside the present metadata, and then swaps the two.
func (r *rebuild) restoreAt(ctx context.Context, req RestoreRequest) (out RestoreResult, err error) {
	if err := r.prepare(ctx, func() error { return r.openSources(ctx, req) }); err != nil {
		return out, err
	}
	if r.vacant {
		if err := useScratchDir(r); err != nil {
			return out, err
		}
	}
	t := &openedTarget{target: r.target(req.DryRun)}
	if !req.DryRun {
		if err := r.takeDrives(ctx); err != nil {
			return out, err
		}
	}
	from := slices.Concat(r.backups, r.finder.drives())
	key := r.Keys.StoreKey()
	res, err := r.restoreInto(ctx, t, from, func(ctx context.Context, metered []drive.Drive, apply func(kv.Batch) error) (res checkpoint.Restored, err error) {
		if req.At.IsZero() {
			res, err = checkpoint.Restore(ctx, metered, key, apply)
		} else if res, err = checkpoint.RestoreAt(ctx, metered, key, req.At, apply); err == nil {
			err = refuseMisdated(&res, req.At, r.Clock.Now())
		}
		if err == nil && res.Seq > 0 && req.Vet != nil && r.Config.Group == 0 {
			var m *meta.Store
			if m, err = meta.OpenReadOnly(ctx, t.engine, meta.Options{}); err == nil {
				err = req.Vet(ctx, m, key)
			}
		}
		if err == nil && res.Seq > 0 {
			err = r.checkRetained(ctx, req, metered, t.engine, &out)
		}
		if err == nil && res.Seq > 0 && req.At.IsZero() {
			r.gap = res.Gap
			err = r.relocate(ctx, t.engine, nil)
		}
		return res, err
	})
	if err == nil && res.Seq == 0 {
		err = fsapi.Errorf(fsapi.NotExist, "at %v nothing was in the store yet", req.At.UTC().Format(time.RFC3339))
	}
	if err == nil && !req.DryRun {
		err = r.saveKeyring(ctx)
	}
	out.As, out.Group = res.Stamp.Time().UTC(), r.Config.Group
	if err != nil || req.DryRun {
		return out, errors.Join(err, t.drop())
	}
	out.Kept, err = t.commit(ctx)
	return out, err
}

// refuseMisdated fails if a point-in-time restore has stopped at a change that is dated in the future. Stamps
// never decrease, so once the clock has been ahead, all later changes carry that date. The restore would then
// silently drop changes that were made months before the requested time (D29).
func refuseMisdated(res *checkpoint.Restored, at, now time.Time) error {
	reached, next := res.Stamp.Time().UTC(), res.Next.Time().UTC()
	if next.Sub(now) <= age.MaxSkew || !at.After(reached) || at.After(now) {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid,
		"the server's clock was ahead, so all changes after %[1]s are dated %[2]s or later, and no moment among them can be found. "+
			"Restore a snapshot instead, or drop all of them with --at %[1]s", reached.Format(time.RFC3339Nano), next.Format(time.DateOnly))
}

// openSources opens the backups and drives that are named, or the drives that the
// present metadata knows, or the configured ones.
func (r *rebuild) openSources(ctx context.Context, req RestoreRequest) error {
	for _, where := range req.From {
		d, err := backup.OpenPlace(ctx, &r.Node, where, nil)
		if err != nil {
			return err
		}
		r.backups = append(r.backups, d)
		r.OnClose(d.Close)
	}
	switch {
	case len(req.Drives) > 0:
		return r.findDrives(ctx, req.Drives)
	case len(req.From) > 0:
		return nil
	case r.Config.Engine.Shared():
		return fsapi.Errorf(fsapi.Invalid, "a store in a bucket or in TiKV has no older metadata on its drives: name a backup with --from")
	case r.refuseMeta() == nil: // there is none, and opening it would make an empty one
		return r.findDrives(ctx, nil)
	}
	places, err := r.recorded(ctx)
	if err != nil {
		return err
	}
	return r.findAt(ctx, places)
}

// recorded returns the locations of the drives in the present metadata, except those with another history.
func (r *rebuild) recorded(ctx context.Context) (places []string, err error) {
	e, err := r.bare().Pebble(ctx)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err), "the present metadata does not say which drives there are: name them with --drive: %w", err)
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return nil, err
	}
	ledger, err := rollback.OpenLedger(ctx, m)
	if err != nil {
		return nil, err
	}
	recs, err := m.Drives(ctx)
	for _, rec := range recs {
		if rec.Kind != drives.KindNode && !ledger.Record(rec.ID).Preserved() { // other nodes cannot be reached without metadata
			places = append(places, rec.Where)
		}
	}
	return places, err
}

// MetaSpan is a period within which a drive or backup can restore the metadata to any point in time.
type MetaSpan struct {
	Drive string    `json:"drive"`
	From  time.Time `json:"from"`
	To    time.Time `json:"to"`
	Bytes int64     `json:"bytes"`
	Group uint32    `json:"group,omitempty"`
}

// MetaHistory lists the periods that the backups and drives of req can restore.
func MetaHistory(ctx context.Context, cfg config.Config, req RestoreRequest) (spans []MetaSpan, err error) {
	r, err := newRebuild(cfg, req.Ask, func(api.FsckEvent) error { return nil })
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	beginDryRun(r)
	if err := r.prepare(ctx, func() error { return r.openSources(ctx, req) }); err != nil {
		return nil, err
	}
	for _, d := range slices.Concat(r.backups, r.finder.drives()) {
		list, err := checkpoint.History(ctx, d, r.Keys.StoreKey())
		if err != nil && (len(req.From)+len(req.Drives) > 0 || ctx.Err() != nil) {
			return nil, err
		}
		if err != nil {
			r.skipped = append(r.skipped, fmt.Sprintf("drive %s is left out: %v", d.Info().Where, err))
		}
		for _, s := range list {
			spans = append(spans, MetaSpan{
				Drive: filepath.ToSlash(d.Info().Where), From: s.From.Time().UTC(), To: s.To.Time().UTC(), Bytes: s.Bytes,
				Group: cfg.Group,
			})
		}
	}
	for _, text := range r.skipped {
		r.Log.Error(text)
	}
	return spans, nil
}
