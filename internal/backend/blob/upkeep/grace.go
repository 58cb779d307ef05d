package upkeep

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// The copies that a change of policy drops stay for a grace period (D25). While a volume has a meta.Grace, a relayout
// leaves them in the Want of its segments. So they are not pending work, they are scrubbed and repaired like others, and
// undoing the change finds nothing to do. When the record ends, another relayout removes them.

// Graces is the records of grace periods. meta.Graces implements it.
type Graces interface {
	IsOver(g *meta.Grace) bool
	List(ctx context.Context) ([]meta.Grace, error)
	Release(ctx context.Context, vol fsapi.VolumeID, keep func(*meta.Grace) []fsapi.CopySpec) ([]fsapi.Ino, error)
	Wanted(ctx context.Context, vol fsapi.VolumeID) ([]fsapi.CopySpec, error)
	Forget(ctx context.Context, vol fsapi.VolumeID) error
}

// heldCopies returns the copies that the volume's grace periods keep. The caller has read the policy that it acts on
// before, and the record is written with the policy, so none is missed. An ended record restarts the relayout.
func (r *relayoutRun) heldCopies(ctx context.Context) ([]fsapi.CopySpec, error) {
	if r.migrator.o.Graces == nil {
		return nil, nil
	}
	var held []fsapi.CopySpec
	list, err := r.migrator.o.Graces.List(ctx)
	for i := range list {
		if list[i].Volume == r.vol {
			held = fsapi.JoinCopies(held, list[i].Held)
		}
	}
	return held, err
}

// withGrace returns want, and those copies of a segment that it would drop during their grace period. A copy that has
// not been written yet is not kept.
func (r *relayoutRun) withGrace(ctx context.Context, s *fsapi.Segment, want []fsapi.CopySpec) ([]fsapi.CopySpec, error) {
	if len(policy.Dropped(s.Want, want)) == 0 {
		return want, nil
	}
	if r.spared.ID == s.ID && slices.Equal(r.spared.Want, want) {
		return s.Want, nil
	}
	held, err := r.heldCopies(ctx)
	if err != nil || len(held) == 0 {
		return want, err
	}
	var kept []fsapi.CopySpec // in the order of s.Want, so that a segment which keeps everything is unchanged
	for _, w := range s.Want {
		onTier := func(c fsapi.CopySpec) bool { return c.Tier == w.Tier }
		if h, c := slices.IndexFunc(held, onTier), s.FindCopy(w); h >= 0 && c != nil && !w.Evictable {
			if n := min(c.Count(), held[h].Width()); n < w.Replicas {
				w.Replicas, w.Min = n, 0
			}
			if w.Width() > 0 && c.Complete(w) {
				kept = append(kept, w)
				continue
			}
		}
		if i := slices.IndexFunc(want, onTier); i >= 0 {
			kept = append(kept, want[i])
		}
	}
	if kept = fsapi.CoverCopies(kept, want); slices.Equal(kept, s.Want) {
		r.spared = fsapi.Segment{ID: s.ID, Want: want}
	}
	return kept, nil
}

// GraceKeeper ends grace periods. Safe for concurrent use.
type GraceKeeper struct {
	*sharedState
	relayout func(context.Context, fsapi.VolumeID, fsapi.Ino) (job.Job, error)
	runner   *job.Runner
	removing atomic.Pointer[[]uint64] // the jobs of the last release, until SpaceFreer has seen their copies go
}

// EndAll ends all grace periods now. The copies are removed in the background.
func (k *GraceKeeper) EndAll(ctx context.Context) error {
	_, err := k.release(ctx, func(*meta.Grace) []fsapi.CopySpec { return nil })
	return err
}

// yieldTimeout is how long YieldTo waits for its relayouts.
const yieldTimeout = 10 * time.Second

