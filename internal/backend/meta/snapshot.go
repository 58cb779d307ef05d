package meta

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Snapshot is a read-only, point-in-time view of a volume. Creating one copies nothing: a key's old value is saved in
// the snapshot's history when the key first changes (see historyTx).
type Snapshot struct {
	ID      fsapi.SnapshotID
	Name    string
	Created time.Time
	// Until locks the snapshot against deletion before that time. Zero means no lock.
	Until time.Time
	// Period is given with a new snapshot whose Until was computed as now plus Period: see policy.Retained.
	Period time.Duration
	// Auto is set if a schedule created it, or an operation as its undo point.
	Auto bool
	// Deleting is set from DeleteSnapshot until ReclaimSnapshots has finished.
	Deleting bool
	// Held is the total length of the extents in its history: data that the live tree no longer has. Older snapshots
	// may share it.
	Held int64
}

// Limits of snapshots. Clients see a snapshot's files under inode numbers that pack a 21-bit snapshot id, which is
// never reused, and a 41-bit inode number.
const (
	MaxSnapshots  = 4096
	MaxSnapshotID = fsapi.SnapshotID(1)<<21 - 1
	MaxSnapIno    = fsapi.Ino(1)<<41 - 1
)

// snapRef is a snapshot's entry in the volume record.
type snapRef struct {
	id       fsapi.SnapshotID
	inoLimit fsapi.Ino // inodes from here up were made after it
	deleting bool
}

// appendSnapRefs writes the snapshots of a volume's record.
func appendSnapRefs(b []byte, list []snapRef) []byte {
	b = putUint(b, uint64(len(list)))
	last := fsapi.SnapshotID(0)
	for _, s := range list {
		var bits uint64
		if s.deleting {
			bits = 1
		}
		b = putUint(putUint(putUint(b, uint64(s.id-last)), uint64(s.inoLimit)), bits)
		last = s.id
	}
	return b
}

func (d *decoder) snapRefs(newest fsapi.SnapshotID) []snapRef {
	n := d.uint()
	if n > uint64(len(d.b)) {
		d.fail()
		return nil
	}
	var list []snapRef
	last := fsapi.SnapshotID(0)
	for range n {
		step, limit, bits := d.u32(), d.uint(), d.uint()
		if step == 0 || step > uint32(newest-last) || bits > 1 {
			d.fail()
			return nil
		}
		last += fsapi.SnapshotID(step)
		list = append(list, snapRef{last, fsapi.Ino(limit), bits == 1})
	}
	return list
}

const snapshotVersion = 1

// Bits of a snapshot's record.
const snapshotAuto = 1 << 0

func appendSnapshot(b []byte, s *Snapshot) []byte {
	var bits uint64
	if s.Auto {
		bits |= snapshotAuto
	}
	b = putTime(putStr(append(b, snapshotVersion), s.Name), 0, s.Created)
	return putOptionalTime(putUint(b, bits), s.Until)
}

func decodeSnapshot(key, v []byte) (Snapshot, error) {
	var s Snapshot
	if len(key) != snapKeyLen {
		return s, corrupt(key, "bad key")
	}
	s.ID = keySnapshot(key)
	d := newDecoder(v, snapshotVersion)
	s.Name = d.str()
	s.Created = d.time(0)
	s.Auto = d.atMost(snapshotAuto) != 0
	s.Until = d.optionalTime()
	return s, d.finish(key, "snapshot")
}

func checkSnapshotName(name string) error {
	if name == "" || name == "." || name == ".." || len(name) > fsapi.MaxName || strings.ContainsAny(name, "/\x00") {
		return fsapi.Errorf(fsapi.Invalid, "%q is not a valid snapshot name: want 1 to %d bytes without slash, not . or ..", name, fsapi.MaxName)
	}
	return nil
}

// CreateSnapshot durably creates a snapshot with the Name, Until, Period and Auto of snap. It takes constant time and blocks
// the volume's other Updates. It returns fsapi.Exist if the name is taken, and TooBig or NoSpace at a limit.
func (s *Store) CreateSnapshot(ctx context.Context, vol fsapi.VolumeID, snap Snapshot) (Snapshot, error) {
	snap.Created = s.now()
	return s.ImportSnapshot(ctx, vol, snap, 0)
}

