package meta

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// volumeRecord is a Volume plus the volume-wide state that transactions need.
type volumeRecord struct {
	Volume
	quotaEpoch  uint64 // counts changes of directory quotas
	quotaCount  uint64 // directories with a quota
	policyCount uint64 // inodes with a policy of their own

	snaps    []snapRef // ascending; replaced, never changed in place
	lastSnap fsapi.SnapshotID

	ledger ledgerState // stored apart from the record, and set only in an Update: see accountant.readLedgerState
}

// volumeState is the in-memory state of a volume. Every Update holds mu: shared, or exclusively if it changes the
// volume record. rec therefore always equals the stored record, and Updates need not read it.
type volumeState struct {
	id      fsapi.VolumeID
	numbers inoAllocator

	mu  sync.RWMutex
	rec volumeRecord // guarded by mu

	// treeRechecks is false only if no directory has a Recheck, which lets renames skip the search. Clearing it
	// requires mu exclusively.
	treeRechecks atomic.Bool
	guards       copyGuards
	tombstones   tombstoneState
	trash        trashSchedule

	// Where the last step of Reclaim, ReclaimSnapshots and ReclaimVolume has ended.
	reclaimedInodes, reclaimedHistory, reclaimedVolume resumeHint
}

// The format versions of a volume record.
const (
	volumeVersion     = 1
	volumeSnapVersion = 2 // used once the volume has had a snapshot
)

// Bits of a volume record.
const (
	volumeEncrypted = 1 << 0
	volumeDeleting  = 1 << 1
)

func appendVolume(b []byte, v *volumeRecord) []byte {
	var bits uint64
	if v.Encrypted {
		bits |= volumeEncrypted
	}
	if v.Deleting {
		bits |= volumeDeleting
	}
	version := byte(volumeVersion)
	if v.lastSnap > 0 {
		version = volumeSnapVersion
	}
	b = putStr(append(b, version), v.Name)
	b = putUint(putTime(b, 0, v.Created), bits)
	b = appendQuota(b, v.Quota)
	b = putUint(putUint(putUint(b, v.quotaEpoch), v.quotaCount), v.policyCount)
	if version == volumeSnapVersion {
		b = appendSnapRefs(putUint(b, uint64(v.lastSnap)), v.snaps)
	}
	return appendPolicy(b, v.Policy)
}

func decodeVolume(key, val []byte, id fsapi.VolumeID) (volumeRecord, error) {
	v := volumeRecord{Volume: Volume{ID: id}}
	d := decoder{b: val}
	version := d.byte()
	if version != volumeVersion && version != volumeSnapVersion {
		return v, corrupt(key, "unknown format version")
	}
	v.Name = d.str()
	v.Created = d.time(0)
	bits := d.uint()
	v.Encrypted, v.Deleting = bits&volumeEncrypted != 0, bits&volumeDeleting != 0
	v.Quota = d.quota()
	v.quotaEpoch, v.quotaCount, v.policyCount = d.uint(), d.uint(), d.uint()
	if version == volumeSnapVersion {
		v.lastSnap = fsapi.SnapshotID(d.u32())
		v.snaps = d.snapRefs(v.lastSnap)
	}
	v.Policy = d.policy()
	return v, d.finish(key, "volume")
}

func errNoVolume(id fsapi.VolumeID) error {
	return fsapi.Errorf(fsapi.NotExist, "there is no volume %d", id)
}

