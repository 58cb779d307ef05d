package volumes

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// This file counts the space that deleting the trash and the spare snapshots would free, apart from the floor. Their
// references to chunks are called expendable.
//
// A file's size is a poor measure: it may be compressed, on another tier, or share its chunks. So a census counts
// chunks, and only those whose references are all expendable. It records the bytes of each segment that are still
// needed, which stays correct when the trash expires or is emptied.
//
// Counting happens only on demand (D26). Each query adds the new trash entries. Other changes, such as a restore,
// show after a recount, which runs for at most 1/trashShare of the time. The census never selects data for
// deletion, so a stale one cannot lose any.
//
// A new entry that finds the floor full is counted in place of the older one that it pushes out. That holds until the older
// one is purged: the new one would then still count, although it stays. So such a purge forces a recount.

const (
	// countTimeout is how long statfs waits for a count. It waits longer on a store that is short of space, where a
	// program may delete files because of a low figure, and while the last figure is known to be too high.
	countTimeout, shortCountTimeout = 500 * time.Millisecond, 5 * time.Second
	// quickRecount is the longest recount that statfs waits for. It is also how long recounts may run without a pause.
	quickRecount = 100 * time.Millisecond
	// maxSharedChunks bounds the memory of a census to about 30 MB. Further shared chunks count as needed.
	maxSharedChunks = 1 << 17
)

// holder identifies the owner of an expendable reference: a trash entry, a range of snapshots, or both. Deleting
// the holder drops the reference.
type holder struct {
	v              *Volume
	ino            fsapi.Ino
	oldest, newest fsapi.SnapshotID
}

// sharedChunks finds the chunks whose references have all been seen.
type sharedChunks map[fsapi.Location]*sharedChunk

type sharedChunk struct {
	refs, seen int64
	holders    []holder
}

// addRef counts one reference. Once it has counted all references of the chunk it returns their holders, and until
// then nil.
func (m sharedChunks) addRef(r meta.ExpendableRef, h holder) []holder {
	c := m[r.Loc]
	if c == nil || c.refs != r.Refs { // start over if the count has changed: earlier references may be gone
		c = &sharedChunk{refs: r.Refs}
	}
	if c.seen++; len(c.holders) == 0 || c.holders[len(c.holders)-1] != h {
		c.holders = append(c.holders, h)
	}
	if c.seen == c.refs {
		delete(m, r.Loc)
		return c.holders
	}
	if len(m) < maxSharedChunks {
		m[r.Loc] = c
	}
	return nil
}

// trashCursor reads a volume's trash from its oldest entry.
type trashCursor struct {
	meta.Expendable
	v      *Volume
	finder meta.DeletionFinder
	page   []meta.TrashEntry // unread entries; the caller consumes them from the front
	last   *meta.TrashEntry
	inUse  []meta.TrashEntry // passed over, because they were open or dirty
}

// fill reads the next page if the current one is used up. It returns false at the end of the trash.
func (c *trashCursor) fill(ctx context.Context) (ok bool, err error) {
	if len(c.page) == 0 {
		if c.page, err = c.Trash(ctx, c.last); len(c.page) > 0 {
			c.last = &c.page[len(c.page)-1]
		}
	}
	return err == nil && len(c.page) > 0, err
}

// readRest calls fn for the references of the entries beyond the floor that it has not reported yet. It returns the bytes
// that all entries use which it has read.
func (c *trashCursor) readRest(ctx context.Context, floor *trashFloor, fn func(meta.ExpendableRef)) (bytes int64, err error) {
	c.finder = meta.DeletionFinder{}
	for c.page, c.inUse = append(c.inUse, c.page...), nil; ; {
		if ok, err := c.fill(ctx); !ok {
			return bytes, err
		}
		e, report := c.page[0], fn
		if open, dirty := (local.Deleted{FS: c.v.Local}).InUse(e.Ino); open || dirty {
			c.inUse, report = append(c.inUse, e), func(meta.ExpendableRef) {}
		} else if stays, err := floor.has(ctx, c, true); err != nil {
			return bytes, err
		} else if stays {
			report = func(meta.ExpendableRef) {}
		}
		c.page = c.page[1:]
		used, err := c.OfTrashed(ctx, e.Ino, report)
		if bytes += used; err != nil {
			return bytes, err
		}
	}
}

// census is one count of the expendable data. Not for concurrent use.
type census struct {
	shared          sharedChunks
	needed, changed map[fsapi.SegmentID]int64 // needed bytes by segment; changed has the entries not yet passed to upkeep
	trash           map[*Volume]*trashCursor
	floor           *trashFloor
	trashWrites     uint64 // meta.Trackers.TrashWrites before the cursors last reached the end
	surplus         upkeep.DriveBytes
}

