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
// than the whole floor is passed over, so that deleting a failed copy does not push out the others. Replaced content gets
// the room that deletions leave. Not for concurrent use.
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
}

// floorCandidate is a deletion, or a run of small single files.
type floorCandidate struct {
	key      deletionKey
	alone    bool
	replaced bool
	early    bool // it was found before the floor was full
	newest   time.Time
	share    float64
	bytes    int64
}

// maxRunShare is the share up to which single files are counted together, to bound the memory.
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
		if t.IsAlone() && run != nil && run.key.vol == vol && run.share+share <= maxRunShare {
			c = run
		} else if c == nil {
			c = &floorCandidate{key: key, alone: t.IsAlone(), replaced: t.Replaced, early: sum <= 1, newest: t.Deleted}
			if list, runs[c.replaced] = append(list, c), c; !c.alone {
				byKey[key], runs[c.replaced] = c, nil
			}
		}
		if c.share <= 1 && !c.replaced {
			sum -= c.share
		}
		if c.share, c.bytes = c.share+share, c.bytes+t.Used; c.share <= 1 && !c.replaced {
			sum += c.share
		}
		if f.oldest = t.Deleted; c.early && !c.alone {
			until = t.Deleted.Add(-meta.DeletionSpan)
		}
		return true, err
	})
	f.admit(list, false)
	f.admit(list, true)
	f.took = s.o.Clock.Now().Sub(f.at).Abs()
	return f, err
}

// admit puts the candidates of one kind into the floor, for as long as they fit.
func (f *trashFloor) admit(list []*floorCandidate, replaced bool) {
	for _, c := range list {
		switch {
		case c.replaced != replaced:
		case c.share > 1:
			f.decided[c.key] = false
		case c.share > f.room:
			f.cutoff[replaced], f.room = c.newest, 0
			return
		default:
			f.bytes[c.key.vol] += c.bytes
			if f.room -= c.share; !c.alone {
				f.decided[c.key] = true
			}
		}
	}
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
				err = cmp.Or(err, ctx.Err(), IgnoreNotExist(s.o.Meta.View(ctx, c.vol, func(tx *meta.Tx) (err error) {
					c.page, err = c.finder.Older(tx, &c.at)
					return err
				})))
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
	if in, ok := f.decided[deletionKey{c.Volume, t.Deletion}]; ok {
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