// loadVolumeState returns a volume's state, reading it on first use.
func (s *Store) loadVolumeState(ctx context.Context, id fsapi.VolumeID) (*volumeState, error) {
	s.mu.Lock()
	v := s.volumes[id]
	s.mu.Unlock()
	if v != nil {
		return v, nil
	}
	var rec volumeRecord
	var trees bool
	err := s.engine.View(ctx, func(r kv.Reader) (err error) {
		if rec, err = readVolume(r, id); err == nil {
			rec.ledger, err = readLedger(r, id)
		}
		if err == nil {
			trees, err = hasPrefix(r, treeRecheckPrefix(id))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Every writer of the record loads the state first, so an entry added meanwhile is at least as new as rec.
	if v = s.volumes[id]; v == nil {
		v = &volumeState{id: id, rec: rec}
		v.treeRechecks.Store(trees)
		s.volumes[id] = v
	}
	return v, nil
}

func errDeleting(name string) error {
	return fsapi.Errorf(fsapi.NotExist, "volume %q is being deleted", name)
}

// readVolume loads tx.volume if necessary.
func (tx *Tx) readVolume() error {
	if tx.haveVolume {
		return nil
	}
	rec, err := readVolume(tx.r, tx.vol)
	if err == nil {
		tx.volume, tx.haveVolume = rec, true
	}
	return err
}

// requireExclusive aborts the attempt unless it holds the volume lock exclusively. Update then retries with that lock.
func (tx *Tx) requireExclusive() error {
	if tx.exclusive {
		return nil
	}
	tx.needExclusive = true
	return errNeedExclusive
}

var errNeedExclusive = errors.New("the transaction needs the exclusive volume lock")

// putVolume writes the volume's record back.
func (tx *Tx) putVolume() {
	tx.needExclusive = true
	tx.key = volKey(tx.key, tabVolume, tx.vol)
	tx.val = appendVolume(tx.val[:0], &tx.volume)
	tx.w.Put(tx.key, tx.val)
}

// CreateVolume durably creates a volume whose root belongs to uid 0 and has mode 0755. It sets ID and Created, and
// fills unset policy fields from policy.Default. It returns fsapi.Exist if the name is taken, and Invalid if it is
// empty, longer than fsapi.MaxName or contains a slash or NUL.
func (s *Store) CreateVolume(ctx context.Context, v Volume) (Volume, error) {
	return s.CreateVolumeFor(ctx, v, 0, 0)
}

// CreateVolumeFor is CreateVolume with a root directory that belongs to uid and gid.
func (s *Store) CreateVolumeFor(ctx context.Context, v Volume, uid, gid uint32) (Volume, error) {
	if err := checkVolumeName(v.Name); err != nil {
		return Volume{}, err
	}
	v.Created = s.now()
	v.Deleting = false
	v.Policy = v.Policy.Or(policy.Default())
	root := newRoot(v.Created)
	root.Uid, root.Gid = uid, gid
	err := s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		id, err := nextVolumeID(w)
		if err != nil {
			return err
		}
		v.ID = id
		if err := reserveVolumeName(w, v.Name, id); err != nil {
			return err
		}
		w.Put(volKey(nil, tabVolume, id), appendVolume(nil, &volumeRecord{Volume: v}))
		w.Put(inoKey(nil, tabInode, id, fsapi.RootIno), appendInode(nil, root))
		w.Add(usageKey(nil, id, 0, usageTreeInodes), 1)
		return nil
	})
	if err != nil {
		return Volume{}, err
	}
	return v, nil
}

func newRoot(now time.Time) *Inode {
	return &Inode{Attr: fsapi.Attr{
		Ino: fsapi.RootIno, Type: fsapi.TypeDirectory, Mode: 0o755, Nlink: 2,
		Atime: now, Mtime: now, Ctime: now, Btime: now, Change: 1,
	}}
}

func checkVolumeName(name string) error {
	if name == "" || len(name) > fsapi.MaxName || strings.ContainsAny(name, "/\x00") {
		return fsapi.Errorf(fsapi.Invalid, "%q is not a valid volume name: want 1 to %d bytes without slash", name, fsapi.MaxName)
	}
	return nil
}

// nextVolumeID allocates a volume id. The counter is the tabNumber record of volume 0.
func nextVolumeID(w kv.Tx) (fsapi.VolumeID, error) {
	key := volKey(nil, tabNumber, 0)
	id, ok, err := getRecord(w, key, decodeNumber[fsapi.VolumeID])
	if err != nil || ok && (id == 0 || id == math.MaxUint32) {
		return 0, cmp.Or(err, corrupt(key, "bad number"))
	}
	id = max(id, 1)
	w.Put(key, putUint(nil, uint64(id)+1))
	return id, nil
}

func reserveVolumeName(w kv.Tx, name string, id fsapi.VolumeID) error {
	key := namedKey(tabVolName, name)
	_, ok, err := w.Get(key)
	if err != nil {
		return err
	}
	if ok {
		return fsapi.Errorf(fsapi.Exist, "there is a volume %q already", name)
	}
	w.Put(key, putUint(nil, uint64(id)))
	return nil
}

// scanVolumes calls fn for every volume record in id order, until fn returns false or an error.
func scanVolumes(r kv.Reader, fn func(volumeRecord) (bool, error)) error {
	return scanPrefix(r, []byte{tabVolume}, func(k, v []byte) (bool, error) {
		if len(k) != volKeyLen {
			return false, corrupt(k, "bad key")
		}
		rec, err := decodeVolume(k, v, keyVolume(k))
		if err != nil {
			return false, err
		}
		return fn(rec)
	})
}

// Volumes lists all volumes by number, those being deleted included.
func (s *Store) Volumes(ctx context.Context) ([]Volume, error) {
	var list []Volume
	err := s.engine.View(ctx, func(r kv.Reader) error {
		return scanVolumes(r, func(v volumeRecord) (bool, error) {
			list = append(list, v.Volume)
			return true, nil
		})
	})
	return list, err
}

// Volume returns a volume's record, or fsapi.NotExist.
func (s *Store) Volume(ctx context.Context, id fsapi.VolumeID) (Volume, error) {
	rec, err := view(ctx, s, func(r kv.Reader) (volumeRecord, error) { return readVolume(r, id) })
	return rec.Volume, err
}

// VolumePolicy returns a volume's storage policy with every field set, or the default if the volume no longer exists.
func (s *Store) VolumePolicy(ctx context.Context, id fsapi.VolumeID) (policy.Policy, error) {
	v, err := s.Volume(ctx, id)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return policy.Policy{}, err
	}
	return v.Policy.Or(policy.Default()), nil
}

