package recovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// RestoreRequest holds the arguments of MetaRestore and MetaHistory.
type RestoreRequest struct {
	At     time.Time // zero: the newest state
	From   []string  // paths and URLs of backups
	Drives []string  // paths and URLs of drives; without these and From: the recorded drives
	// Undo restores the history that the last restore has abandoned. At must be zero.
	Undo   bool
	DryRun bool
	// LoseRetained allows a restore that drops files under retention, or weakens their protection.
	LoseRetained bool
	// AcceptLoss allows an undo for which some content or keys are gone, or whose journal in a bucket has a further gap.
	AcceptLoss bool
	// ServerGone means that the user vouches that the old server is off. See drives.Probe.Quick.
	ServerGone bool
	// WithMoved also restores the volumes that have left group 0 since. The moved ones stay, under other names.
	WithMoved bool
	// Ask prompts for the password if one is needed and none is configured; nil: there is no terminal.
	Ask func() ([]byte, error)
	// Confirm is asked before a restore that would leave files unreadable (Plan.Gone), or that ends at a gap. Its error ends the
	// restore. If it is nil, the restore goes on, and reports these as problems.
	Confirm func(*Plan) error
	Vet     Vet
	Voter   Voter           // nil unless the data directory is that of a voter
	Machine datadir.Machine // zero: the real one
}

// RestoreResult says what MetaRestore did, or would do.
type RestoreResult struct {
	Plan
	Kept     string `json:"kept,omitempty"`     // where the previous metadata is now
	Undoable bool   `json:"undoable,omitempty"` // RestoreRequest.Undo reverts the restore
}

// MetaRestore restores the metadata from backups and drives, as of a moment or in its newest state. Existing
// metadata is set aside. It can also recreate a data directory or shared engine, with the drives as recorded.
//
// Going back keeps the present drives, locations of data and access rights: see carry.go. It ends with a check of every
// record and segment, which names the files whose content was deleted meanwhile (gc.delay). Without a moment, later
// segments go to lost+found as in Rebuild.
//
// It returns fsapi.Immutable if retained files would be lost (see RestoreRequest.LoseRetained), and fsapi.NotExist if the
// state is no longer kept or there is nothing to undo.
func MetaRestore(ctx context.Context, open Opener, cfg config.Config, req RestoreRequest, emit func(api.FsckEvent) error) (out RestoreResult, err error) {
	r, err := newRebuild(req.Machine, cfg, req.Ask, emit)
	if err != nil {
		return out, err
	}
	if req.Undo && !req.At.IsZero() {
		return out, fsapi.Errorf(fsapi.Invalid, "--undo goes back to the state before the last restore: leave out --at")
	}
	r.chosen, r.serverGone, r.withMoved = true, req.ServerGone, req.WithMoved
	if req.DryRun {
		r.beginDryRun()
	}
	out, err = r.restoreAt(ctx, req)
	if err := errors.Join(err, r.CloseLayers()); err != nil || req.DryRun {
		return out, err
	}
	return out, r.finish(ctx, open, r.checkAll(false))
}

// restoreAt restores beside the present metadata, and then swaps the two.
func (r *rebuild) restoreAt(ctx context.Context, req RestoreRequest) (out RestoreResult, err error) {
	if err := r.prepareChosen(ctx, req); err != nil {
		return out, err
	}
	if !req.DryRun {
		if err := r.takeDrives(ctx); err != nil {
			return out, err
		}
	}
	load := func(ctx context.Context, s *staged) error { return r.loadAt(ctx, s, req.At) }
	compare := r.compareWithPresent
	if req.Undo {
		u, err := r.beginUndo(ctx)
		if err != nil {
			return out, err
		}
		if committed, err := u.interrupted(ctx); err != nil || committed {
			return RestoreResult{Plan: Plan{As: u.last.AsOf, Group: r.Config.Group}, Undoable: committed}, err
		}
		load, compare = u.load, u.adjust
	}
	adjust := func(ctx context.Context, s *staged) error {
		if err := compare(ctx, s); err != nil {
			return err
		}
		return r.adjustChosen(ctx, s, req)
	}
	accepted := consent{gap: true, retained: req.LoseRetained, expired: req.AcceptLoss, acceptLoss: req.AcceptLoss}
	accepted.ask = func(p *Plan) error {
		if req.Confirm == nil || p.Gone.Count == 0 && p.gap == nil {
			return nil
		}
		return req.Confirm(p)
	}
	return r.replace(ctx, procedure{load: load, adjust: adjust, consent: accepted, install: r.saveKeyring, dryRun: req.DryRun})
}

