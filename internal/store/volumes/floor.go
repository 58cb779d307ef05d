package volumes

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs"
)

// The newest history has a floor: it never gives way, and statfs counts it as used (D30). Otherwise one file that is too
// large, or another program that fills a disk, would take all of it.
//
// The floor is a size and not an age. A recorder that deletes until statfs shows space would else delete everything.

// floorDivisor is the part of the store (1/10) that the newest deletions keep. The snapshots of protected schedules keep as
// much again. Under a volume's quota, its newest deletions keep that part of the quota.
const floorDivisor = 10

// floorScale returns the share of the floor that bytes with these copies take: 1 is all of it.
type floorScale func(ctx context.Context, copies []policy.Copy, bytes int64) (float64, error)

// weigh returns the argument of local.Deleted.PurgeWhole with which only a deletion that fits into the floor goes whole.
func (scale floorScale) weigh(ctx context.Context) func(*meta.TrashedInode) (float64, error) {
	return func(t *meta.TrashedInode) (float64, error) { return scale(ctx, t.Copies, t.Used) }
}

// storeScale measures data against the tiers that hold it, so that a large bucket does not let the floor fill a small disk.
// Not for concurrent use.
func (s *Space) storeScale() floorScale {
	var lastCopies []policy.Copy
	var size int64
	sizes := map[string]int64{}
	return func(ctx context.Context, copies []policy.Copy, bytes int64) (float64, error) {
		if !slices.Equal(copies, lastCopies) {
			key := policy.Copies(copies).String()
			if _, ok := sizes[key]; !ok {
				f, err := drives.NewForecast(ctx, s.o.Drives, copies)
				if err != nil {
					return 0, err
				}
				sizes[key] = f.Size(ctx)
			}
			lastCopies, size = copies, sizes[key]
		}
		if size <= 0 { // deleting cannot help
			return 0, nil
		}
		return float64(bytes) * floorDivisor / float64(size), nil
	}
}

// quotaScale measures data against a volume's quota.
func quotaScale(limit int64) floorScale {
	return func(_ context.Context, _ []policy.Copy, bytes int64) (float64, error) {
		return float64(bytes) * floorDivisor / float64(limit), nil
	}
}

// deletionKey identifies a deletion in any volume.
type deletionKey struct {
	vol fsapi.VolumeID
	meta.DeletionID
}

// trashFloor tells which deletions were in the floor at one time: the newest, for as long as they fit. One that is larger
// than the whole floor is passed over, so that deleting a failed copy does not push out the others. The room that they leave
// goes to the last files of the newest deletion that gives way file by file, and then to replaced content. Not for
// concurrent use.
type trashFloor struct {
	scale floorScale
	at    time.Time
	took  time.Duration
	// newest is the last deletion that was measured in each volume. It is later than at if the clock has been set back.
	newest map[fsapi.VolumeID]time.Time

	oldest  time.Time            // no older inode is in the floor
	cutoff  map[bool]time.Time   // by Replaced; single files that were deleted later are in it, unless decided has them
	decided map[deletionKey]bool // the other deletions in the floor, and the single files that are too large
	room    float64              // the share that is left
	bytes   map[fsapi.VolumeID]int64

	// One deletion can be in the floor in part: with the inodes that were deleted after splitAt.
	split   deletionKey
	splitAt time.Time
}

// floorPart is a run of inodes that the floor takes or leaves together.
type floorPart struct {
	newest time.Time
	share  float64
	bytes  int64
}

// floorCandidate is a deletion, or a run of small single files.
type floorCandidate struct {
	floorPart
	key      deletionKey
	alone    bool
	replaced bool
	early    bool        // it was found before the floor was full
	ended    time.Time   // as in meta.TrashedInode
	parts    []floorPart // of a deletion, newest first, until they exceed the floor
}

