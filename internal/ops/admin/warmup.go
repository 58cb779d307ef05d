package admin

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
)

// warmupFailed is the last line of a warmup that could not go on.
func warmupFailed(err error) api.WarmupEvent { return api.WarmupEvent{End: true, Error: err.Error()} }

// warmupRun is the state of one warmup. An interrupted one resumes by being run again.
type warmupRun struct {
	h    *pathAdmin
	req  api.Warmup
	emit func(api.WarmupEvent) error
	seen map[fsapi.SegmentID]bool
	sum  api.WarmupEvent
}

// warmup promotes each segment below a path to the requested tier, or else to the fastest tier of its policy. A
// segment that is not promoted is loaded into its drive's disk cache, if there is one.
func (h *pathAdmin) warmup(ctx context.Context, req api.Warmup, emit func(api.WarmupEvent) error) error {
	if req.Tier != "" && fsapi.TierRank(req.Tier) < 0 {
		return fsapi.Errorf(fsapi.Invalid, "tier %q is not hot, warm or cold", req.Tier)
	}
	p, err := find(ctx, h.volumes, api.PathReq{Volume: req.Volume, Path: req.Path})
	if err != nil {
		return err
	}
	w := &warmupRun{h: h, req: req, emit: emit, seen: map[fsapi.SegmentID]bool{}}
	if err := h.eachFile(ctx, p, func(a *fsapi.Attr) error { return w.file(ctx, p.v, a.Ino) }); err != nil {
		return err
	}
	w.sum.End = true
	return emit(w.sum)
}

func (w *warmupRun) file(ctx context.Context, v *volumes.Volume, ino fsapi.Ino) error {
	w.sum.Files++
	_, _, err := w.h.volumes.SegmentsOf(ctx, v, ino, func(s *fsapi.Segment) error {
		if w.seen[s.ID] {
			return nil
		}
		w.seen[s.ID] = true
		return w.segment(ctx, s)
	})
	return err
}

// segment promotes or caches one segment, and emits the progress. A failure is reported and skipped.
func (w *warmupRun) segment(ctx context.Context, s *fsapi.Segment) error {
	w.sum.Segments++
	moved, err := w.h.upkeep.PromoteIfSpace(ctx, s.ID, w.req.Tier)
	w.sum.PromotedBytes += moved
	if moved == 0 && ctx.Err() == nil {
		cached, cerr := w.h.blob.Warm(ctx, s)
		w.sum.CachedBytes += cached
		if cached > 0 && cerr == nil && errors.Is(err, fsapi.NoSpace) {
			err = nil // it is in the disk cache instead
		}
		err = errors.Join(err, cerr)
	}
	if ctx.Err() != nil {
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "warm up")
	}
	ev := w.sum
	if err != nil {
		w.sum.Failed++
		ev.Failed, ev.Problem = w.sum.Failed, err.Error()
	}
	return w.emit(ev)
}
