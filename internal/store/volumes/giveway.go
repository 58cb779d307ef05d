package volumes

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

const (
	// KeptDays is how many daily snapshots never give way. Ransomware that rewrites every file fills the store just as
	// new files do, and must not push out the last good state. A failed write can be repeated; a lost file cannot.
	KeptDays = 7
	// Space counts as short when less than 1/shortDivisor of it is free.
	shortDivisor = 10
	// gaveWayShown is how long status reports that snapshots or files were deleted early.
	gaveWayShown = 24 * time.Hour
)

// gaveWay records the snapshots, or the files of the trash, that were deleted early in one shortage.
type gaveWay struct {
	Last  time.Time `json:"last"`
	Count int       `json:"count"`
	Bytes int64     `json:"bytes"` // that the snapshots held
}

func (g *gaveWay) isShown(now time.Time) bool {
	return g.Count > 0 && now.Sub(g.Last).Abs() <= gaveWayShown
}

func (g *gaveWay) add(now time.Time, count int, bytes int64) {
	if !g.isShown(now) {
		*g = gaveWay{}
	}
	*g = gaveWay{now, g.Count + count, g.Bytes + bytes}
}

// unfrozenVolumes returns the volumes that are not frozen.
func (s *Space) unfrozenVolumes() []*Volume {
	return slices.DeleteFunc(s.volumes.All(), func(v *Volume) bool { return local.Deleted{FS: v.Local}.IsFrozen() })
}

func (s *Space) trashCursor(v *Volume) *trashCursor {
	return &trashCursor{Expendable: meta.Expendable{Store: s.o.Meta, Volume: v.ID}, v: v}
}

// eachExpendable calls fn for each chunk reference of a volume's spare snapshots, and of its trash beyond the floor if that
// gives way. It returns a cursor at the end of the trash, and the bytes that the trashed files use.
func (s *Space) eachExpendable(ctx context.Context, v *Volume, spare []vfs.Snapshot, floor *trashFloor, fn func(meta.ExpendableRef)) (c *trashCursor, trash int64, err error) {
	c = s.trashCursor(v)
	c.Spare = snapshotIDs(spare)
	for _, id := range c.Spare {
		if err := c.OfSnapshot(ctx, id, fn); err != nil {
			return c, 0, err
		}
	}
	if s.o.Config.GC.TrashGivesWay {
		trash, err = c.readRest(ctx, floor, fn)
	}
	return c, trash, err
}

// gain is a number of bytes in a segment that become garbage if all of holders are deleted.
type gain struct {
	segment fsapi.SegmentID
	bytes   int64
	holders []holder
}

// deletionPlan selects the holders to delete in a shortage. It chooses a holder only if that frees space on a
// drive that lacks it, so that no data is deleted to no effect.
type deletionPlan struct {
	s        *Space
	sh       *shortage
	shared   sharedChunks
	gains    []gain // not yet processed by choose
	segments map[fsapi.SegmentID]*plannedSegment
	chosen   map[holder]bool
}

type plannedSegment struct {
	fsapi.Segment
	live    int64    // bytes that remain
	waiting []holder // not chosen yet, because they free too little of the segment
}

func (s *Space) newPlan(sh *shortage) *deletionPlan {
	return &deletionPlan{s: s, sh: sh, shared: sharedChunks{}, segments: map[fsapi.SegmentID]*plannedSegment{}, chosen: map[holder]bool{}}
}

// addRef counts a reference, and queues a gain if it was the last one of its chunk.
func (p *deletionPlan) addRef(r meta.ExpendableRef, h holder) {
	holders := p.shared.addRef(r, h)
	if n := len(p.gains) - 1; n >= 0 && p.gains[n].segment == r.Loc.Segment && slices.Equal(p.gains[n].holders, holders) {
		p.gains[n].bytes += int64(r.Loc.Length)
	} else if holders != nil {
		p.gains = append(p.gains, gain{r.Loc.Segment, int64(r.Loc.Length), holders})
	}
}

