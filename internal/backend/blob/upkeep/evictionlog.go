package upkeep

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// evictedSetting, with a segment's ID, names an empty setting: the owner has evicted its warm copy.
const evictedSetting = "tiering/evicted/"

// evictionLog remembers the evictions from the warm tier that catching up must not undo. Safe for concurrent use.
type evictionLog struct {
	*sharedState
	last atomic.Int64 // of the last eviction, or of the start, in Unix nanoseconds

	mu        sync.Mutex
	requested map[fsapi.SegmentID]bool // mirrors evictedSetting; nil until it is read; guarded by mu
	changes   uint64                   // of requested; guarded by mu

	pruned         time.Time // owned by prune
	prunedActivity uint64    // likewise
}

// KeepEvicted records that the owner wants a segment off a tier, so that catching up does not bring it back. Call it before
// Evict, and also if the tier has no copy yet. It lasts until the data is promoted or rewritten. A failure is only logged:
// the owner may be evicting because the metadata's disk is full.
func KeepEvicted(ctx context.Context, u *Upkeep, s *fsapi.Segment, tier string) {
	if tier != catchUpTier || !slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool { return w.Tier == tier && w.Evictable }) {
		return
	}
	known, err := u.evictions.has(ctx, s.ID)
	if err == nil && !known {
		u.evictions.set(s.ID, true)
		err = u.o.Meta.PutSetting(ctx, evictedSetting+s.ID.String(), []byte{})
	}
	if err != nil {
		u.o.Log.Warn("cannot record an eviction: the copy may come back", "segment", s.ID, "tier", tier, "err", err)
	}
}

func (e *evictionLog) set(id fsapi.SegmentID, requested bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.changes++; requested {
		e.requested[id] = true
	} else {
		delete(e.requested, id)
	}
}

// version reads the settings if it has not yet, and returns a number that grows with each change.
func (e *evictionLog) version(ctx context.Context) (uint64, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.requested != nil {
		return e.changes, nil
	}
	ids := map[fsapi.SegmentID]bool{}
	err := e.o.Meta.Settings(ctx, evictedSetting, func(name string, _ []byte) bool {
		if id, err := fsapi.ParseSegmentID(strings.TrimPrefix(name, evictedSetting)); err == nil {
			ids[id] = true
		}
		return true
	})
	if err == nil {
		e.requested = ids
	}
	return e.changes, err
}

// view calls fn with the segments that the owner has evicted. version must have succeeded before.
func (e *evictionLog) view(fn func(requested map[fsapi.SegmentID]bool)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	fn(e.requested)
}

// has reports whether the owner has evicted a segment.
func (e *evictionLog) has(ctx context.Context, id fsapi.SegmentID) (found bool, err error) {
	if _, err = e.version(ctx); err == nil {
		e.view(func(requested map[fsapi.SegmentID]bool) { found = requested[id] })
	}
	return found, err
}

// prune forgets the segments that have been deleted. It looks once a day at most, if the store has changed.
// Not for concurrent use with itself.
func (e *evictionLog) prune(ctx context.Context) error {
	now, activity := e.o.Clock.Now(), e.activity()
	if !e.pruned.IsZero() && (activity == e.prunedActivity || isRecent(now, e.pruned, idleRecheck)) {
		return nil
	}
	if _, err := e.version(ctx); err != nil {
		return err
	}
	e.pruned, e.prunedActivity = now, activity
	var ids []fsapi.SegmentID
	e.view(func(requested map[fsapi.SegmentID]bool) { ids = slices.Collect(maps.Keys(requested)) })
	for _, id := range ids {
		if _, err := e.o.Meta.Segment(ctx, id); err == nil {
			continue
		} else if ignoreNotExist(err) != nil {
			return err
		}
		if err := e.forget(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// forget undoes KeepEvicted.
func (e *evictionLog) forget(ctx context.Context, id fsapi.SegmentID) error {
	known, err := e.has(ctx, id)
	if err != nil || !known {
		return err
	}
	if err = ignoreNotExist(e.o.Meta.DeleteSetting(ctx, evictedSetting+id.String())); err == nil {
		e.set(id, false)
	}
	return err
}
