package volumes

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// KeptDays is how many daily snapshots never give way. Ransomware that rewrites every file fills the store just as
	// new files do, and must not push out the last good state. A failed write can be repeated; a lost file cannot.
	KeptDays = 7
	// shortDivisor says when space is short: less than this part of it is free.
	shortDivisor = 10
	// gaveWayShown is how long status reports that snapshots were deleted early.
	gaveWayShown = 24 * time.Hour
)

// gaveWay records the snapshots that were deleted early in one shortage.
type gaveWay struct {
	Last  time.Time `json:"last"`
	Count int       `json:"count"`
	Bytes int64     `json:"bytes"` // that they held
}

// giveWay deletes scheduled snapshots of a volume while space is short, if its schedule asks for that. It returns what
// the owner must be told.
func (sc *scheduler) giveWay(ctx context.Context, v *Volume) (found []problem.Problem, err error) {
	sc.changing.Lock()
	defer sc.changing.Unlock()
	s, err := sc.load(ctx, v.ID)
	if err != nil || !s.GivesWay {
		return nil, err
	}
	now, name := sc.o.Clock.Now(), v.Name()
	if now.Sub(s.GaveWay.Last).Abs() > gaveWayShown {
		s.GaveWay = gaveWay{}
	}
	free, lack, err := sc.shortage(ctx, v)
	// Deleted data is free only after the delay of GC. Judging sooner would delete more than is needed.
	if gc := &sc.o.Config.GC; err == nil && lack > 0 && now.Sub(s.GaveWay.Last).Abs() > gc.Delay+3*gc.Interval {
		var list []vfs.Snapshot
		list, err = v.Local.Snapshots(ctx)
		spare, kept := splitSpare(list, sc.o.Meta.Ages().Earliest())
		switch {
		case worthDeleting(spare, free):
			err = sc.deleteEarly(ctx, v, &s, spare, lack)
		case worthDeleting(kept, free):
			found = append(found, problem.New("snapshots_hold_space", problem.Warning, name,
				"volume %s has %s left, and its last daily snapshots hold %s that it no longer has. They are not deleted for space", name, units.FormatSize(free), units.FormatSize(held(kept))).
				WithAdvice("If you did not change or delete that much, suspect ransomware: %s lists the changes. Otherwise add a drive, or run %s on the server.",
					shell.Inline("strake snapshot diff %s --volume %s", kept[0].Name, name), shell.Inline("strake snapshot remove %s --volume %s", kept[0].Name, name)))
		}
	}
	if g := s.GaveWay; g.Count > 0 {
		found = append(found, problem.New("snapshots_gave_way", problem.Warning, name,
			"space ran short, so the oldest scheduled snapshots of volume %s were deleted early: %d with %s", name, g.Count, units.FormatSize(g.Bytes)).
			WithAdvice("If you did not write that much, suspect ransomware: the last %d daily snapshots are kept. Otherwise add a drive, or delete files.", KeptDays))
	}
	return found, err
}

// shortage returns the bytes that still fit into a volume, and how many more must be free to end a shortage. Drives that
// are away or cannot hold the volume's copies are no shortage: deleting snapshots would not help.
func (sc *scheduler) shortage(ctx context.Context, v *Volume) (free, lack int64, err error) {
	ds := sc.o.Drives
	_, p, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
	if err == nil {
		err = ds.RefreshCapacity(ctx, ds.Awake())
	}
	if err != nil {
		return 0, 0, err
	}
	free = drives.UnknownCapacity
	for _, c := range p.Copies { // each tier by itself: a large one must not make a small one look full
		stored, known := drives.StoredOn(ctx, ds, c)
		room, err := ds.LastAvailable(ctx, []policy.Copy{c})
		if err != nil || !known {
			return 0, 0, err
		}
		if !c.Evictable {
			free, lack = min(free, room.AllCopies), max(lack, room.AllCopies/shortDivisor+stored/shortDivisor-room.AllCopies)
		}
	}
	return free, lack, nil
}

// splitSpare returns the snapshots that may give way, and the scheduled ones that may not. Both keep the order of list,
// but undo snapshots come first: those that users cause must not push out the scheduled ones. On its first day an undo
// snapshot is in neither list, because it may have the only copy of what its restore has replaced.
func splitSpare(list []vfs.Snapshot, now time.Time) (spare, kept []vfs.Snapshot) {
	var slots []time.Time
	var scheduled []vfs.Snapshot
	for _, s := range list {
		if t, ok := policy.ParseSlotName(s.Name); ok && s.Auto && !s.Deleting {
			slots, scheduled = append(slots, t), append(scheduled, s)
		} else if s.IsUndo() && !s.Deleting && now.Sub(s.Created) >= undoProtected {
			spare = append(spare, s)
		}
	}
	surplus := policy.Schedule{Daily: KeptDays}.Surplus(slots, now)
	for i, s := range scheduled {
		if slices.ContainsFunc(surplus, slots[i].Equal) {
			spare = append(spare, s)
		} else {
			kept = append(kept, s)
		}
	}
	return spare, kept
}

func held(list []vfs.Snapshot) (bytes int64) {
	for i := range list {
		bytes += list[i].Held
	}
	return bytes
}

// worthDeleting reports whether snapshots hold a notable amount beside the free bytes. A store that is nearly full of
// live files keeps its history.
func worthDeleting(list []vfs.Snapshot, free int64) bool { return held(list) > free/shortDivisor }

// deleteEarly deletes snapshots in their order until they held lack bytes, and records that in s. REQUIRES
// sc.changing.
func (sc *scheduler) deleteEarly(ctx context.Context, v *Volume, s *Schedule, spare []vfs.Snapshot, lack int64) (err error) {
	for ; lack > 0 && held(spare) > 0; spare = spare[1:] {
		old := &spare[0]
		if err = v.Local.DeleteSnapshot(ctx, Admin, old.Name); err != nil {
			break
		}
		sc.o.Log.Warn("deleted a scheduled snapshot early, because space is short", "volume", v.Name(), "snapshot", old.Name, "bytes", old.Held)
		s.GaveWay = gaveWay{Last: sc.o.Clock.Now(), Count: s.GaveWay.Count + 1, Bytes: s.GaveWay.Bytes + old.Held}
		lack -= old.Held
	}
	return errors.Join(IgnoreNotExist(err), sc.o.Meta.PutSettingJSON(ctx, scheduleSetting(v.ID), s))
}
