package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
)

// maxSkipReasons limits the length of api.EvictReport.SkipReasons.
const maxSkipReasons = 100

// evict removes evictable copies, below a path or everywhere. With neither a path nor a tier it drops
// the memory caches.
func (h *pathAdmin) evict(ctx context.Context, req api.Evict) (api.EvictReport, error) {
	e := &eviction{upkeep: h.upkeep, tier: req.Tier, out: api.EvictReport{SkipReasons: []string{}}}
	var err error
	switch {
	case req.Path == "" && req.Tier == "":
		for _, v := range h.volumes.All() {
			err = errors.Join(err, v.Local.DropCaches(ctx))
		}
	case req.Tier != "" && fsapi.TierRank(req.Tier) < 0:
		err = fsapi.Errorf(fsapi.Invalid, "tier %q is not hot, warm or cold", req.Tier)
	case req.Path == "":
		err = h.evictTier(ctx, e)
	default:
		err = h.evictPath(ctx, e, api.PathReq{Volume: req.Volume, Path: req.Path})
	}
	return e.out, err
}

// evictTier evicts all evictable copies from a tier.
func (h *pathAdmin) evictTier(ctx context.Context, e *eviction) error {
	for _, v := range h.volumes.All() {
		_, uniform, err := h.meta.UniformCopies(ctx, v.ID)
		if err == nil && !uniform {
			e.release(ctx, v, fsapi.RootIno)
		}
	}
	return h.meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		e.segment(ctx, &s.Segment)
		return true
	})
}

// evictPath evicts the files at and below a path. A segment may still be pinned for a file that once shared it,
// although the policy of its current files allows eviction. evictPath then drops such pins and tries again.
func (h *pathAdmin) evictPath(ctx context.Context, e *eviction, at api.PathReq) error {
	p, err := find(ctx, h.volumes, at)
	if err != nil {
		return err
	}
	seen := map[fsapi.SegmentID]bool{}
	walk := func() (pinned fsapi.Ino, err error) {
		err = h.eachFile(ctx, p, func(a *fsapi.Attr) error {
			_, effective, err := p.v.Local.EffectivePolicy(ctx, a.Ino)
			if err != nil {
				return err
			}
			e.out.Evictable = e.out.Evictable || slices.ContainsFunc(effective.Copies, e.takes)
			_, _, err = h.volumes.SegmentsOf(ctx, p.v, a.Ino, func(s *fsapi.Segment) error {
				if e.pinned(s, effective.Copies) {
					pinned = a.Ino
				} else if !seen[s.ID] {
					seen[s.ID] = true
					e.segment(ctx, s)
				}
				return ctx.Err()
			})
			return err
		})
		return pinned, err
	}
	pinned, err := walk()
	if err != nil || pinned == 0 {
		return err
	}
	explained := e.release(ctx, p.v, p.attr.Ino)
	if pinned, err = walk(); err != nil || pinned == 0 || explained {
		return err
	}
	graces, err := meta.Graces{Store: h.meta}.List(ctx)
	if slices.ContainsFunc(graces, func(g meta.Grace) bool { return g.Volume == p.v.ID }) {
		e.skip(p.v.PathOf(ctx, pinned) + " keeps the copies of its former policy for a grace period: 'strake gc --surplus' ends that")
	} else {
		e.skip(fmt.Sprintf("%s is pinned by the policy at another of its names, or its data was being moved just now: then try again", p.v.PathOf(ctx, pinned)))
	}
	return err
}

// eviction is one request to evict.
type eviction struct {
	upkeep *upkeep.Upkeep
	tier   string // "": any
	out    api.EvictReport
}

// takes reports whether a copy is evictable and on the requested tier.
func (e *eviction) takes(c fsapi.CopySpec) bool {
	return c.Evictable && (e.tier == "" || c.Tier == e.tier)
}

// pinned reports whether a segment must keep a copy that a file's policy lets go.
func (e *eviction) pinned(s *fsapi.Segment, policy []fsapi.CopySpec) bool {
	return slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool {
		return !w.Evictable && slices.ContainsFunc(policy, func(c fsapi.CopySpec) bool { return c.Tier == w.Tier && e.takes(c) })
	})
}

func (e *eviction) skip(why string) {
	if len(e.out.SkipReasons) < maxSkipReasons {
		e.out.SkipReasons = append(e.out.SkipReasons, why)
	}
}

// release drops the pins below an inode that no file needs. It returns true if it has added a skip reason for a
// pin that remains.
func (e *eviction) release(ctx context.Context, v *volumes.Volume, top fsapi.Ino) (explained bool) {
	pins, err := e.upkeep.DropUnwantedCopies(ctx, v.ID, top)
	if err != nil {
		e.skip(fmt.Sprintf("data in %s is not laid out as its policy asks yet: %v", v.PathOf(ctx, top), err))
		return true
	}
	for _, p := range pins {
		if e.pinned(&fsapi.Segment{Want: p.Copies}, p.Want) {
			explained = true
			e.skip(fmt.Sprintf("%s shares its content with %s, which has copies=%s: change that policy, or remove that file",
				v.PathOf(ctx, p.File), v.PathOf(ctx, p.SharedWith), copiesText(p.Copies)))
		}
	}
	return explained
}

// segment evicts the copies of a segment that may go.
func (e *eviction) segment(ctx context.Context, s *fsapi.Segment) {
	for _, w := range s.Want { // first for all tiers, or one would get the copy that another gives up
		if e.takes(w) {
			upkeep.KeepEvicted(ctx, e.upkeep, s, w.Tier)
		}
	}
	for _, w := range s.Want {
		if !e.takes(w) || s.FindCopy(w) == nil {
			continue
		}
		var err error
		if len(s.PendingCopies()) > 0 { // the copy that stays may be among them
			err = e.upkeep.CompleteCopies(ctx, s.ID)
		}
		if refused := e.upkeep.Evict(ctx, s.ID, w.Tier); refused != nil {
			e.skip(errors.Join(refused, err).Error())
			continue
		}
		e.out.Copies++
		e.out.Bytes += s.Size
	}
}