// choose consumes the queued gains in order, and adds the holders of the useful ones to p.chosen. It returns true
// once further deletions would not help.
func (p *deletionPlan) choose(ctx context.Context) (met bool, err error) {
	for ; len(p.gains) > 0 && !met; p.gains = p.gains[1:] {
		g, freer := p.gains[0], p.s.o.Upkeep.Space
		seg := p.segments[g.segment]
		if seg == nil {
			rec, live, err := p.s.o.Meta.SegmentState(ctx, g.segment)
			if err != nil { // if it was compacted meanwhile, the next round finds its data
				return false, err
			}
			seg = &plannedSegment{Segment: rec.Segment, live: live}
			p.segments[g.segment] = seg
		}
		more := upkeep.DriveBytes{}
		more.Add(-1, freer.GarbageOf(&p.sh.Shortage, &seg.Segment, seg.live))
		seg.live, seg.waiting = max(seg.live-g.bytes, 0), append(seg.waiting, g.holders...)
		more.Add(1, freer.GarbageOf(&p.sh.Shortage, &seg.Segment, seg.live))
		if helps := p.sh.Plan(more); !helps {
			// These holders stay, unless later ones free enough of the same segment.
			continue
		}
		for _, h := range seg.waiting {
			p.chosen[h] = true
		}
		seg.waiting = nil
		met = p.sh.IsMet() || len(p.sh.Drives()) == 0
	}
	return met, nil
}

// freeTrash purges the oldest deletions of any volume. It keeps the floor, and the deletions whose space would not help.
func (s *Space) freeTrash(ctx context.Context, sh *shortage) (freed bool, err error) {
	if !s.o.Config.GC.TrashGivesWay {
		return false, nil
	}
	vols, planned := s.unfrozenVolumes(), maps.Clone(sh.Planned)
	return s.floor.try(ctx, s, vols, s.storeScale(), func(floor *trashFloor) (bool, error) {
		sh.Planned = maps.Clone(planned)
		return s.freeTrashBeyond(ctx, sh, vols, floor)
	})
}

func (s *Space) freeTrashBeyond(ctx context.Context, sh *shortage, vols []*Volume, floor *trashFloor) (freed bool, err error) {
	var cursors []*trashCursor
	for _, v := range vols {
		cursors = append(cursors, s.trashCursor(v))
	}
	p := s.newPlan(sh)
	var newest time.Time // of the entries that may be chosen
	for met := false; !met; {
		cursors = slices.DeleteFunc(cursors, func(c *trashCursor) bool {
			ok, failed := c.fill(ctx)
			err = cmp.Or(err, failed)
			return !ok
		})
		if err != nil || len(cursors) == 0 {
			break
		}
		c := slices.MinFunc(cursors, func(a, b *trashCursor) int { return a.page[0].Deleted.Compare(b.page[0].Deleted) })
		h, deleted := holder{v: c.v, ino: c.page[0].Ino}, c.page[0].Deleted
		inFloor, failed := floor.has(ctx, c, false)
		if failed != nil {
			return false, failed
		}
		c.page = c.page[1:]
		if inFloor {
			// The newest deletions stay, even if writes then fail.
			continue
		}
		if open, _ := (local.Deleted{FS: c.v.Local}).InUse(h.ino); open {
			// Purging it would free nothing yet.
			continue
		}
		newest = deleted
		if _, err := c.OfTrashed(ctx, h.ino, func(r meta.ExpendableRef) { p.addRef(r, h) }); err != nil {
			return false, err
		}
		if met, err = p.choose(ctx); err != nil {
			return false, err
		}
	}
	if err != nil || !sh.helps() {
		return false, err
	}
	chosen := map[*Volume][]fsapi.Ino{}
	for h := range p.chosen {
		chosen[h.v] = append(chosen[h.v], h.ino)
	}
	for v, list := range chosen {
		n, failed := local.Deleted{FS: v.Local}.PurgeWhole(ctx, list, floor.scale.weigh(ctx))
		err = cmp.Or(err, failed)
		if n > 0 { // the owner must learn of a partial purge, too
			s.counter.notePurged(newest)
			noteErr := s.noteTrash(ctx, v, n)
			freed, err = true, cmp.Or(err, noteErr)
		}
	}
	return freed, err
}