// add counts the next older inode.
func (c *floorCandidate) add(t *meta.TrashedInode, share float64) {
	if !c.alone && c.share <= 1 {
		if len(c.parts) == 0 || c.parts[len(c.parts)-1].share+share > maxRunShare {
			c.parts = append(c.parts, floorPart{newest: t.Deleted})
		}
		last := &c.parts[len(c.parts)-1]
		last.share, last.bytes = last.share+share, last.bytes+t.Used
	}
	c.share, c.bytes = c.share+share, c.bytes+t.Used
}

// maxRunShare is the share up to which files are counted together, to bound the memory.
const maxRunShare = 1.0 / 1024

// measureFloor reads the trash of some volumes from its newest entry, until the floor is full.
func (s *Space) measureFloor(ctx context.Context, vols []*Volume, scale floorScale) (*trashFloor, error) {
	f := &trashFloor{scale: scale, at: s.o.Clock.Now(), cutoff: map[bool]time.Time{}, decided: map[deletionKey]bool{}, room: 1, bytes: map[fsapi.VolumeID]int64{}}
	f.newest = map[fsapi.VolumeID]time.Time{}
	var list []*floorCandidate
	runs := map[bool]*floorCandidate{} // by replaced
	var sum float64                    // of the deletions that are not too large
	var until time.Time                // an early deletion may have inodes that are this old
	byKey := map[deletionKey]*floorCandidate{}
	err := s.eachNewest(ctx, vols, func(vol fsapi.VolumeID, t *meta.TrashedInode) (bool, error) {
		if sum > 1 && (until.IsZero() || t.Deleted.Before(until)) {
			return false, nil
		}
		if _, ok := f.newest[vol]; !ok {
			f.newest[vol] = t.Deleted
		}
		share, err := scale(ctx, t.Copies, t.Used)
		key := deletionKey{vol, t.Deletion}
		c, run := byKey[key], runs[t.Replaced]
		joinsRun := t.IsAlone() && run != nil && run.key.vol == vol && run.share+share <= maxRunShare
		switch {
		case joinsRun:
			// Small deletions of single files are weighed together.
			c = run
		case c == nil:
			c = &floorCandidate{floorPart: floorPart{newest: t.Deleted}, key: key, alone: t.IsAlone(), replaced: t.Replaced, early: sum <= 1, ended: t.Ended}
			list = append(list, c)
			if c.alone {
				runs[c.replaced] = c
			} else {
				// A deletion of several files ends the run.
				byKey[key], runs[c.replaced] = c, nil
			}
		}
		fillsFloor := func() bool { return c.share <= 1 && !c.replaced }
		if fillsFloor() {
			sum -= c.share
		}
		c.add(t, share)
		if fillsFloor() {
			sum += c.share
		}
		f.oldest = t.Deleted
		if c.early && !c.alone {
			until = t.Deleted.Add(-meta.DeletionSpan)
		}
		return true, err
	})
	if err != nil {
		return nil, err
	}
	tooLarge, next := f.admit(list, false)
	if tooLarge != nil {
		f.admitPart(tooLarge)
	} else if next != nil && !next.alone { // it may have been too large, until it gave way
		incomplete, err := s.isIncomplete(ctx, next)
		if err != nil {
			return nil, err
		}
		if incomplete {
			f.admitPart(next)
		}
	}
	if next != nil {
		f.room = 0
	}
	if _, next := f.admit(list, true); next != nil {
		f.room = 0
	}
	f.took = s.o.Clock.Now().Sub(f.at).Abs()
	return f, nil
}

// admit puts the candidates of one kind into the floor, for as long as they fit. It returns the newest folder or selection
// that it has passed over, and the candidate at which it has stopped. Either may be nil.
func (f *trashFloor) admit(list []*floorCandidate, replaced bool) (tooLarge, next *floorCandidate) {
	for _, c := range list {
		switch {
		case c.replaced != replaced:
		case c.share > 1:
			if f.decided[c.key] = false; tooLarge == nil && !c.alone {
				tooLarge = c
			}
		case c.share > f.room:
			f.cutoff[replaced] = c.newest
			return tooLarge, c
		default:
			f.bytes[c.key.vol] += c.bytes
			if f.room -= c.share; !c.alone {
				f.decided[c.key] = true
			}
		}
	}
	return tooLarge, nil
}