// ImportSnapshot is like CreateSnapshot for a replicated snapshot. It keeps snap.Created, and assigns an id greater
// than above.
func (s *Store) ImportSnapshot(ctx context.Context, vol fsapi.VolumeID, snap Snapshot, above fsapi.SnapshotID) (Snapshot, error) {
	if err := checkSnapshotName(snap.Name); err != nil {
		return Snapshot{}, err
	}
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return Snapshot{}, err
	}
	if err := s.reserveNumbers(ctx, v, numbersLow); err != nil {
		return Snapshot{}, err
	}
	now := s.Ages()
	snap.Until = now.Bound(snap.Period, snap.Until)
	period := now.Begin(snap.Period, snap.Until)
	snap.Deleting, snap.Held, snap.Period = false, 0, 0
	err = s.changeVolume(ctx, vol, func(w kv.Tx, rec *volumeRecord) error {
		limit := fsapi.Ino(v.numbers.peek())
		rec.lastSnap = max(rec.lastSnap, above)
		switch {
		case len(rec.snaps) >= MaxSnapshots:
			return fsapi.Errorf(fsapi.TooBig, "volume %s has %d snapshots, which is the limit: delete some", rec.Name, len(rec.snaps))
		case rec.lastSnap >= MaxSnapshotID || limit > MaxSnapIno:
			return fsapi.Errorf(fsapi.NoSpace, "volume %s has used up its numbers of snapshots, or of inodes in them", rec.Name)
		}
		name := snapNameKey(vol, snap.Name)
		if _, ok, err := w.Get(name); err != nil || ok {
			return cmp.Or(err, fsapi.Errorf(fsapi.Exist, "volume %s has a snapshot %q already", rec.Name, snap.Name))
		}
		rec.lastSnap++
		snap.ID = rec.lastSnap
		rec.snaps = append(rec.snaps[:len(rec.snaps):len(rec.snaps)], snapRef{id: snap.ID, inoLimit: limit})
		w.Put(name, putUint(nil, uint64(snap.ID)))
		w.Put(snapKey(nil, tabSnapshot, vol, snap.ID), appendSnapshot(nil, &snap))
		if period != (age.Period{}) {
			w.Put(snapPeriodKey(vol, snap.ID), encodePeriod(period))
		}
		return nil
	})
	if err != nil {
		return Snapshot{}, err
	}
	snap.Until = s.Ages().End(snap.Until, period)
	return snap, nil
}

// snapPeriodKey is the setting with the age.Period of a snapshot's lock. The snapshot's record has no room for it.
func snapPeriodKey(vol fsapi.VolumeID, id fsapi.SnapshotID) []byte {
	return fmt.Appendf(snapPeriodKeys(vol), "%d", id)
}

// snapPeriodKeys is the prefix of every snapPeriodKey of a volume.
func snapPeriodKeys(vol fsapi.VolumeID) []byte {
	return namedKey(tabSetting, fmt.Sprintf("snapshot-period.%d.", vol))
}

// Snapshots lists the snapshots of a volume, the oldest first, those being
// deleted included.
func (s *Store) Snapshots(ctx context.Context, vol fsapi.VolumeID) ([]Snapshot, error) {
	return view(ctx, s, func(r kv.Reader) ([]Snapshot, error) { return readSnapshots(r, vol, s.Ages()) })
}

func readSnapshots(r kv.Reader, vol fsapi.VolumeID, now age.Reading) ([]Snapshot, error) {
	rec, err := readVolume(r, vol)
	if err != nil {
		return nil, err
	}
	list := make([]Snapshot, 0, len(rec.snaps))
	for _, ref := range rec.snaps {
		s, err := readSnapshot(r, vol, ref, now)
		if err != nil {
			return nil, err
		}
		list = append(list, s)
	}
	return list, nil
}