// quotaPurger makes a volume's trash give way to the volume's quota.
type quotaPurger struct {
	s      *Space
	vol    fsapi.VolumeID
	inodes bool // all amounts are numbers of files with content, instead of bytes
	// The last full scan found less than tooMany in the trash, when meta.Trackers.TrashWrites equalled writes. Caching
	// that saves a scan for each refused write. tooMany is 0 before such a scan. Owned by s.freeing.
	tooMany int64
	writes  uint64
	limit   int64      // of the last call; owned by s.freeing
	floor   floorCache // owned by s.freeing
}

// purge implements local.Options.PurgeTrash and PurgeTrashInodes.
func (q *quotaPurger) purge(ctx context.Context, amount, limit int64, dryRun bool) (bool, error) {
	s, v := q.s, q.s.volumes.ByID(q.vol)
	if v == nil || !s.isActive() {
		return false, nil
	}
	err := s.freeing.run(ctx, nil, func(ctx context.Context) error {
		list, err := q.choose(ctx, v, amount, limit)
		if err != nil || dryRun {
			return err
		}
		weigh := quotaScale(limit).weigh(ctx)
		if q.inodes {
			weigh = func(*meta.TrashedInode) (float64, error) { return floorDivisor / float64(limit), nil }
		}
		n, err := local.Deleted{FS: v.Local}.PurgeWhole(ctx, list, weigh)
		noteErr := s.noteTrash(ctx, v, n) // the owner must learn of a partial purge, too
		return cmp.Or(err, noteErr)
	})
	if errors.Is(err, errExhausted) || errors.Is(err, fsapi.Busy) {
		return false, nil
	}
	return err == nil, err
}

// choose returns the oldest closed files beyond the floor that together use amount, plus a margin if possible. It returns
// errExhausted if they use less than amount. A quota of inodes has no floor.
func (q *quotaPurger) choose(ctx context.Context, v *Volume, amount, limit int64) (list []fsapi.Ino, err error) {
	if limit != q.limit {
		q.limit, q.tooMany, q.floor = limit, 0, floorCache{}
	}
	writes := q.s.o.Meta.Trackers().TrashWrites()
	if q.tooMany > 0 && amount >= q.tooMany && writes == q.writes {
		return nil, errExhausted
	}
	var all int64
	oldest := func(floor *trashFloor) (bool, error) {
		var closed int64
		list, all = nil, 0
		for c := q.s.trashCursor(v); closed < amount+min(limit/marginDivisor, local.MaxSpaceMargin); c.page = c.page[1:] {
			if ok, err := c.fill(ctx); !ok {
				return closed >= amount && err == nil, err
			}
			if stays, err := floor.has(ctx, c, false); err != nil {
				return false, err
			} else if stays {
				continue
			}
			ino := c.page[0].Ino
			used, err := c.OfTrashed(ctx, ino, func(meta.ExpendableRef) {})
			if q.inodes {
				used = min(used, 1)
			}
			if all += used; err != nil {
				return false, err
			}
			if open, _ := (local.Deleted{FS: v.Local}).InUse(ino); !open && used > 0 {
				closed, list = closed+used, append(list, ino)
			}
		}
		return true, nil
	}
	var enough bool
	if q.inodes {
		enough, err = oldest(nil)
	} else {
		enough, err = q.floor.try(ctx, q.s, []*Volume{v}, quotaScale(limit), oldest)
	}
	if !enough && err == nil {
		q.tooMany, q.writes, err = all+1, writes, errExhausted
	}
	return list, err
}

// trashGaveWaySetting holds Space.gaveWay as JSON, so that a restart or a failover does not lose the notice.
const trashGaveWaySetting = "trash.gave-way"

// noteTrash records that files were purged early; with count 0 it only loads the record. REQUIRES s.freeing.
func (s *Space) noteTrash(ctx context.Context, v *Volume, count int) error {
	all, now := map[fsapi.VolumeID]gaveWay{}, s.o.Clock.Now()
	_, err := s.o.Meta.SettingJSON(ctx, trashGaveWaySetting, "the record of files that left the trash early", &all)
	if count > 0 {
		maps.DeleteFunc(all, func(_ fsapi.VolumeID, g gaveWay) bool { return !g.isShown(now) })
		g := all[v.ID]
		if g.Count == 0 {
			s.o.Log.Warn("space is short: the oldest files leave the trash early", "volume", v.Name())
		}
		g.add(now, count, 0)
		all[v.ID] = g
		err = s.o.Meta.PutSettingJSON(ctx, trashGaveWaySetting, all)
	}
	s.gaveWay.Store(&all)
	return err
}

