package meta

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This part of fsck checks snapshots. A snapshot's history holds the old values of the keys that changed after it (see
// historyTx).

// checkHistory verifies that every snapshot has its records, that every history entry belongs to a snapshot, and each
// snapshot's byte counter.
func (c *volumeCheck) checkHistory() error {
	preserved := map[fsapi.SnapshotID]int64{}
	known := map[fsapi.SnapshotID]snapRef{}
	for _, ref := range c.tx.volume.snaps {
		known[ref.id] = ref
		preserved[ref.id] = 0
		if err := c.checkSnapshotRecord(ref); err != nil {
			return err
		}
	}
	for _, tab := range []byte{tabSnapshot, tabSnapBytes} {
		err := c.scanTable(tab, snapKeyLen, func(k, _ []byte) error {
			if _, ok := known[keySnapshot(k)]; !ok {
				c.reportf(ProblemHistory, deleteKey(k), "there is a record of snapshot %d, which the volume does not list", keySnapshot(k))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := c.checkSnapshotNames(known); err != nil {
		return err
	}
	err := c.scanTable(tabHistory, snapKeyLen+1, func(k, v []byte) error {
		ref, ok := known[keySnapshot(k)]
		if !ok {
			c.reportf(ProblemHistory, nil, "a history entry exists for snapshot %d, which the volume does not list", keySnapshot(k))
			return nil
		}
		return c.checkHistoryEntry(ref, k, v, preserved)
	})
	if err != nil {
		return err
	}
	for id, want := range preserved {
		if err := c.checkCounter(ProblemHistory, snapKey(nil, tabSnapBytes, c.tx.vol, id), want, "the preserved size of snapshot "+utoa(uint64(id))); err != nil {
			return err
		}
	}
	return nil
}

// checkSnapshotRecord verifies a snapshot's record and its entry in the name index.
func (c *volumeCheck) checkSnapshotRecord(ref snapRef) error {
	key := snapKey(nil, tabSnapshot, c.tx.vol, ref.id)
	ok, err := c.hasKey(key)
	if err != nil {
		return err
	}
	if !ok {
		c.reportf(ProblemHistory, recreateSnapshotRecord(ref), "the volume lists snapshot %d, which has no record", ref.id)
		return nil
	}
	s, err := readSnapshot(c.tx.r, c.tx.vol, ref, c.tx.s.Ages())
	if err != nil || ref.deleting {
		return c.reportCorrupt(err)
	}
	name := snapNameKey(c.tx.vol, s.Name)
	v, ok, err := c.tx.r.Get(name)
	if err != nil {
		return err
	}
	if d := (decoder{b: v}); !ok || d.uint() != uint64(ref.id) {
		c.reportf(ProblemHistory, func(tx *Tx) error {
			tx.w.Put(name, putUint(nil, uint64(ref.id)))
			return nil
		}, "snapshot %d cannot be found by its name %q", ref.id, s.Name)
	}
	return nil
}

// recreateSnapshotRecord returns a repair that replaces a lost snapshot record with one named "lost-N".
// checkSnapshotNames removes the old name.
func recreateSnapshotRecord(ref snapRef) func(tx *Tx) error {
	return func(tx *Tx) error {
		s := Snapshot{Name: "lost-" + utoa(uint64(ref.id)), Created: tx.Now()}
		tx.w.Put(snapKey(nil, tabSnapshot, tx.vol, ref.id), appendSnapshot(nil, &s))
		return nil
	}
}

// checkSnapshotNames reports stale entries in the snapshot name index.
func (c *volumeCheck) checkSnapshotNames(known map[fsapi.SnapshotID]snapRef) error {
	return c.scanTable(tabSnapName, volKeyLen+1, func(k, v []byte) error {
		d := decoder{b: v}
		ref, ok := known[fsapi.SnapshotID(d.u32())]
		if ok = ok && d.done() && !ref.deleting; ok {
			s, err := readSnapshot(c.tx.r, c.tx.vol, ref, c.tx.s.Ages())
			if fsapi.KindOf(err) == fsapi.Corrupt {
				return nil // reported before
			}
			if err != nil {
				return err
			}
			ok = s.Name == string(k[volKeyLen:])
		}
		if !ok {
			c.reportf(ProblemHistory, deleteKey(k), "the snapshot name %q belongs to no snapshot", k[volKeyLen:])
		}
		return nil
	})
}

// checkHistoryEntry verifies one history entry, and adds the length of its extent to preserved.
func (c *volumeCheck) checkHistoryEntry(ref snapRef, k, v []byte, preserved map[fsapi.SnapshotID]int64) error {
	key := liveKey(k)
	if len(key) < inoKeyLen || !isVersioned(key[0]) {
		c.reportf(ProblemDamaged, nil, "%v", corrupt(k, "bad key"))
		return nil
	}
	if keyIno(key) >= ref.inoLimit {
		c.reportf(ProblemHistory, nil, "inode %d has a history entry in snapshot %d, which predates it", keyIno(key), ref.id)
	}
	e, err := historyExtent(k, key, v)
	if err != nil || e == nil {
		return c.reportCorrupt(err)
	}
	preserved[ref.id] += e.Len
	if e.Kind != fsapi.ExtentData {
		return nil
	}
	return c.checkExtentChunk(keyIno(key), e)
}

// eachReference calls fn for every data extent, live or in snapshot history. It skips damaged records, which earlier
// stages report.
func (c *volumeCheck) eachReference(fn func(e *fsapi.Extent)) error {
	see := func(e *fsapi.Extent, err error) {
		if err == nil && e != nil && e.Kind == fsapi.ExtentData {
			fn(e)
		}
	}
	err := c.scanTable(tabExtent, extentKeyLen, func(k, v []byte) error {
		e, err := decodeExtent(k, v)
		see(&e, err)
		return nil
	})
	if err != nil {
		return err
	}
	return c.scanTable(tabHistory, snapKeyLen+1, func(k, v []byte) error {
		see(historyExtent(k, liveKey(k), v))
		return nil
	})
}

// CheckSnapshot is like Check for the tree of a snapshot: names, links, attributes and extents. Usage counters and
// queues are not versioned, so it skips them. It also skips the inodes that are the same in the next newer snapshot, or in
// the live tree, so check those too. Its problems are never repairable.
func (s *Store) CheckSnapshot(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID, progress func(stage string, done int64), report func(Problem)) (err error) {
	snap, err := s.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	rec, err := readVolume(snap, vol)
	if err != nil {
		return err
	}
	tx := newTx(s)
	if err := tx.beginAt(rec, id, snap); err != nil {
		return err
	}
	c := newCheck(ctx, tx, progress, func(p Problem) {
		p.Repairable, p.repair = false, nil
		report(p)
	})
	var newer fsapi.SnapshotID
	if i := slices.IndexFunc(rec.snaps, func(ref snapRef) bool { return ref.id > id && !ref.deleting }); i >= 0 {
		newer = rec.snaps[i].id
	}
	_, receiving, err := snap.Get(namedKey(tabSetting, receivingSetting(vol)))
	if err == nil && (newer != 0 || !receiving) { // else Check has omitted the names and inodes of the live tree
		c.changes, err = readSnapshotChanges(ctx, snap, &rec, id, newer)
	}
	if err != nil {
		return err
	}
	c.nextIno = uint64(MaxSnapIno)
	return c.run([]checkStep{
		{"names", func() error { return cmp.Or(c.checkDentries(), checkChangedNames(c)) }},
		{"inodes", c.checkInodes},
		{"attributes", c.checkAttributes},
		{"extents", c.checkExtents},
	})
}

// checkChangedNames verifies the names of changed inodes in the directories that checkDentries has skipped.
func checkChangedNames(c *volumeCheck) error {
	if c.changes == nil {
		return nil
	}
	if err := c.changes.addUnchangedNames(c.tx.vol); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(c.changes.names)) {
		k := []byte(name)
		if c.currentDir = (dirTotals{dir: keyIno(k)}); c.changes.has(keyIno(k)) {
			continue
		}
		v, ok, err := c.tx.r.Get(k)
		if ok {
			err = checkDentry(c, k, v)
		}
		if err = cmp.Or(c.reportCorrupt(err), c.countRecord()); err != nil {
			return err
		}
	}
	return nil
}