// readSnapshot returns a snapshot with its Until as now.End returns it.
func readSnapshot(r kv.Reader, vol fsapi.VolumeID, ref snapRef, now age.Reading) (Snapshot, error) {
	key := snapKey(nil, tabSnapshot, vol, ref.id)
	s, ok, err := getRecord(r, key, decodeSnapshot)
	if !ok {
		return s, cmp.Or(err, corrupt(key, "the volume lists this snapshot, which has no record"))
	}
	if !s.Until.IsZero() {
		v, _, err := r.Get(snapPeriodKey(vol, ref.id))
		if err != nil {
			return s, err
		}
		s.Until = now.End(s.Until, decodePeriod(v))
	}
	s.Deleting = ref.deleting
	s.Held, err = r.Counter(snapKey(nil, tabSnapBytes, vol, ref.id))
	return s, err
}

// SnapshotByName returns a snapshot, or fsapi.NotExist if it is missing or being deleted.
func (s *Store) SnapshotByName(ctx context.Context, vol fsapi.VolumeID, name string) (Snapshot, error) {
	return view(ctx, s, func(r kv.Reader) (Snapshot, error) {
		id, ok, err := getRecord(r, snapNameKey(vol, name), decodeNumber[fsapi.SnapshotID])
		if !ok {
			return Snapshot{}, cmp.Or(err, fsapi.Errorf(fsapi.NotExist, "there is no snapshot %q of this volume (strake snapshot list shows them)", name))
		}
		return snapshotByID(r, vol, id, s.Ages())
	})
}

// SnapshotByID returns a snapshot, or fsapi.NotExist if it is missing or being deleted.
func (s *Store) SnapshotByID(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID) (Snapshot, error) {
	return view(ctx, s, func(r kv.Reader) (Snapshot, error) { return snapshotByID(r, vol, id, s.Ages()) })
}

func snapshotByID(r kv.Reader, vol fsapi.VolumeID, id fsapi.SnapshotID, now age.Reading) (Snapshot, error) {
	rec, err := readVolume(r, vol)
	if err != nil {
		return Snapshot{}, err
	}
	i, err := rec.snapshotIndex(id)
	if err != nil {
		return Snapshot{}, err
	}
	return readSnapshot(r, vol, rec.snaps[i], now)
}

// snapshotIndex returns a snapshot's index in snaps, or fsapi.NotExist if it is missing or being deleted.
func (rec *volumeRecord) snapshotIndex(id fsapi.SnapshotID) (int, error) {
	for i, ref := range rec.snaps {
		if ref.id == id && !ref.deleting {
			return i, nil
		}
	}
	return 0, fsapi.Errorf(fsapi.NotExist, "volume %s has no snapshot %d", rec.Name, id)
}

func errSnapshotLocked(s *Snapshot) error {
	return fsapi.Errorf(fsapi.Immutable, "snapshot %s is kept until %s", s.Name, s.Until.Format(time.RFC3339))
}

// DeleteSnapshot durably marks a snapshot as deleting and frees its name; ReclaimSnapshots releases its data. It
// returns fsapi.NotExist, or Immutable before the snapshot's Until.
func (s *Store) DeleteSnapshot(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID) error {
	return s.changeVolume(ctx, vol, func(w kv.Tx, rec *volumeRecord) error {
		i, err := rec.snapshotIndex(id)
		if err != nil {
			return err
		}
		now := s.Ages()
		snap, err := readSnapshot(w, vol, rec.snaps[i], now)
		if err != nil {
			return err
		}
		if now.Earliest().Before(snap.Until) {
			return errSnapshotLocked(&snap)
		}
		snaps := append([]snapRef(nil), rec.snaps...)
		snaps[i].deleting = true
		rec.snaps = snaps
		w.Delete(snapNameKey(vol, snap.Name))
		return nil
	})
}

// SnapshotInoLimit returns a number above all inodes in a snapshot, or fsapi.NotExist.
func (s *Store) SnapshotInoLimit(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID) (next fsapi.Ino, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		rec, err := readVolume(r, vol)
		if err != nil {
			return err
		}
		i, err := rec.snapshotIndex(id)
		if err == nil {
			next = rec.snaps[i].inoLimit
		}
		return err
	})
	return next, err
}