// YieldTo gives up the surplus copies that would have no place without a drive that is about to leave. It waits a little
// for that to reach the segments: until then, the job that empties the drive fails on them, and is repeated. The drive
// must be barred until its new state is set, or its parts may be the ones that are kept.
func (k *GraceKeeper) YieldTo(ctx context.Context, leaving fsapi.DriveID) error {
	started, err := k.releaseDue(ctx, leaving)
	if err != nil || len(started) == 0 {
		return err
	}
	running := func(j job.Job) bool { return slices.Contains(started, j.ID) && !j.State.Ended() }
	for begun := k.o.Clock.Now(); isRecent(k.o.Clock.Now(), begun, yieldTimeout); {
		jobs, err := k.runner.Jobs(ctx)
		if err != nil || !slices.ContainsFunc(jobs, running) {
			return err
		}
		if err := clock.Sleep(ctx, k.o.Clock, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// releaseDue gives up the copies whose time is over, or whose tier lacks the drives or the space for them. The drive
// leaving, unless 0, counts as gone. It returns the jobs that it started.
func (k *GraceKeeper) releaseDue(ctx context.Context, leaving fsapi.DriveID) (jobs []uint64, err error) {
	if k.o.Graces == nil {
		return nil, nil
	}
	list, err := k.o.Graces.List(ctx)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	room := map[string]int{}
	for i := range list {
		for _, c := range list[i].Held {
			if _, known := room[c.Tier]; !known {
				if room[c.Tier], err = k.roomOn(ctx, c.Tier, leaving); err != nil {
					return nil, err
				}
			}
		}
	}
	return k.release(ctx, func(g *meta.Grace) (kept []fsapi.CopySpec) {
		if k.o.Graces.IsOver(g) {
			return nil
		}
		for _, c := range g.Held {
			switch n, known := room[c.Tier]; {
			case !known || n >= c.Width():
				kept = append(kept, c)
			case c.Replicas > 0 && n > 0:
				kept = append(kept, fsapi.CopySpec{Tier: c.Tier, Replicas: n})
			}
		}
		return kept
	})
}

// graceSpace is the free space, in bytes, below which a drive no longer keeps surplus copies; a tenth of a smaller drive.
const graceSpace = 4 << 30

// roomOn returns the number of drives of a tier that can keep surplus copies. That is none if a drive is short of space
// and a policy still writes to the tier. An unreachable drive counts: it may return.
func (k *GraceKeeper) roomOn(ctx context.Context, tier string, leaving fsapi.DriveID) (n int, err error) {
	recs, err := k.o.Meta.Drives(ctx)
	if err != nil {
		return 0, err
	}
	short := ""
	for _, rec := range recs {
		st := k.o.Drives.State(rec.ID)
		if recorded, _ := drive.ParseState(rec.State); rec.Tier != tier || rec.ID == leaving || recorded.Leaving() || st.Leaving() {
			continue
		}
		if n++; !st.Writable() {
			continue
		}
		if c, err := k.o.Drives.Capacity(ctx, rec.ID); err == nil && c.Total > 0 && c.Avail < min(graceSpace, c.Total/10) {
			short = rec.Name
		}
	}
	if short == "" {
		return n, nil
	}
	if used, err := k.o.Meta.UsesTier(ctx, tier); err != nil || !used {
		return n, err
	}
	k.o.Log.Warn("a drive is short of space: the surplus copies on its tier are removed before their grace period ends", "drive", short, "tier", tier)
	return 0, nil
}

// release applies keep to all records, and starts the relayouts that remove what is no longer kept.
func (k *GraceKeeper) release(ctx context.Context, keep func(*meta.Grace) []fsapi.CopySpec) (jobs []uint64, err error) {
	if k.o.Graces == nil {
		return nil, nil
	}
	list, err := k.o.Graces.List(ctx)
	list = slices.DeleteFunc(list, func(g meta.Grace) bool { return slices.Equal(keep(&g), g.Held) })
	errs := []error{err}
	for _, g := range slices.CompactFunc(list, func(a, b meta.Grace) bool { return a.Volume == b.Volume }) {
		if gone, err := k.volumeGone(ctx, g.Volume); err != nil || gone {
			if gone {
				err = k.o.Graces.Forget(ctx, g.Volume)
			}
			errs = append(errs, err)
			continue
		}
		changed, err := k.o.Graces.Release(ctx, g.Volume, keep)
		if errs = append(errs, err); err != nil {
			continue
		}
		for _, ino := range changed[:min(len(changed), maxRelayoutJobs)] { // the rechecker starts the others
			j, err := k.relayout(ctx, g.Volume, ino)
			jobs, errs = append(jobs, j.ID), append(errs, err)
		}
	}
	if len(jobs) > 0 {
		k.removing.Store(new(slices.Clone(jobs)))
	}
	return jobs, errors.Join(errs...)
}

// endDue is a step of the scheduler.
func (k *GraceKeeper) endDue(ctx context.Context) error {
	_, err := k.releaseDue(ctx, 0)
	return err
}