func readVolume(r kv.Reader, id fsapi.VolumeID) (volumeRecord, error) {
	key := volKey(nil, tabVolume, id)
	val, ok, err := r.Get(key)
	if err != nil {
		return volumeRecord{}, err
	}
	if !ok {
		return volumeRecord{}, errNoVolume(id)
	}
	return decodeVolume(key, val, id)
}

// VolumeByName returns a volume's record, or fsapi.NotExist if it is missing or being deleted.
func (s *Store) VolumeByName(ctx context.Context, name string) (Volume, error) {
	return view(ctx, s, func(r kv.Reader) (Volume, error) {
		id, ok, err := getRecord(r, namedKey(tabVolName, name), decodeNumber[fsapi.VolumeID])
		if !ok {
			return Volume{}, cmp.Or(err, fsapi.Errorf(fsapi.NotExist, "there is no volume %q", name))
		}
		rec, err := readVolume(r, id)
		return rec.Volume, err
	})
}

// SetVolume durably updates a volume's Name, Quota and Policy; unset policy fields get the default. It returns
// fsapi.NotExist, or Exist if the new name is taken.
func (s *Store) SetVolume(ctx context.Context, v Volume) error {
	if err := checkVolumeName(v.Name); err != nil {
		return err
	}
	return s.changeVolume(ctx, v.ID, func(w kv.Tx, rec *volumeRecord) error {
		if rec.Name != v.Name {
			if err := reserveVolumeName(w, v.Name, v.ID); err != nil {
				return err
			}
			w.Delete(namedKey(tabVolName, rec.Name))
		}
		rec.Name, rec.Quota, rec.Policy = v.Name, v.Quota, v.Policy.Or(policy.Default())
		return nil
	})
}

// DeleteVolume marks a volume as deleting and frees its name. Later Updates fail, and ReclaimVolume deletes its
// records. It returns fsapi.Immutable if a file is under retention or a snapshot is locked.
func (s *Store) DeleteVolume(ctx context.Context, id fsapi.VolumeID) error {
	return s.changeVolume(ctx, id, func(w kv.Tx, rec *volumeRecord) error {
		if err := s.checkDeletable(w, rec); err != nil {
			return err
		}
		for _, ref := range rec.snaps {
			w.Delete(snapPeriodKey(id, ref.id))
		}
		rec.Deleting = true
		w.Delete(namedKey(tabVolName, rec.Name))
		return nil
	})
}

// CheckVolumeDeletable returns the error that DeleteVolume would return.
func (s *Store) CheckVolumeDeletable(ctx context.Context, id fsapi.VolumeID) error {
	return s.engine.View(ctx, func(r kv.Reader) error {
		rec, err := readVolume(r, id)
		if err != nil {
			return err
		}
		return s.checkDeletable(r, &rec)
	})
}

// checkDeletable returns fsapi.Immutable if a volume has retained files or locked snapshots.
func (s *Store) checkDeletable(r kv.Reader, rec *volumeRecord) error {
	ino, err := s.firstRetained(r, rec.ID)
	if err != nil {
		return err
	}
	if ino != 0 {
		return fsapi.Errorf(fsapi.Immutable, "volume %s holds files under retention, inode %d the first to end", rec.Name, ino)
	}
	for _, ref := range rec.snaps {
		if ref.deleting {
			continue
		}
		now := s.Ages()
		snap, err := readSnapshot(r, rec.ID, ref, now)
		if err != nil {
			return err
		}
		if now.Earliest().Before(snap.Until) {
			return errSnapshotLocked(&snap)
		}
	}
	return nil
}

