package meta

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Store holds the metadata of all volumes in one engine. It must be the engine's only writer, because it caches volume
// records; see also OpenReadOnly. Safe for concurrent use.
type Store struct {
	engine   kv.Engine
	clock    clock.Clock
	user     Ownership    // Options.ServerUser
	txs      *sync.Pool   // of *Tx; shared with the results of Pin
	lastTime atomic.Int64 // latest result of now, in Unix nanoseconds

	mu      sync.Mutex
	volumes map[fsapi.VolumeID]*volumeState // guarded by mu

	inodes         *inodeCache
	reads          *readCache
	extentEnds     extentEndCache
	fragmentMarks  markCache
	checkDiskSpace func() error  // Options.CheckDiskSpace
	grace          time.Duration // Options.Grace
	grants         grantCounters
	quotaChains    dirCache[[]dirQuota]    // quotas above directories
	depths         dirCache[int]           // of directories
	policies       dirCache[policy.Policy] // policies of directories
	inheritEpoch   atomic.Uint64           // advances when an inherited policy or a depth may have changed
	trackers       Trackers

	defaultVolume string // Options.DefaultVolume
	drives        driveGuard

	ages      *age.Clock                  // set by Open
	savedAges atomic.Pointer[age.Reading] // see SaveDateCorrection

	retainedDirs retainedFilters
}

// formatVersion is the layout of records this package writes and reads.
const formatVersion = 2

const formatMagic = "strake-meta"

// Open opens the store in an engine, and initializes an empty one. The caller closes the engine. It returns
// fsapi.NotSupported for another format version.
func Open(ctx context.Context, e kv.Engine, o Options) (*Store, error) {
	s := newStore(e, o)
	_, err := e.Update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		key := []byte{tabFormat}
		v, ok, err := w.Get(key)
		if err != nil {
			return err
		}
		if ok {
			if err := checkFormat(key, v); err != nil {
				return err
			}
			return s.startAges(w, &o)
		}
		if err := checkEmpty(w); err != nil {
			return err
		}
		w.Put(key, putUint([]byte(formatMagic), formatVersion))
		return s.startAges(w, &o)
	})
	if err != nil {
		return nil, err
	}
	if o.Uptime != nil {
		s.engine = &datedEngine{Engine: e, s: s}
	}
	return s, nil
}

func newStore(e kv.Engine, o Options) *Store {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	s := &Store{inodes: new(inodeCache), engine: e, clock: o.Clock, user: o.ServerUser, checkDiskSpace: o.CheckDiskSpace, grace: o.Grace, defaultVolume: o.DefaultVolume, drives: driveGuard{o.DriveLeaving}, volumes: map[fsapi.VolumeID]*volumeState{}}
	s.reads = newReadCache(cmp.Or(o.ReadCacheBytes, DefaultReadCacheBytes))
	if !o.MinTime.IsZero() {
		s.lastTime.Store(o.MinTime.UnixNano())
	}
	s.txs = &sync.Pool{New: func() any { return newTx(s) }}
	return s
}

// checkEmpty rejects an engine that has keys but no format record: an interrupted Load, or foreign data.
func checkEmpty(r kv.Reader) error {
	return r.Scan([]byte{0}, nil, func(k, _ []byte) (bool, error) {
		return false, fsapi.Errorf(fsapi.Corrupt, "the metadata holds %s but no format record: it was loaded in part, or is something else", keyText(k))
	})
}

func checkFormat(key, v []byte) error {
	if len(v) < len(formatMagic) || string(v[:len(formatMagic)]) != formatMagic {
		return corrupt(key, "not the format record of a metadata store")
	}
	d := decoder{b: v[len(formatMagic):]}
	n := d.uint()
	switch {
	case !d.done() || n == 0:
		return corrupt(key, "bad format version")
	case n < formatVersion:
		return fsapi.Errorf(fsapi.NotSupported,
			"the metadata has format %d, older than the %d this version of strake reads; copy the data out with the strake that wrote it", n, formatVersion)
	case n > formatVersion:
		return fsapi.Errorf(fsapi.NotSupported,
			"the metadata has format %d but this version of strake knows formats up to %d; use a newer strake", n, formatVersion)
	}
	return nil
}

// View runs fn on a consistent, read-only view of a volume. fn must not retain tx.
func (s *Store) View(ctx context.Context, vol fsapi.VolumeID, fn func(tx *Tx) error) error {
	tx := takeTx(s)
	defer s.releaseTx(tx)
	epoch := s.inheritEpoch.Load()
	return s.engine.View(ctx, func(r kv.Reader) error {
		tx.begin(vol, r, nil)
		tx.inheritEpoch = epoch // read before r was opened, so that stale values are never cached
		if err := fn(tx); err != nil {
			return err
		}
		tx.publish(0)
		return nil
	})
}