// prepareChosen is prepare for MetaRestore.
func (r *rebuild) prepareChosen(ctx context.Context, req RestoreRequest) error {
	if req.Undo && r.Config.Engine.Bucket() {
		if err := r.openBucketStore(ctx); err != nil {
			return err
		}
		return r.openSources(ctx, req)
	}
	if r.Config.Engine.Shared() && !req.DryRun {
		if err := r.RefuseOwnStore(); err != nil {
			return err
		}
	}
	if err := r.prepare(ctx, func() error { return r.openSources(ctx, req) }); err != nil || !r.vacant {
		return err
	}
	return r.useScratchDir()
}

// loadAt implements procedure.load with the state at a moment, or with the newest if at is zero.
func (r *rebuild) loadAt(ctx context.Context, s *staged, at time.Time) error {
	all := slices.Concat(r.backups, r.finder.drives())
	from := all
	if len(r.backups) > 0 && !r.named { // a voter's drives must not make up for a damaged backup, which the run may be a test of
		from = r.backups
	}
	var err error
	if s.at, s.rollback = at, !at.IsZero(); s.rollback {
		err = r.loadMoment(ctx, s, from)
	} else {
		err = r.loadLog(ctx, s, from, checkpoint.Restore)
	}
	if err != nil {
		return err
	}
	s.from = all
	if s.end.Seq == 0 {
		return fsapi.Errorf(fsapi.NotExist, "at %v nothing was in the store yet", at.UTC().Format(time.RFC3339))
	}
	return nil
}

// compareWithPresent finds the metadata that s replaces, carries over what must not go back, and notes what is lost.
func (r *rebuild) compareWithPresent(ctx context.Context, s *staged) error {
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	stateChosen := s.rollback || len(r.backups) > 0 // by the operator, instead of the newest on the drives
	if !stateChosen {
		if err := r.makeComplete(ctx, s); err != nil {
			return err
		}
	}
	presentErr := r.openPresent(ctx, s.end.Stamp)
	if err := ctx.Err(); err != nil {
		return err
	}
	if errors.Is(presentErr, fsapi.NoSpace) {
		// The present metadata may be intact, and the comparison work once there is room.
		return presentErr
	}
	if presentErr != nil && stateChosen {
		// Damage is a usual reason for a restore, and must not prevent it.
		s.noteUncompared(presentErr)
	}
	if err := r.openOrigin(ctx, s); err != nil {
		return err
	}
	if r.present == nil {
		if err := s.noteMissing(ctx, r.visible); err != nil {
			return err
		}
		allRead := presentErr == nil && r.origin.url == "" && len(s.Missing) == 0
		complete := s.end.Whole() && len(s.Unfinished) == 0
		if allRead && complete {
			// No other history exists to which an undo could lead.
			return nil
		}
		return r.abandon(ctx, s, r.visible.drives())
	}
	knowsMore, err := r.present.succeeds(ctx, s.meta)
	if err != nil {
		return err
	}
	// With the newest state of named drives, the operator has chosen another history, and not an earlier time.
	goesBack := stateChosen || r.origin.keyring != nil
	if goesBack && knowsMore {
		if err := r.carry(ctx, s, carrying{selected: isCarried, locations: true}); err != nil {
			return err
		}
	}
	if err := r.compare(ctx, s, r.present, nil); err != nil {
		return err
	}
	if err := r.abandon(ctx, s, r.visible.drives()); err != nil {
		return err
	}
	return r.abandonImage(ctx, s)
}

// abandonImage lets an undo lead to an old image in the data directory that has files of its own. No other command can, whereas
// --at reaches the history on the drives.
func (r *rebuild) abandonImage(ctx context.Context, s *staged) error {
	if diverged, err := r.imageHasDiverged(ctx); err != nil || !diverged {
		return err
	}
	s.undo = &undoRecord{AsOf: s.As, Kept: filepath.Base(r.replacedMeta()), KeptAccess: s.keptAccess}
	s.Warnings = append(s.Warnings, "the data directory and the drives have different histories. An undo leads to that of the data directory; "+
		"for the other, use --at "+r.present.stamp.Time().UTC().Format(time.RFC3339Nano))
	return r.compare(ctx, s, r.image, nil)
}

// adjustChosen ends procedure.adjust for MetaRestore.
func (r *rebuild) adjustChosen(ctx context.Context, s *staged, req RestoreRequest) error {
	if req.DryRun {
		r.noteRefusal(ctx, &s.Plan)
	}
	if req.Vet != nil && r.Config.Group == 0 {
		if err := req.Vet(ctx, s.meta, r.Keys.StoreKey()); err != nil {
			return err
		}
	}
	if err := r.checkHistoryReaches(ctx, s, req.At); err != nil {
		return err
	}
	if r.voter != nil {
		if err := r.voter.Lead(ctx, s.meta, r.Keys.StoreKey()); err != nil {
			return err
		}
	}
	if err := r.relocate(ctx, s.meta); err != nil {
		return err
	}
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	if err := r.noteLocalDrives(ctx, s); err != nil {
		return err
	}
	if err := s.noteMissing(ctx, r.visible); err != nil {
		return err
	}
	planIsShown := req.DryRun || req.Confirm != nil
	if !planIsShown && !s.expired {
		// Nothing would depend on the survey.
		return nil
	}
	return r.surveyContent(ctx, s, r.visible.drives())
}

