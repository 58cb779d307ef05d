package recovery

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// Every restore takes the same steps. Only the last two change the store:
//
//	load     read a state of the metadata into a staging engine
//	adjust   bring it up to date with the drives and the metadata that it replaces; this completes the Plan
//	consent  decide whether the Plan may be executed; a dry run ends before this
//	seal     record in the staged metadata what an undo needs, and what is left to do
//	commit   make it the store's metadata, atomically
//	finish   open the store and do what is left; after a crash, the next start does (finish.go)

// procedure holds what differs between the commands that restore metadata.
type procedure struct {
	target target // nil: that of the configured engine
	// load fills the empty s.engine, and sets s.end if the source has a position.
	load func(ctx context.Context, s *staged) error
	// adjust may change the staged metadata and add to the plan, or refuse it. It may be nil.
	adjust  func(ctx context.Context, s *staged) error
	consent consent
	// install makes the keys of the staged metadata durable in the data directory, before the commit. It may be nil.
	install func(ctx context.Context) error
	dryRun  bool
	// automatic is set if no operator has chosen the state. The drives are then compared with it as at any start.
	automatic bool
	// probed is set if the caller has made sure that no server uses the drives.
	probed bool
}

// staged is restored metadata that is not committed yet.
type staged struct {
	Plan
	engine kv.Engine
	meta   *meta.Store // of engine, once that is loaded
	from   []drive.Drive
	end    checkpoint.Restored
	later  kv.Source // the batches after a gap; nil without one

	at         time.Time   // that the operator has asked for; zero: the newest state
	asOf       time.Time   // of the loaded state, if its stamp has a wrong date; otherwise zero
	rollback   bool        // the operator gives up later changes on purpose
	carried    bool        // it has the present locations of all data
	keptAccess bool        // its access settings include all changes of the history that it replaces
	uncompared bool        // later metadata may exist, but could not be read
	undo       *undoRecord // nil: no other history is known, so there is nothing to undo
	pending    pendingRecord
	// ownSegments are those that it had before carry; nil if nothing was carried over.
	ownSegments map[fsapi.SegmentID]bool
}

// replace runs a procedure up to and including the commit. After an error the store is unchanged, unless the commit itself
// has failed.
func (r *rebuild) replace(ctx context.Context, p procedure) (out RestoreResult, err error) {
	t := p.target
	if t == nil {
		t = r.target(p.dryRun)
	}
	if out, err = r.stage(ctx, t, p); err != nil {
		return out, err
	}
	if p.dryRun {
		return out, t.drop()
	}
	out.Kept, err = t.commit(ctx)
	return out, err
}

// stage runs a procedure up to the commit, and leaves t closed. After an error it has dropped t.
func (r *rebuild) stage(ctx context.Context, t target, p procedure) (RestoreResult, error) {
	s := &staged{Plan: Plan{Group: r.Config.Group}}
	err := r.populate(ctx, t, func(e kv.Engine) error {
		s.engine = e
		if err := r.plan(ctx, s, p); err != nil || p.dryRun {
			return err
		}
		if err := p.consent.check(&s.Plan); err != nil {
			return err
		}
		if !p.probed {
			if err := r.refuseLiving(ctx, s); err != nil {
				return err
			}
		}
		return r.seal(ctx, s, p)
	})
	out := RestoreResult{Plan: s.Plan, Undoable: s.undo != nil}
	r.undoable = out.Undoable
	if err != nil {
		return out, err
	}
	if err := r.closePresent(); err != nil {
		return out, errors.Join(err, t.drop())
	}
	if p.install != nil && !p.dryRun {
		if err := p.install(ctx); err != nil {
			return out, errors.Join(err, t.drop())
		}
	}
	return out, nil
}

// plan loads and adjusts the staged metadata.
func (r *rebuild) plan(ctx context.Context, s *staged, p procedure) (err error) {
	if err := p.load(ctx, s); err != nil {
		return err
	}
	if s.end.Stamp != 0 {
		s.As = cmp.Or(s.asOf, s.end.Stamp.Time().UTC())
	}
	if s.gap = s.end.Gap; s.gap != nil {
		s.Gap, s.later = s.gap.String(), s.gap.Later(s.from, r.Keys.StoreKey())
		if err := r.reportGap(ctx, s); err != nil {
			return err
		}
	}
	if s.meta, err = meta.Open(ctx, s.engine, meta.Options{Clock: r.Clock}); err != nil {
		return err
	}
	if p.adjust == nil {
		return nil
	}
	return p.adjust(ctx, s)
}

