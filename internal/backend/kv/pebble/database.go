package pebble

import (
	"cmp"
	"errors"
	"hash/maphash"
	"iter"
	"log/slog"
	"math"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// database is one reference-counted Pebble instance. Recovery replaces it with another on the same directory, and it
// stays open until its last reader has finished.
type database struct {
	db           *pebble.DB
	guard        *guardFS
	dir          string
	log          *slog.Logger
	onDamage     func(error)
	scrubOptions sstable.ReaderOptions // they bypass the block cache
	counters     *counterCache         // used by apply only
	last         kv.Position           // of the newest batch; used by apply only
	deleted      deletedKeys
	throttle     writeThrottle

	applying        atomic.Uint64                  // seq of the newest batch that memtables may hold
	applied         atomic.Uint64                  // seq of the last completed apply
	sharedSnap      atomic.Pointer[sharedSnapshot] // the snapshot that readers share
	memTableRotated atomic.Bool                    // the next apply drops sharedSnap
	needsWALMark    atomic.Bool                    // a new WAL has no walMarkKey record yet

	refs    atomic.Int64 // one until retired, plus one for each snapshot or call
	retired atomic.Bool
	idle    chan struct{} // closed when refs is 0
	closed  chan struct{} // closed when the database is closed
}

// openDatabase opens the store's directory. If prev, a frozen predecessor, is not nil, table deletions are deferred
// because its readers may still need the files.
func openDatabase(s *store, prev *database) (*database, error) {
	d := &database{
		guard: newGuardFS(s.fs, s.o.Dir, s.o.Clock), dir: s.o.Dir, log: s.o.Log, onDamage: s.reportDamage,
		idle: make(chan struct{}), closed: make(chan struct{}),
	}
	d.deleted.seed = maphash.MakeSeed()
	d.guard.deferRemovals = prev != nil
	if s.committed != nil {
		d.guard.committed = func() <-chan struct{} { return s.committed(kv.Seq(d.applying.Load())) }
	}
	d.throttle.init(s.o)
	d.refs.Store(1)
	po := d.options(s.o, s.cache)
	if s.tune != nil {
		s.tune(po)
	}
	if po.DisableWAL {
		d.throttle.refreshBytes = s.o.MemTableBytes / 4
	}
	if po.DisableAutomaticCompactions {
		d.throttle.maxL0Sublevels = math.MaxInt64 // nothing would ever lower it
	}
	po.Experimental.CompactionScheduler = newScheduler()
	resolved := po.Clone()
	resolved.EnsureDefaults()
	d.scrubOptions = resolved.MakeReaderOptions()
	err := d.syncManifest(s.baseFS)
	if err == nil {
		d.db, err = pebble.Open(s.o.Dir, po)
	}
	if err != nil {
		writeErr := d.guard.failure()
		d.guard.undoFailedOpen()
		if writeErr == nil && prev == nil {
			return nil, loadError(d.dir, err)
		}
		return nil, openError(d.dir, cmp.Or(writeErr, err))
	}
	d.counters = newCounterCache(d.db)
	d.last, _ = d.position() // callers read the position again and report errors
	d.guard.opened.Store(true)
	if err := d.guard.failure(); err != nil {
		d.discard()
		d.guard.undoFailedOpen()
		return nil, openError(d.dir, err)
	}
	return d, nil
}

// replay applies the batches that a newly opened database lacks, and returns their number.
func (d *database) replay(missing func(after kv.Seq) iter.Seq2[kv.Commit, error]) (n int, err error) {
	p, err := d.position()
	if err != nil {
		return 0, err
	}
	for c, err := range missing(p.Seq) {
		if err == nil {
			err = d.apply(c)
		}
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// position returns the Position of the last applied batch.
func (d *database) position() (p kv.Position, err error) {
	v, closer, err := d.db.Get(kv.StateKey())
	if errors.Is(err, pebble.ErrNotFound) {
		return p, nil
	}
	if err != nil {
		return p, readError(err)
	}
	defer closer.Close()
	if v, _, err = decodeValue(v); err != nil {
		return p, err
	}
	return kv.DecodePosition(v)
}

// maxReusedBatchBytes limits the batch buffers that Pebble reuses, in bytes. A journal frame fits in one.
const maxReusedBatchBytes = 2 << 20

// apply implements kv.Store.Apply. If the WAL fails after the batch has become visible, apply succeeds and the next
// call reports the error.
func (d *database) apply(c kv.Commit) error {
	if err := d.guard.failure(); err != nil {
		return err
	}
	b := d.newBatch(len(c.Ops) + 64)
	defer func() { _ = b.Close() }() // recycles the buffer
	if err := d.fillBatch(b, c); err != nil {
		d.deleted.clear()
		return err
	}
	if d.memTableRotated.Load() && d.memTableRotated.CompareAndSwap(true, false) {
		d.dropSharedSnapshot()
	}
	d.applying.Store(uint64(c.Seq))
	if err := d.db.Apply(b, pebble.NoSync); err != nil {
		d.deleted.clear()
		return err
	}
	d.applied.Store(uint64(c.Seq))
	d.throttle.recordWrite(len(c.Ops))
	prev := d.last
	d.last = kv.Position{Seq: c.Seq, Stamp: c.Stamp}
	if d.needsWALMark.Load() && d.needsWALMark.CompareAndSwap(true, false) && prev.Seq+1 == c.Seq {
		return d.db.Set([]byte(walMarkKey), appendWALMark(nil, prev), pebble.NoSync)
	}
	return nil
}

// fillBatch translates a commit's operations into a Pebble batch.
func (d *database) fillBatch(b *pebble.Batch, c kv.Commit) error {
	ops := kv.ReadOps(c.Ops)
	for ops.Next() {
		op := &ops.Op
		var out *pebble.DeferredBatchOp
		switch op.Kind {
		case kv.OpPut:
			d.counters.invalidate(op.Key)
			d.deleted.noteWrite(op.Key)
			out = b.SetDeferred(len(op.Key), 1+len(op.Value))
			out.Value[0] = tagValue
			copy(out.Value[1:], op.Value)
		case kv.OpDelete:
			d.counters.invalidate(op.Key)
			d.deleted.noteDelete(op.Key, uint64(c.Seq))
			out = b.DeleteDeferred(len(op.Key))
		case kv.OpAdd:
			d.deleted.noteWrite(op.Key)
			out = d.counters.addOp(b, op)
		}
		copy(out.Key, op.Key)
		if err := out.Finish(); err != nil {
			return err
		}
	}
	return ops.Err()
}

func (d *database) newBatch(size int) *pebble.Batch {
	if size < maxReusedBatchBytes/4 {
		return d.db.NewBatchWithSize(size)
	}
	return d.db.NewBatch(pebble.WithInitialSizeBytes(size), pebble.WithMaxRetainedSizeBytes(maxReusedBatchBytes))
}

// sync implements kv.Store.Sync by syncing an empty WAL record, which follows all applied batches.
func (d *database) sync() error {
	if err := d.guard.failure(); err != nil {
		return err
	}
	if err := d.db.LogData(nil, pebble.Sync); err != nil {
		return err
	}
	return d.guard.failure()
}

// acquire takes a reference. It returns false if the last one has been released.
func (d *database) acquire() bool { return addRef(&d.refs) }

// addRef increments a reference count unless it is zero, and reports whether it did.
func addRef(refs *atomic.Int64) bool {
	for {
		n := refs.Load()
		if n == 0 {
			return false
		}
		if refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

func (d *database) release() {
	if d.refs.Add(-1) == 0 {
		close(d.idle)
	}
}

// retire drops the store's reference, so that the database can close after its last reader.
func (d *database) retire() {
	d.retired.Store(true)
	d.dropSharedSnapshot()
	d.release()
}

// close waits for the readers of a retired database and closes it.
func (d *database) close() error {
	<-d.idle
	failed := d.guard.failure()
	d.guard.close()
	err := d.db.Close()
	close(d.closed)
	if failed != nil {
		return failed
	}
	return fsapi.Wrap(fsapi.IO, err, "kv: close "+d.dir)
}

// discard closes a database that was never exposed to readers.
func (d *database) discard() {
	d.guard.freeze()
	d.retire()
	_ = d.close() // the caller already has the relevant error
}