// checkHistoryReaches notices a rollback to a time after the last restore that has ended in the history before it. That one
// is kept for an undo, and so can outlast the start of the present history, as when a key is pruned.
func (r *rebuild) checkHistoryReaches(ctx context.Context, s *staged, at time.Time) error {
	if r.present == nil {
		return nil
	}
	restored := r.present.ledger.Recovery().Time
	if inOlderHistory := restored.After(s.As) && at.After(restored); !inOlderHistory {
		return nil
	}
	t, err := r.present.meta.Timeline(ctx)
	if err != nil {
		return err
	}
	servedByThen := len(t.Starts) > 0 && !t.Starts[0].Time.After(at)
	if servedByThen && len(r.backups) == 0 { // a backup is expected to end early
		return fsapi.Errorf(fsapi.NotExist, "the drives keep no metadata of %s, and the state before it is of %s. Nothing was changed. "+
			"Give a time that 'strake meta history' lists", at.UTC().Format(time.RFC3339), s.As.Format(time.RFC3339))
	}
	s.Warnings = append(s.Warnings, "this is a state from before the restore of "+restored.Format(time.RFC3339)+
		": 'strake meta history' lists the times that are kept")
	return nil
}

// openSources opens the backups and drives that are named, or the drives that the
// present metadata knows, or the configured ones.
func (r *rebuild) openSources(ctx context.Context, req RestoreRequest) error {
	if err := r.openBackups(ctx, req.From); err != nil {
		return err
	}
	err := r.openDrives(ctx, req)
	if triesBackup := req.DryRun && len(req.From) > 0 && len(req.Drives) == 0; err != nil && triesBackup && ctx.Err() == nil {
		r.notify("only the backup is tried, since the restore itself would fail on this voter: " + err.Error())
		r.voter = nil
		return nil
	}
	return err
}

func (r *rebuild) openBackups(ctx context.Context, places []string) error {
	for _, where := range places {
		d, err := backup.OpenPlace(ctx, &r.Node, where, nil)
		if err != nil {
			return err
		}
		r.backups = append(r.backups, d)
		r.OnClose(d.Close)
	}
	return nil
}

func (r *rebuild) openDrives(ctx context.Context, req RestoreRequest) error {
	if r.voter = req.Voter; r.voter != nil {
		if err := r.exportVoter(ctx); err != nil {
			return err
		}
	}
	switch {
	case len(req.Drives) > 0:
		return r.findDrives(ctx, req.Drives)
	case r.voter != nil: // its drives must be found, since they become local ones
	case len(req.From) > 0, r.inBucket:
		return nil
	case r.Config.Engine.Shared():
		return fsapi.Errorf(fsapi.Invalid, "for a store in a bucket or in TiKV, name its other drives with --drive, or a backup with --from")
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
	e, err := pebble.Open(r.PebbleOptions(r.presentDir()))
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
		node, path, _ := drives.SplitNodePath(rec.Where)
		switch {
		case ledger.Record(rec.ID).Preserved():
		case rec.Kind != drives.KindNode:
			places = append(places, rec.Where)
		case r.voter != nil && node == r.voter.Name(): // other nodes cannot be reached without metadata
			places = append(places, path)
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
	// ContentFrom is set if earlier states of the period refer to content that has been deleted. It may be after To.
	ContentFrom time.Time `json:"content_from,omitzero"`
	// CompleteAt is the time in the period up to which the drive's tier has all data without the hotter ones. It is zero for the
	// hottest tier.
	CompleteAt time.Time `json:"complete_at,omitzero"`
}

// MetaHistory lists the periods that the backups and drives of req can restore.
func MetaHistory(ctx context.Context, cfg config.Config, req RestoreRequest) (spans []MetaSpan, err error) {
	r, err := newRebuild(req.Machine, cfg, req.Ask, func(api.FsckEvent) error { return nil })
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.CloseLayers()) }()
	r.beginDryRun()
	if err := r.prepare(ctx, func() error { return r.openSources(ctx, req) }); err != nil {
		return nil, err
	}
	content := r.readContentHistory(ctx)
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
			content.describe(&spans[len(spans)-1], s, d.Info().ID)
		}
	}
	for _, text := range r.skipped {
		r.Log.Error(text)
	}
	return spans, nil
}