// trashProblems reports that files have left a volume's trash early.
func (s *Space) trashProblems(v *Volume) []problem.Problem {
	g := (*s.gaveWay.Load())[v.ID]
	if !g.isShown(s.o.Clock.Now()) {
		return nil
	}
	return []problem.Problem{problem.New("trash_gave_way", problem.Warning, v.Name(),
		"space ran short, so the oldest files in the trash of volume %s were deleted early: %d so far", v.Name(), g.Count).
		WithAdvice("To keep deleted files longer, add a drive, or raise the quota of the volume or bucket. For a folder that needs no trash, run 'strake policy set PATH trash=off'. To refuse writes instead, set gc.trash_gives_way = false. This warning ends after a day.")}
}

// freeSnapshots deletes spare snapshots, in the order of splitSpare. It keeps those whose space would not help.
func (s *Space) freeSnapshots(ctx context.Context, sh *shortage) (freed bool, err error) {
	sc, p, vols := &s.volumes.scheduled, s.newPlan(sh), s.unfrozenVolumes()
	spare, err := s.spareSnapshots(ctx, vols)
	for _, v := range vols {
		if len(spare[v]) > 0 { // freeTrash has just measured the floor
			_, _, err = s.eachExpendable(ctx, v, spare[v], s.floor.last, func(r meta.ExpendableRef) { p.addRef(r, holder{v: v, oldest: r.Oldest, newest: r.Newest}) })
		}
		if err != nil {
			return false, err
		}
	}
	// Gains are ranked by the newest snapshot that they require deleting. Those that require none have rank 0 and are
	// skipped, because freeTrash has considered them.
	rank := func(g gain) (at int64) {
		for _, h := range g.holders {
			for _, snap := range spare[h.v] {
				if h.has(snap) && snap.IsUndo() {
					at = max(at, snap.Created.Unix()) // in seconds, so that undo snapshots rank before all scheduled ones
				} else if h.has(snap) {
					at = max(at, snap.Created.UnixNano())
				}
			}
		}
		return at
	}
	byRank := map[int64][]gain{}
	for _, g := range p.gains {
		if at := rank(g); at > 0 {
			byRank[at] = append(byRank[at], g)
		}
	}
	p.gains = nil
	for _, at := range slices.Sorted(maps.Keys(byRank)) {
		p.gains = append(p.gains, byRank[at]...)
	}
	if _, err := p.choose(ctx); err != nil || !sh.helps() {
		return false, err
	}
	for h := range p.chosen {
		deleted, failed := sc.deleteEarly(ctx, h)
		freed, err = freed || deleted, cmp.Or(err, failed)
	}
	return freed, err
}

func (h holder) has(s vfs.Snapshot) bool { return h.oldest <= s.ID && s.ID <= h.newest }

// spare returns the snapshots of a volume that give way, unless they are in the floor.
func (sc *scheduler) spare(ctx context.Context, v *Volume) ([]vfs.Snapshot, error) {
	if s, err := sc.load(ctx, v.ID); err != nil || !s.GivesWay {
		return nil, err
	}
	list, err := v.Local.Snapshots(ctx)
	now := sc.o.Meta.Ages()
	spare, _ := splitSpare(list, now)
	return slices.DeleteFunc(spare, func(s vfs.Snapshot) bool { return now.Earliest().Before(s.Until) }), err
}