func (c *census) add(r meta.ExpendableRef) {
	if c.shared.addRef(r, holder{}) == nil {
		return
	}
	id, needed := r.Loc.Segment, r.SegmentLive
	if n, ok := c.needed[id]; ok {
		needed = min(needed, n)
	}
	c.needed[id] = max(needed-int64(r.Loc.Length), 0)
	c.changed[id] = c.needed[id]
}

// spaceCounter keeps a census current. Safe for concurrent use.
type spaceCounter struct {
	s *Space

	recounting soloTask // may wait for updating
	updating   soloTask
	census     *census                   // nil before the first; owned by updating
	released   map[fsapi.VolumeID]uint64 // meta.VolumeChanges.Removals before the last release; owned by updating

	mu    sync.Mutex                    // guards the rest
	sum   upkeep.DriveBytes             // never changed, only replaced
	trash map[fsapi.VolumeID]trashCount // nil before the first census
	floor map[fsapi.VolumeID]int64      // the bytes in the floor of the store
	seq   kv.Seq                        // before the last recount
	took  time.Duration                 // of the last recount
	next  time.Time                     // earliest start of the next

	floorFrom time.Time // no older entry is in the floor of the census
	// floorPurges counts the purges that may have taken an entry of that floor. countedPurges is its value at the start of
	// the last recount that has ended.
	floorPurges, countedPurges uint64
}

// notePurged takes the time at which the newest of some purged entries was deleted.
func (c *spaceCounter) notePurged(deleted time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !deleted.Before(c.floorFrom) {
		c.floorPurges++
	}
}

// overcounts reports whether the census may count entries that have moved into the floor.
func (c *spaceCounter) overcounts() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.floorPurges != c.countedPurges
}

// current returns the bytes that the drives can give up, besides evictable copies. After timeout or an error it returns
// the last figures.
func (c *spaceCounter) current(ctx context.Context, timeout time.Duration) upkeep.DriveBytes {
	if c.overcounts() {
		timeout = shortCountTimeout
	}
	expired := c.s.o.Clock.After(timeout)
	var err error
	if due, await := c.isRecountDue(); due && await {
		err = c.recounting.run(ctx, expired, c.recount)
	} else if due {
		c.recounting.tryStart(c.recount)
	}
	if err == nil {
		_ = c.updating.run(ctx, expired, c.update) // upkeep meets and reports the same errors
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sum
}

// isRecountDue also reports whether a query should wait for the recount.
func (c *spaceCounter) isRecountDue() (due, await bool) {
	if c.overcounts() {
		// The trash was hardly larger than the floor, which the purge has just measured, too.
		return true, true
	}
	seq, now := c.s.o.Engine.LastSeq(), c.s.o.Clock.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	wait := c.next.Sub(now)
	return seq != c.seq && (wait <= 0 || wait > trashShare*c.took), c.took < quickRecount // the clock may have been set back
}

// trashCount is the size of a volume's trash at a census, in bytes.
type trashCount struct {
	bytes   int64
	tracked int64 // meta.VolumeChanges.TrashBytes
	// The floor under the volume's quota, and the most that it can hold. Both are 0 without a quota.
	floor, maxFloor int64
}

// trashOf returns the bytes of a volume's trash beyond the floor: that of its quota, if it has one. Deletions since the census
// fill that first.
func (c *spaceCounter) trashOf(vol fsapi.VolumeID) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.trash == nil || !c.s.o.Config.GC.TrashGivesWay {
		return 0
	}
	t := c.trash[vol]
	added := c.s.o.Meta.Trackers().Volume(vol).TrashBytes.Load() - t.tracked
	if t.maxFloor == 0 {
		return max(t.bytes+added-c.floor[vol], 0)
	}
	return max(t.bytes+added-min(t.floor+max(added, 0), t.maxFloor), 0)
}

// countVolume adds a volume to a census.
func (c *spaceCounter) countVolume(ctx context.Context, n *census, v *Volume, spare []vfs.Snapshot) (t trashCount, err error) {
	if n.trash[v], t.bytes, err = c.s.eachExpendable(ctx, v, spare, n.floor, n.add); err != nil {
		return t, err
	}
	t.tracked = c.s.o.Meta.Trackers().Volume(v.ID).TrashBytes.Load()
	var q meta.Quota
	err = c.s.o.Meta.View(ctx, v.ID, func(tx *meta.Tx) (err error) {
		q, err = tx.Quota(fsapi.RootIno)
		return err
	})
	if t.maxFloor = q.Bytes / floorDivisor; err != nil || q.Bytes == 0 || t.bytes == 0 {
		return t, err
	}
	floor, err := c.s.measureFloor(ctx, []*Volume{v}, quotaScale(q.Bytes))
	t.floor = floor.total()
	return t, err
}