// reportGap makes a problem of a gap, unless all that it has taken may be later than the time that was asked for.
func (r *rebuild) reportGap(ctx context.Context, s *staged) error {
	if s.at.IsZero() {
		return r.problem(s.Gap)
	}
	endsEarly := false
	err := s.later(ctx, func(first kv.Batch) error {
		endsEarly = !first.Stamp.Time().After(s.at)
		return io.EOF
	})
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if endsEarly {
		return r.problem(s.Gap)
	}
	r.notify(s.Gap)
	return nil
}

// seal writes into the staged metadata all that must be there from the moment of the commit.
func (r *rebuild) seal(ctx context.Context, s *staged, p procedure) error {
	// The segments of another history must stay while somebody may still return to it.
	leavesHistory := s.undo != nil || s.gap != nil || s.rollback
	mayLeaveHistory := s.uncompared || len(s.Missing) > 0 && !p.automatic
	otherHistory := leavesHistory || mayLeaveHistory
	if err := s.meta.RecordRewind(ctx, meta.Rewind{Rollback: s.rollback, Hold: otherHistory, To: s.As}); err != nil {
		return err
	}
	if p.automatic {
		return s.meta.Sync(ctx)
	}
	if err := r.quarantineShared(ctx, s); err != nil {
		return err
	}
	if err := r.recordHome(ctx, s); err != nil {
		return err
	}
	if err := s.revokeAsLater(ctx); err != nil {
		return err
	}
	r.gap = nil
	if s.later != nil && !s.rollback {
		r.gap = s.gap
		if err := protectLateData(ctx, s.meta, &r.Node); err != nil {
			return err
		}
	}
	if len(s.Sources) > 0 { // a dump has no position, and gets its fork point when it is first opened
		if err := r.recordForkPoint(ctx, s); err != nil {
			return err
		}
		if err := r.recordPending(ctx, s); err != nil {
			return err
		}
	}
	if err := drives.ResetClaims(ctx, s.engine); err != nil {
		return err
	}
	for _, d := range s.pending.Drives {
		if err := drives.ExpectDrive(ctx, s.meta, d.ID); err != nil {
			return err
		}
	}
	return r.recordUndo(ctx, s)
}

// logReader is checkpoint.Restore or one of its variants.
type logReader func(ctx context.Context, from []drive.Drive, storeKey []byte, apply func(kv.Batch) error) (checkpoint.Restored, error)

// loadLog fills s from the copies of the metadata on drives or in backups, and reports the progress.
func (r *rebuild) loadLog(ctx context.Context, s *staged, from []drive.Drive, read logReader) error {
	s.from = from
	for _, d := range from {
		s.Sources = append(s.Sources, d.Info().Where)
	}
	err := drives.Reporting(ctx, r.progress("restore metadata"), func(ctx context.Context, bytes *atomic.Int64) (err error) {
		s.end, err = read(ctx, drives.Meter(from, bytes), r.Keys.StoreKey(), replayInto(ctx, s.engine))
		return err
	})
	for _, p := range s.end.Problems {
		r.notify("metadata copies: " + p) // another copy has made up for it, unless there is a gap
	}
	if err != nil || !s.end.Unlisted {
		return err
	}
	return r.problem("a drive or backup could not be listed, and may have later changes: when it responds, repeat the restore")
}

// noteMissing sets s.Missing to the drives that f has not found.
func (s *staged) noteMissing(ctx context.Context, f *finder) error {
	s.Missing = nil
	recs, err := s.meta.Drives(ctx)
	for _, rec := range f.missing(recs) {
		s.Missing = append(s.Missing, rec.Name)
	}
	slices.Sort(s.Missing)
	return err
}

// replayInto returns the function by which a restore writes each batch to e.
func replayInto(ctx context.Context, e kv.Engine) func(kv.Batch) error {
	return func(b kv.Batch) error {
		_, err := e.Update(ctx, kv.UpdateOptions{}, b.Apply)
		return err
	}
}