// Update runs fn as one transaction on a volume. It retries after a conflict, to reserve more inode numbers, or to take
// the volume lock exclusively, so fn may run several times. fn must not retain tx or call Update. Update returns
// fsapi.NotExist if the volume is missing or being deleted.
func (s *Store) Update(ctx context.Context, vol fsapi.VolumeID, o kv.UpdateOptions, fn func(tx *Tx) error) (kv.Seq, error) {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return 0, err
	}
	tx := takeTx(s)
	defer s.releaseTx(tx)
	tx.exclusive = false
	for need := numbersLow; ; {
		if err := s.reserveNumbers(ctx, v, need); err != nil {
			return 0, err
		}
		tx.outOfNumbers, tx.needExclusive = false, false
		seq, err := tx.tryCommit(ctx, v, fn)
		switch {
		case tx.outOfNumbers:
			need *= 8
		case tx.needExclusive && !tx.exclusive:
			tx.exclusive = true
		case err == nil && o.Sync && seq != 0:
			return seq, s.engine.Sync(ctx)
		default:
			return seq, err
		}
	}
}

// tryCommit runs fn under the volume lock, commits, and updates the caches.
func (tx *Tx) tryCommit(ctx context.Context, v *volumeState, fn func(tx *Tx) error) (kv.Seq, error) {
	if tx.exclusive {
		v.mu.Lock()
		defer v.mu.Unlock()
	} else {
		v.mu.RLock()
		defer v.mu.RUnlock()
	}
	seq, err := tx.s.engine.Update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error { return tx.runAttempt(v, tx.observer.observe(w), fn) })
	if tx.observer.removed && seq != 0 {
		tx.s.trackers.Volume(v.id).Removals.Add(1)
	}
	if tx.observer.trashBytes != 0 && seq != 0 {
		tx.s.trackers.Volume(v.id).TrashBytes.Add(tx.observer.trashBytes)
	}
	if tx.observer.surplus {
		tx.s.trackers.Volume(v.id).Surplus.Add(1)
	}
	tx.s.trackers.publish(&tx.observer)
	tx.s.trackers.notifySegmentChanges(seq, tx.segmentChanges)
	if err != nil {
		return seq, err
	}
	if tx.exclusive {
		v.rec = tx.volume
	}
	tx.publish(seq)
	return seq, nil
}

// runAttempt runs fn once and writes the transaction's deferred records.
func (tx *Tx) runAttempt(v *volumeState, w kv.Tx, fn func(tx *Tx) error) error {
	tx.begin(v.id, w, w)
	tx.numbers, tx.volume, tx.haveVolume, tx.state = &v.numbers, v.rec, true, v
	if tx.volume.Deleting {
		return errDeleting(tx.volume.Name)
	}
	if tx.hist.begin(w, v.rec.snaps) {
		tx.w = &tx.hist
	}
	err := fn(tx)
	switch {
	case tx.outOfNumbers:
		return errOutOfNumbers
	case tx.needExclusive && !tx.exclusive:
		return errNeedExclusive
	case err != nil:
		return err
	}
	if err := tx.acct.chargeOwners(); err != nil {
		return err
	}
	if err := tx.finish(); err != nil {
		return err
	}
	return tx.hist.err
}

func (s *Store) releaseTx(tx *Tx) {
	tx.begin(0, nil, nil)
	tx.hist.begin(nil, nil)
	s.txs.Put(tx)
}

// Sync returns when everything committed before the call is durable.
func (s *Store) Sync(ctx context.Context) error { return s.engine.Sync(ctx) }

// update runs a transaction without a volume lock or snapshot history.
func (s *Store) update(ctx context.Context, o kv.UpdateOptions, fn func(w kv.Tx) error) error {
	_, err := s.trackers.update(ctx, s.engine, o, fn)
	return err
}

// now returns the wall clock time, clamped so that it never goes backwards. The exception is the correction of a date
// that was far ahead: all stamps would otherwise stand still at that date.
func (s *Store) now() time.Time {
	for {
		last, n := s.lastTime.Load(), s.clock.Now().UnixNano()
		if last-n > int64(age.MaxSkew) {
			if latest := s.Ages().Latest().UnixNano(); last-latest > int64(age.MaxSkew) {
				s.lastTime.CompareAndSwap(last, latest)
				continue
			}
		}
		if n <= last || s.lastTime.CompareAndSwap(last, n) {
			return timeOf(max(n, last))
		}
	}
}

// Ownership is the owner and group of an inode.
type Ownership struct{ Uid, Gid uint32 }

// ServerUser returns Options.ServerUser.
func (s *Store) ServerUser() Ownership { return s.user }