// snapshotProblems warns if snapshots of a volume were deleted early, or if space is short and the snapshots that
// never give way hold a significant amount.
func (s *Space) snapshotProblems(ctx context.Context, v *Volume, schedule *Schedule) (found []problem.Problem, err error) {
	if !schedule.GivesWay {
		return nil, nil
	}
	name := v.Name()
	free, short, err := s.isShort(ctx, v)
	if short {
		var list []vfs.Snapshot
		list, err = v.Local.Snapshots(ctx)
		if _, kept := splitSpare(list, s.o.Meta.Ages()); held(kept) > free/shortDivisor {
			found = append(found, problem.New("snapshots_hold_space", problem.Warning, name,
				"volume %s has %s left, and its last daily snapshots hold %s that it no longer has. They are not deleted for space",
				name, units.FormatSize(free), units.FormatSize(held(kept))).
				WithAdvice("If you did not change or delete that much, suspect ransomware: %s lists the changes. Otherwise add a drive, or run %s on the server.",
					shell.Inline("strake snapshot diff %s --volume %s", kept[0].Name, name),
					shell.Inline("strake snapshot remove %s --volume %s", kept[0].Name, name)))
		}
	}
	if g := schedule.GaveWay; g.isShown(s.o.Clock.Now()) {
		found = append(found, problem.New("snapshots_gave_way", problem.Warning, name,
			"space ran short, so the oldest scheduled snapshots of volume %s were deleted early: %d with %s", name, g.Count, units.FormatSize(g.Bytes)).
			WithAdvice("If you did not write that much, suspect ransomware: the last %d daily snapshots are kept. Otherwise add a drive, or delete files.",
				KeptDays))
	}
	return found, err
}

// isShort reports whether a volume is short of space and, if so, how many bytes still fit. It returns false if a
// drive is unreachable.
func (s *Space) isShort(ctx context.Context, v *Volume) (free int64, short bool, err error) {
	ds := s.o.Drives
	_, p, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
	if err != nil {
		return 0, false, err
	}
	if err := ds.RefreshCapacity(ctx, ds.Awake()); err != nil {
		return 0, false, err
	}
	f, err := drives.NewForecast(ctx, ds, p.Copies)
	little := f.Size(ctx)/shortDivisor + 1
	if full, unreachable := f.Short(ctx, little); err != nil || len(full) == 0 || unreachable != "" {
		return 0, false, err
	}
	room, err := s.Offer(ctx, p.Copies)
	return room.AllCopies, err == nil && room.AllCopies < little, err
}

// splitSpare returns the snapshots that may give way, and the scheduled ones that may not. Both keep the order of list,
// but undo snapshots come first: those that users cause must not push out the scheduled ones. On its first day an undo
// snapshot is in neither list, because it may have the only copy of what its restore has replaced.
func splitSpare(list []vfs.Snapshot, now age.Reading) (spare, kept []vfs.Snapshot) {
	var slots []time.Time
	var scheduled []vfs.Snapshot
	for _, s := range list {
		if t, ok := policy.ParseSlotName(s.Name); ok && s.Auto && !s.Deleting {
			slots, scheduled = append(slots, t), append(scheduled, s)
		} else if s.IsUndo() && !s.Deleting && now.Since(s.Created) >= undoProtected {
			spare = append(spare, s)
		}
	}
	surplus := policy.Schedule{Daily: KeptDays}.Surplus(slots, now.Earliest())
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

// deleteEarly deletes the snapshots of h that still give way, and records that in the schedule.
func (sc *scheduler) deleteEarly(ctx context.Context, h holder) (deleted bool, err error) {
	sc.changing.Lock()
	defer sc.changing.Unlock()
	s, err := sc.load(ctx, h.v.ID)
	if err != nil {
		return false, err
	}
	spare, err := sc.spare(ctx, h.v)
	for _, old := range spare {
		if !h.has(old) {
			continue
		}
		if err = h.v.Local.DeleteSnapshot(ctx, Admin, old.Name); err != nil {
			break
		}
		sc.o.Log.Warn("deleted a scheduled snapshot early, because space is short", "volume", h.v.Name(), "snapshot", old.Name, "bytes", old.Held)
		s.GaveWay.add(sc.o.Clock.Now(), 1, old.Held)
		deleted = true
	}
	if deleted {
		err = errors.Join(err, sc.o.Meta.PutSettingJSON(ctx, scheduleSetting(h.v.ID), s))
	}
	return deleted, err
}