// admitPart puts the newest inodes of a deletion into the floor, for as long as they fit.
func (f *trashFloor) admitPart(c *floorCandidate) {
	f.split = c.key
	for _, part := range c.parts {
		if f.splitAt = part.newest; part.share > f.room {
			return
		}
		f.room -= part.share
		f.bytes[c.key.vol] += part.bytes
	}
}

// isIncomplete reports whether a deletion has lost a part already.
func (s *Space) isIncomplete(ctx context.Context, c *floorCandidate) (incomplete bool, err error) {
	err = s.o.Meta.View(ctx, c.key.vol, func(tx *meta.Tx) error {
		all, err := meta.FindIncompleteDeletions(tx)
		incomplete = all.Has(c.key.DeletionID, c.ended)
		return err
	})
	return incomplete, IgnoreNotExist(err)
}

// eachNewest calls fn for the inodes in the trash of some volumes, newest first, until it returns false.
func (s *Space) eachNewest(ctx context.Context, vols []*Volume, fn func(fsapi.VolumeID, *meta.TrashedInode) (bool, error)) (err error) {
	type cursor struct {
		vol    fsapi.VolumeID
		finder meta.DeletionFinder
		at     meta.TrashIterator
		page   []meta.TrashedInode
	}
	var cursors []*cursor
	for _, v := range vols {
		cursors = append(cursors, &cursor{vol: v.ID})
	}
	for more := true; more && err == nil; {
		cursors = slices.DeleteFunc(cursors, func(c *cursor) bool {
			if len(c.page) == 0 {
				readErr := s.o.Meta.View(ctx, c.vol, func(tx *meta.Tx) (err error) {
					c.page, err = c.finder.Older(tx, &c.at)
					return err
				})
				err = cmp.Or(err, ctx.Err(), IgnoreNotExist(readErr))
			}
			return len(c.page) == 0
		})
		if err != nil || len(cursors) == 0 {
			break
		}
		c := slices.MaxFunc(cursors, func(a, b *cursor) int { return a.page[0].Deleted.Compare(b.page[0].Deleted) })
		more, err = fn(c.vol, &c.page[0])
		c.page = c.page[1:]
	}
	return err
}

// has reports whether the floor, which may be nil, has the next entry of c. An entry that was deleted after the measurement
// is in it, unless estimate is set: then it takes the room that is left.
func (f *trashFloor) has(ctx context.Context, c *trashCursor, estimate bool) (bool, error) {
	if f == nil || c.page[0].Deleted.Before(f.oldest) {
		return false, nil
	}
	var t meta.TrashedInode
	err := c.Store.View(ctx, c.Volume, func(tx *meta.Tx) (err error) {
		t, err = c.finder.Describe(tx, c.page[0].Ino)
		return err
	})
	if err != nil {
		return true, IgnoreNotExist(err)
	}
	key := deletionKey{c.Volume, t.Deletion}
	if key == f.split {
		return t.Deleted.After(f.splitAt), nil
	}
	if in, ok := f.decided[key]; ok {
		return in, nil
	}
	if !t.Ended.After(f.at) || !t.Ended.After(f.newest[c.Volume]) {
		return t.IsAlone() && t.Deleted.After(f.cutoff[t.Replaced]), nil
	}
	if !estimate {
		return true, nil
	}
	share, err := f.scale(ctx, t.Copies, t.Used)
	if share > f.room {
		return false, err
	}
	f.room -= share
	f.bytes[c.Volume] += t.Used
	return true, err
}

// total returns the bytes in the floor, which may be nil.
func (f *trashFloor) total() (sum int64) {
	if f != nil {
		for _, n := range f.bytes {
			sum += n
		}
	}
	return sum
}

// floorCache spares a large trash a measurement for each shortage. Not for concurrent use.
type floorCache struct{ last *trashFloor }

