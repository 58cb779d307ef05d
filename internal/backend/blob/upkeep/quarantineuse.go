package upkeep

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// QuarantineGroup sums up the quarantined segments of one cause.
type QuarantineGroup struct {
	Cause    meta.QuarantineCause
	Segments int64
	Bytes    DriveBytes
	// Until is the earliest time at which the first of them is deleted; zero: they stay until they are released.
	Until time.Time
}

// QuarantineUse is what the quarantine holds.
type QuarantineUse struct {
	Groups []QuarantineGroup
	// HoldUntil is the end of the meta.UndoHold, or zero.
	HoldUntil time.Time
}

// BytesOn returns the space that it takes on a drive.
func (u *QuarantineUse) BytesOn(id fsapi.DriveID) (bytes int64) {
	for _, g := range u.Groups {
		bytes += g.Bytes[id]
	}
	return bytes
}

// Advice returns a sentence for the owner of a full store, or "" if the quarantine takes no space and will take none.
func (u *QuarantineUse) Advice() string {
	var bytes int64
	for _, g := range u.Groups {
		for _, n := range g.Bytes {
			bytes += n
		}
	}
	switch {
	case !u.HoldUntil.IsZero():
		return "Data from before the last rollback or recovery is kept for an undo, so deleting it frees no space until you run 'strake quarantine release'."
	case bytes > 0:
		return units.FormatSize(bytes) + " are in quarantine: 'strake quarantine list' shows why, and how to release them."
	}
	return ""
}

// isDue reports whether a sweep may find something to end at the time now.
func (u *QuarantineUse) isDue(now time.Time) bool {
	passed := func(t time.Time) bool { return !t.IsZero() && !t.After(now) }
	return passed(u.HoldUntil) || slices.ContainsFunc(u.Groups, func(g QuarantineGroup) bool { return passed(g.Until) })
}

// quarantineCache spares status a scan of the quarantine records. Safe for concurrent use.
type quarantineCache struct {
	valid  atomic.Bool
	rescan atomic.Bool // a sweep has ended, so the next result must be exact
	mu     sync.Mutex
	use    QuarantineUse // guarded by mu
	at     time.Time     // of the scan; guarded by mu
}

// quarantineCacheAge bounds how long a follower, which changes nothing itself, shows an old result.
const quarantineCacheAge = time.Hour

// largeQuarantine is the number of records from which they are scanned at most once a minute while they change.
const largeQuarantine = 10_000

func (c *quarantineCache) invalidate() { c.valid.Store(false) }

// QuarantineUse returns what the sweeps have found so far, and the dead bytes of the recorded segments that are kept. The
// caller must not modify it. Safe for concurrent use.
func (gc *collector) QuarantineUse(ctx context.Context) (QuarantineUse, error) {
	use, err := gc.cachedQuarantine(ctx)
	if err != nil || len(use.Groups) == 0 && use.HoldUntil.IsZero() {
		return use, err
	}
	use.Groups = slices.Clone(use.Groups)
	err = gc.index.read(ctx, func() {
		for cause, bytes := range gc.index.keptSum {
			maps.DeleteFunc(bytes, func(_ fsapi.DriveID, n int64) bool { return n == 0 })
			if len(bytes) == 0 {
				continue
			}
			i := slices.IndexFunc(use.Groups, func(g QuarantineGroup) bool { return g.Cause == cause })
			if i < 0 {
				i, use.Groups = len(use.Groups), append(use.Groups, QuarantineGroup{Cause: cause, Until: use.HoldUntil})
			}
			sum := maps.Clone(bytes)
			sum.Add(1, use.Groups[i].Bytes)
			use.Groups[i].Bytes = sum
		}
	})
	return use, err
}

func (gc *collector) cachedQuarantine(ctx context.Context) (QuarantineUse, error) {
	c, now := &gc.quarantineUse, gc.o.Clock.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	isLarge := slices.ContainsFunc(c.use.Groups, func(g QuarantineGroup) bool { return g.Segments > largeQuarantine })
	if !c.rescan.Swap(false) && isLarge && isRecent(now, c.at, time.Minute) {
		return c.use, nil
	}
	if c.valid.Swap(true) && isRecent(now, c.at, quarantineCacheAge) {
		return c.use, nil
	}
	use, err := gc.scanQuarantine(ctx)
	if c.use, c.at = use, now; err != nil {
		c.invalidate()
		c.rescan.Store(true)
	}
	return use, err
}

func (gc *collector) scanQuarantine(ctx context.Context) (use QuarantineUse, err error) {
	t, err := gc.o.Meta.Timeline(ctx)
	if err != nil {
		return use, err
	}
	if t.Hold.Active() {
		use.HoldUntil = t.Hold.Since.Add(QuarantineTime)
	}
	err = gc.o.Meta.Quarantined(ctx, func(_ fsapi.SegmentID, q meta.Quarantine) {
		var until time.Time
		if expires(&q) {
			until = quarantineStart(&q, t.Hold).Add(QuarantineTime)
		}
		i := slices.IndexFunc(use.Groups, func(g QuarantineGroup) bool { return g.Cause == q.Cause && g.Until.IsZero() == until.IsZero() })
		if i < 0 {
			i, use.Groups = len(use.Groups), append(use.Groups, QuarantineGroup{Cause: q.Cause, Bytes: DriveBytes{}, Until: until})
		}
		g := &use.Groups[i]
		g.Segments++
		g.Bytes.Add(1, q.Bytes)
		if until.Before(g.Until) {
			g.Until = until
		}
	})
	return use, err
}

// keptSet has the recorded segments that would go into quarantine if they died. Their dead bytes are not free space, and
// compacting them would only take more. It is immutable, and nil is empty.
type keptSet struct {
	hold    meta.UndoHold
	adopted map[fsapi.SegmentID]meta.QuarantineCause
}

func (k *keptSet) has(id fsapi.SegmentID) bool {
	return k != nil && (k.hold.Covers(id) || k.adopted[id] != "")
}

// cause returns why a segment of the set is kept.
func (k *keptSet) cause(id fsapi.SegmentID) meta.QuarantineCause {
	return cmp.Or(k.adopted[id], meta.CauseRollback)
}

func loadKeptSet(ctx context.Context, m Meta) (*keptSet, error) {
	t, err := m.Timeline(ctx)
	if err != nil {
		return nil, err
	}
	k := &keptSet{hold: t.Hold, adopted: map[fsapi.SegmentID]meta.QuarantineCause{}}
	err = m.Quarantined(ctx, func(id fsapi.SegmentID, q meta.Quarantine) {
		if q.Cause != meta.CauseForeign && !k.hold.Covers(id) {
			k.adopted[id] = q.Cause
		}
	})
	return k, err
}