// recount replaces the census if a recount is due. It schedules the next one like a token bucket: idle time earns
// credit for up to quickRecount of counting.
func (c *spaceCounter) recount(ctx context.Context) (err error) {
	if due, _ := c.isRecountDue(); !due {
		return nil
	}
	c.mu.Lock()
	purges := c.floorPurges
	c.mu.Unlock()
	defer func() { // also after an error, which would otherwise be repeated without a pause
		c.mu.Lock()
		defer c.mu.Unlock()
		c.countedPurges = purges
	}()
	o := c.s.o
	if err := c.updating.run(ctx, nil, c.update); err != nil { // or dead chunks would count as needed
		return err
	}
	seq, begun, vols, trash := o.Engine.LastSeq(), o.Clock.Now(), c.s.unfrozenVolumes(), map[fsapi.VolumeID]trashCount{}
	n := &census{shared: sharedChunks{}, needed: map[fsapi.SegmentID]int64{}, changed: map[fsapi.SegmentID]int64{}, trash: map[*Volume]*trashCursor{}}
	spare, err := c.s.spareSnapshots(ctx, vols)
	if err == nil && o.Config.GC.TrashGivesWay {
		n.floor, err = c.s.measureFloor(ctx, vols, c.s.storeScale())
	}
	for i := 0; i < len(vols) && err == nil; i++ {
		trash[vols[i].ID], err = c.countVolume(ctx, n, vols[i], spare[vols[i]])
		err = IgnoreNotExist(err)
	}
	if err == nil {
		n.surplus, err = o.Upkeep.Space.Surplus(ctx, n.needed)
	}
	took := o.Clock.Now().Sub(begun).Abs()
	if err == nil {
		err = c.updating.run(ctx, nil, func(ctx context.Context) error {
			c.census, n.changed = n, map[fsapi.SegmentID]int64{}
			setErr := o.Upkeep.Space.SetNeeded(ctx, n.needed, true)
			updateErr := c.update(ctx) // the new census is in use either way
			return cmp.Or(setErr, updateErr)
		})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	saved := min(max(begun.Sub(c.next), 0), trashShare*quickRecount)
	if c.took, c.next = took, begun.Add(trashShare*took-saved); err == nil {
		c.seq, c.trash = seq, trash
	} else if ctx.Err() == nil {
		o.Log.Warn("cannot count the space of deleted files", "err", err)
	}
	return err
}

// update counts the deletions since its last call.
func (c *spaceCounter) update(ctx context.Context) error {
	o, vols, removed := c.s.o, c.s.unfrozenVolumes(), false
	for _, v := range vols {
		local.Deleted{FS: v.Local}.CommitTruncations()
		if n := o.Meta.Trackers().Volume(v.ID).Removals.Load(); n != c.released[v.ID] {
			local.Deleted{FS: v.Local}.Release()
			c.released[v.ID], removed = n, true
		}
	}
	// Sweep directly, because upkeep holds its lock while it waits for drives. Ignore errors, so that the count works
	// even while the metadata refuses changes.
	for more, err := removed, error(nil); more && err == nil; {
		_, more, err = o.Meta.SweepChunks(ctx, 1<<16)
	}
	sum := upkeep.DriveBytes{}
	if n := c.census; n != nil {
		if err := c.addNewTrash(ctx, n, vols); err != nil {
			return err
		}
		sum.Add(1, n.surplus)
	}
	garbage, err := o.Upkeep.Space.Garbage(ctx)
	if err != nil {
		return err
	}
	sum.Add(1, garbage)
	if slices.ContainsFunc(slices.Collect(maps.Keys(c.sum)), func(id fsapi.DriveID) bool { return sum[id] < c.sum[id] }) {
		err = o.Drives.RefreshCapacity(ctx, o.Drives.Awake()) // it may have become free space
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sum = sum; c.census != nil && c.census.floor != nil {
		c.floor, c.floorFrom = maps.Clone(c.census.floor.bytes), c.census.floor.oldest
	}
	return err
}

func (c *spaceCounter) addNewTrash(ctx context.Context, n *census, vols []*Volume) error {
	o := c.s.o
	if !o.Config.GC.TrashGivesWay {
		return nil
	}
	writes := o.Meta.Trackers().TrashWrites()
	for _, v := range vols {
		if n.trash[v] == nil {
			n.trash[v] = c.s.trashCursor(v)
		}
		if t := n.trash[v]; writes != n.trashWrites || len(t.inUse) > 0 {
			if _, err := t.readRest(ctx, n.floor, n.add); err != nil {
				return err
			}
		}
	}
	changed := n.changed
	n.trashWrites, n.changed = writes, map[fsapi.SegmentID]int64{}
	return o.Upkeep.Space.SetNeeded(ctx, changed, false)
}
