package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
)

// AcceptLossRequest holds the arguments of AcceptLoss.
type AcceptLossRequest struct {
	Check  api.Fsck
	DryRun bool // only make the plan; the server may run
	// Notify shows a progress message to the user. It may be nil.
	Notify  func(text string)
	Machine datadir.Machine // zero: the real one
}

// AcceptLoss runs Fsck on a bucket store whose metadata journal may have a gap. It first restores the state before the gap, and
// saves later data in lost+found. The later metadata stays in the bucket, so RestoreRequest.Undo leads to it once the lost objects
// are back. The gap counts as a problem of the check. Without a gap the result is zero.
func AcceptLoss(ctx context.Context, open Opener, cfg config.Config, req AcceptLossRequest, emit func(api.FsckEvent) error) (out RestoreResult, err error) {
	if !cfg.Engine.Bucket() {
		return out, fsapi.Errorf(fsapi.Invalid, "--accept-loss needs --bucket, or --rebuild for metadata that is restored from drives")
	}
	r, err := newRebuild(req.Machine, cfg, nil, emit)
	if err != nil {
		return out, err
	}
	if req.Notify != nil {
		r.notify = req.Notify
	}
	out, err = r.acceptLoss(ctx, req.DryRun)
	if err := errors.Join(err, r.CloseLayers()); err != nil || req.DryRun {
		return out, err
	}
	r.finder = nil // it has searched for no drive, unlike a recovery that may have been interrupted
	return out, r.finish(ctx, open, func(ctx context.Context, n *store.Store) error {
		req.Check.Repair = req.Check.Repair || r.pending.JournalGap
		return checkOffline(ctx, n, req.Check, r.emitCheck)
	})
}

func (r *rebuild) acceptLoss(ctx context.Context, dryRun bool) (out RestoreResult, err error) {
	if err := r.openBucketStore(ctx); err != nil {
		return out, err
	}
	if out.Plan, err = r.planGap(ctx); err != nil || dryRun {
		return out, err
	}
	if out.journalGap != nil {
		return r.closeGap(ctx, &out.Plan, nil)
	}
	r.pending.Current = true
	return out, r.skipHarmlessGap(ctx)
}

// planGap reads the journal of a bucket store, and returns the plan for going on from its gap; zero if there is none. It writes
// nothing but a cache.
func (r *rebuild) planGap(ctx context.Context) (_ Plan, err error) {
	cache, err := r.scratch("present")
	if err != nil {
		return Plan{}, err
	}
	b, err := readBucket(ctx, &r.Node, cache, r.Config.Engine.URL, nil)
	if err != nil {
		return Plan{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	loss := b.Loss()
	if loss == nil {
		return Plan{}, nil
	}
	s := &staged{Plan: Plan{Sources: []string{r.Config.Engine.URL}, Gap: loss.Err.Error(), journalGap: loss.Err}, engine: b}
	if err := r.problem(s.Gap); err != nil {
		return s.Plan, err
	}
	stamp, err := lastStamp(b)
	if err != nil {
		return s.Plan, err
	}
	s.As = stamp.Time().UTC()
	if err := r.surveyGap(ctx, s, loss); err != nil { // further damage must not prevent the recovery
		s.Warnings = append(s.Warnings, "the lists of files are incomplete: "+problem.OneLine(err))
	}
	s.Warnings = append(s.Warnings, "the changes within the gap cannot be named: if you revoked anybody's access at that time, do so again")
	return s.Plan, ctx.Err()
}

// surveyGap fills the lists of a plan. s.engine is read-only.
func (r *rebuild) surveyGap(ctx context.Context, s *staged, loss *bucket.Loss) (err error) {
	if s.meta, err = meta.OpenReadOnly(ctx, s.engine, meta.Options{}); err != nil {
		return err
	}
	if err := r.listLate(ctx, s, loss.Later); err != nil {
		return err
	}
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	if err := s.noteMissing(ctx, r.visible); err != nil {
		return err
	}
	return r.surveyContent(ctx, s, r.visible.drives())
}

// closeGap executes the result of planGap, which the user has accepted, up to the commit. adjust may be nil.
func (r *rebuild) closeGap(ctx context.Context, plan *Plan, adjust func(context.Context, *staged) error) (RestoreResult, error) {
	t := &bucketTarget{r: r}
	load := func(_ context.Context, s *staged) (err error) {
		if s.end.Stamp, err = lastStamp(s.engine); err != nil {
			return err
		}
		if t.engine.Loss() == nil || !s.end.Stamp.Time().Equal(plan.As) {
			return errBucketChanged
		}
		s.Plan, s.later, s.undo = *plan, t.engine.Loss().Later, &undoRecord{AsOf: plan.As, InBucket: true}
		s.pending = pendingRecord{JournalGap: true, Spares: r.pending.Spares}
		return nil
	}
	return r.replace(ctx, procedure{target: t, load: load, adjust: adjust, consent: consent{acceptLoss: true}, probed: true})
}

// skipHarmlessGap makes a checkpoint. A start refuses even a gap that has taken no batch, such as a lost fence.
func (r *rebuild) skipHarmlessGap(ctx context.Context) (err error) {
	t := &bucketTarget{r: r}
	if _, err := t.open(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.drop()) }()
	if t.engine.Loss() != nil {
		return errBucketChanged
	}
	return t.engine.Checkpoint(ctx)
}

// restoreAfterJournalGap is restoreLate for the history that closeGap has replaced.
func (r *rebuild) restoreAfterJournalGap(ctx context.Context, n *store.Store) (err error) {
	former, err := r.readFormer(ctx, &n.Node, n.Meta)
	if errors.Is(err, fsapi.NotExist) {
		return r.problem("the files that were written after the gap have no names in lost+found: " + err.Error())
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, former.Close()) }()
	if former.Loss() == nil {
		return r.problem("the lost metadata is back: to get all later changes, stop the server and run 'strake meta restore --undo'")
	}
	return r.restoreLate(ctx, n, former.Loss().Later)
}

func lastStamp(e kv.Engine) (clock.Stamp, error) {
	view, err := e.Snapshot()
	if err != nil {
		return 0, err
	}
	stamp := view.Stamp()
	return stamp, view.Close()
}