// try calls fn with the last floor if that is recent and was slow to measure. Unless fn then reports success, it calls it with
// a new one.
func (c *floorCache) try(ctx context.Context, s *Space, vols []*Volume, scale floorScale, fn func(*trashFloor) (bool, error)) (bool, error) {
	if f := c.last; f != nil && f.took > quickRecount && s.o.Clock.Now().Sub(f.at).Abs() < futileShare*f.took {
		if ok, err := fn(f); ok || err != nil {
			return ok, err
		}
	}
	f, err := s.measureFloor(ctx, vols, scale)
	if err != nil {
		return false, err
	}
	c.last = f
	return fn(f)
}

// spareSnapshots returns the snapshots of some volumes that give way. Those of protected schedules have a floor, so that
// ransomware cannot remove them by filling the store: the newest stay for as long as they fit into it.
func (s *Space) spareSnapshots(ctx context.Context, vols []*Volume) (map[*Volume][]vfs.Snapshot, error) {
	spare, scale := map[*Volume][]vfs.Snapshot{}, s.storeScale()
	var candidates []snapshotShare
	for _, v := range vols {
		schedule, err := s.volumes.scheduled.load(ctx, v.ID)
		if err == nil {
			spare[v], err = s.volumes.scheduled.spare(ctx, v)
		}
		if err == nil && schedule.Protected && len(spare[v]) > 0 {
			var more []snapshotShare
			more, err = s.snapshotShares(ctx, v, spare[v], scale)
			candidates = append(candidates, more...)
		}
		if err = IgnoreNotExist(err); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(candidates, func(a, b snapshotShare) int {
		return cmp.Or(b.created.Compare(a.created), cmp.Compare(b.newest, a.newest))
	})
	room, beyond := 1.0, map[*Volume]fsapi.SnapshotID{} // from this one on, they share data with one that does not fit
	for _, c := range candidates {
		if from, ok := beyond[c.v]; c.share > room || ok && c.newest >= from {
			beyond[c.v] = min(c.oldest, cmp.Or(from, c.oldest))
			continue
		}
		room -= c.share
		spare[c.v] = slices.DeleteFunc(spare[c.v], func(s vfs.Snapshot) bool { return s.ID == c.newest })
	}
	return spare, nil
}

// snapshotShare is the data that only spare snapshots hold, and of which one of them is the newest holder.
type snapshotShare struct {
	holder
	created time.Time
	share   float64
}

// snapshotShares measures the scheduled snapshots among spare. It goes by chunks: after an attack vfs.Snapshot.Held is
// huge for the last good snapshot, although the daily ones keep that data anyway.
func (s *Space) snapshotShares(ctx context.Context, v *Volume, spare []vfs.Snapshot, scale floorScale) (list []snapshotShare, _ error) {
	_, p, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
	if err != nil {
		return nil, err
	}
	x := meta.Expendable{Store: s.o.Meta, Volume: v.ID, Spare: snapshotIDs(spare)}
	for _, snap := range slices.DeleteFunc(slices.Clone(spare), func(s vfs.Snapshot) bool { return s.IsUndo() }) {
		c, bytes := snapshotShare{holder: holder{v: v, oldest: snap.ID, newest: snap.ID}, created: snap.Created}, int64(0)
		err := x.OfSnapshot(ctx, snap.ID, func(r meta.ExpendableRef) {
			bytes, c.oldest = bytes+int64(r.Loc.Length)/max(r.Refs, 1), min(c.oldest, cmp.Or(r.Oldest, c.oldest))
		})
		if err == nil {
			c.share, err = scale(ctx, p.Copies, bytes)
		}
		if err != nil {
			return nil, err
		}
		list = append(list, c)
	}
	return list, nil
}

func snapshotIDs(list []vfs.Snapshot) (ids []fsapi.SnapshotID) {
	for i := range list {
		ids = append(ids, list[i].ID)
	}
	return ids
}