func (s *Store) changeVolume(ctx context.Context, id fsapi.VolumeID, fn func(w kv.Tx, rec *volumeRecord) error) error {
	v, err := s.loadVolumeState(ctx, id)
	if err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.rec.Deleting {
		return errDeleting(v.rec.Name)
	}
	var rec volumeRecord
	err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		rec = v.rec
		if err := fn(w, &rec); err != nil {
			return err
		}
		w.Put(volKey(nil, tabVolume, id), appendVolume(nil, &rec))
		if slices.Equal(rec.Policy.Copies, v.rec.Policy.Copies) {
			return nil
		}
		if err := noteVolumeGrace(s, w, id, v.rec.Policy, rec.Policy); err != nil {
			return err
		}
		return v.queueVolumeRecheck(w, Recheck{PolicyChanged: true, Since: s.now()})
	})
	if err != nil {
		return err
	}
	deletesSnapshot := len(rec.snaps) <= len(v.rec.snaps) && !slices.Equal(rec.snaps, v.rec.snaps)
	if v.rec = rec; deletesSnapshot {
		return IgnoreQueued(s.Sync(ctx))
	}
	return s.Sync(ctx)
}

// volumeTables lists the per-volume tables in the order in which ReclaimVolume empties them. Dentries come first, so
// that no half-deleted file is reachable.
const volumeTables = "DILdMTtOQqYXEHGghRKuZcCJ"

// ReclaimVolume deletes up to max records of a deleted volume, and reports whether more remain. It subtracts the
// volume's chunks from their segments' live bytes. It returns fsapi.Busy unless the volume is marked as deleting.
func (s *Store) ReclaimVolume(ctx context.Context, id fsapi.VolumeID, max int) (more bool, err error) {
	v, err := s.loadVolumeState(ctx, id)
	if err != nil {
		return false, err
	}
	var last []byte
	err = s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		rec, err := readVolume(w, id)
		if err != nil {
			return err
		}
		if !rec.Deleting {
			return fsapi.Errorf(fsapi.Busy, "volume %q is in use; delete it first", rec.Name)
		}
		from := v.reclaimedVolume.within(nil)
		last, err = reclaimTables(w, id, from, max)
		if more = last != nil || from != nil; err != nil || more {
			return err
		}
		w.Delete(namedKey(tabSetting, surveySetting(id))) // upkeep drops the volume's marks
		for _, tab := range []byte{tabVolume, tabNumber, tabJournalBytes} {
			w.Delete(volKey(nil, tab, id))
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	if v.reclaimedVolume.set(last); !more {
		s.mu.Lock()
		delete(s.volumes, id)
		s.mu.Unlock()
	}
	return more, nil
}

// reclaimTables deletes up to limit records of a volume, starting at the key from unless that is nil. It returns the last
// one if it reached the limit. The scans are tracked, so concurrent calls conflict.
func reclaimTables(w kv.Tx, vol fsapi.VolumeID, from []byte, limit int) (last []byte, err error) {
	var prefixes, keys [][]byte
	for _, tab := range []byte(volumeTables) {
		prefixes = append(prefixes, volKey(nil, tab, vol))
	}
	var chunks []fsapi.Location
	for _, prefix := range append(prefixes, requestsKey(nil, vol), tombstonesKey(nil, vol), trashIndexKey(vol), trashNotesKey(vol), uploadsKey(nil, vol)) {
		start := prefix
		if bytes.HasPrefix(from, prefix) {
			start, from = from, nil
		}
		if from != nil || last != nil {
			continue
		}
		err := w.Scan(start, prefixEnd(nil, prefix), func(k, v []byte) (bool, error) {
			if k[0] == tabChunk {
				c, err := decodeChunk(k, v)
				if err != nil {
					return false, err
				}
				chunks = append(chunks, c.Loc)
			}
			if keys = append(keys, bytes.Clone(k)); len(keys) >= limit {
				last = keys[len(keys)-1]
			}
			return last == nil, nil
		})
		if err != nil {
			return nil, err
		}
	}
	for _, k := range keys {
		w.Delete(k)
	}
	for _, loc := range chunks {
		if !loc.Segment.IsJournal() {
			w.Add(segmentKey(nil, tabLiveBytes, loc.Segment), -int64(loc.Length))
		}
	}
	return last, nil
}
