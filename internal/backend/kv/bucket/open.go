package bucket

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Engine is a kv.Engine whose state is in a bucket.
type Engine struct {
	kv.Engine
	s        *store
	once     sync.Once
	closeErr error
}

var _ kv.Engine = (*Engine)(nil)

// Open takes over the state in the bucket, or initializes an empty bucket. Any previous writer is fenced from its next
// write on. If the bucket is full, the takeover waits for room, and the engine works on the state that it has found.
//
// It returns fsapi.Fenced if yet another writer takes over meanwhile; fsapi.NotSupported if the store lacks conditional
// writes and o.Lease is nil; fsapi.Corrupt if an object has no intact copy or is sealed with another key; and fsapi.Busy if o.Dir
// is in use or the bucket keeps rejecting the takeover.
func Open(ctx context.Context, o Options) (*Engine, error) {
	o.setDefaults()
	s := newStore(o)
	e, err := s.start(ctx)
	if isFull(err) && !o.Staged {
		s.cancel()
		if failed := s.abortOpen(); failed != nil {
			return nil, errors.Join(err, failed)
		}
		s = newStore(o)
		e, err = startDeferred(ctx, s, err)
	}
	if err != nil {
		s.cancel()
		return nil, errors.Join(err, s.abortOpen())
	}
	return e, nil
}

// openAttempts limits the attempts of each write during Open, so that the operator gets an error. The object client
// also retries each one.
const openAttempts = 3

// newStore returns a store that is not open yet.
func newStore(o Options) *store {
	s := &store{opts: o, log: o.Log, checkpointDue: make(chan struct{}, 1), uploadDue: make(chan struct{}, 1)}
	s.full.waiters = map[context.Context]context.CancelCauseFunc{}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.backgroundCtx, s.stopBackground = context.WithCancel(s.ctx)
	s.remote = &bucketClient{Store: o.Objects, key: o.Key, clock: o.Clock, random: o.Random, retryPolicy: o.retryPolicy()}
	s.remote.outage.report, s.remote.maxAttempts = s.reportOutage, openAttempts
	return s
}

func (s *store) reportOutage(since time.Time, err error) {
	if err != nil {
		s.log.Warn("cannot write metadata to the bucket; retrying", "store", s.remote.Info().URL, "err", err)
		return
	}
	s.log.Info("metadata writes to the bucket have resumed", "store", s.remote.Info().URL, "waited", s.opts.Clock.Now().Sub(since))
}

// start performs the takeover and starts the background goroutines.
func (s *store) start(ctx context.Context) (*Engine, error) {
	if err := s.lockDir(); err != nil {
		return nil, err
	}
	checked, err := s.checkState(ctx)
	if err != nil {
		return nil, err
	}
	// 1. Fencing needs conditional writes, or a lease instead.
	if err := s.ensureFencing(ctx); err != nil {
		return nil, err
	}
	// 2. After this no earlier writer can commit a manifest, so none deletes objects that this writer needs.
	if err := s.takeHead(ctx); err != nil {
		return nil, err
	}
	// 3. Load the state and fence the journal.
	config, err := s.loadState(ctx, checked)
	if err != nil {
		return nil, s.explainOpenError(ctx, err)
	}
	if err := s.repairCheckpoint(ctx); err != nil {
		s.log.Warn("some metadata objects may have only one copy; the next scrub tries again", "err", err)
	}
	return s.run(config)
}

// run makes the engine of a loaded store, and starts the background goroutines.
func (s *store) run(config kv.Config) (*Engine, error) {
	inner, err := kv.NewEngine(s, config)
	if err != nil {
		return nil, err
	}
	s.remote.maxAttempts = 0
	if !s.opts.Staged {
		s.background.Go(s.runCheckpoints)
	}
	s.background.Go(s.runUploads)
	if s.opts.FenceCheckInterval > 0 {
		s.background.Go(s.watchFence)
	}
	return &Engine{Engine: inner, s: s}, nil
}

// loadState opens the current manifest's tables without downloading them, replays the journal and fences it.
func (s *store) loadState(ctx context.Context, checked map[uint64]journalRecord) (kv.Config, error) {
	position, err := s.openTables(ctx)
	if err != nil {
		return kv.Config{}, err
	}
	return s.takeJournal(ctx, position, checked)
}

// explainOpenError wraps cause in fsapi.Fenced if another writer has replaced the head, which explains missing or
// foreign objects.
func (s *store) explainOpenError(ctx context.Context, cause error) error {
	h, _, err := s.remote.loadHead(ctx)
	if err == nil && h.salt != s.chain.head.salt && fsapi.KindOf(cause) != fsapi.Fenced {
		return fsapi.Errorf(fsapi.Fenced, "kv: %s: another writer took over while this one started: %w", s.remote.Info().URL, cause)
	}
	return cause
}

// lockDir creates and locks the cache directory.
func (s *store) lockDir() error {
	if err := s.opts.FS.MkdirAll(s.opts.Dir, 0o700); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "kv: make cache directory "+s.opts.Dir)
	}
	lock, err := s.opts.FS.Lock(path.Join(s.opts.Dir, "lock"))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fsapi.Errorf(fsapi.Busy, "kv: cache directory %s is in use by another process", s.opts.Dir)
	}
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "kv: lock cache directory "+s.opts.Dir)
	}
	s.unlock = lock.Close
	return nil
}

// ensureFencing takes the lease if one is configured, and otherwise verifies that the store supports conditional writes.
func (s *store) ensureFencing(ctx context.Context) error {
	if s.opts.Lease != nil {
		l, err := takeLease(ctx, s.remote, &s.opts)
		if err != nil {
			return err
		}
		s.lease, s.remote.Store = l, l
		return nil
	}
	return object.RequireFencing(ctx, s.opts.Objects)
}

// Limits on the conditional writes that Open may lose.
const (
	// maxLostPuts is for one object: the head, or one number of the journal.
	maxLostPuts = 16
	// maxFenceAttempts is for the end of a journal to which the previous writer still appends. That
	// writer is fenced at its next checkpoint, which comes much sooner.
	maxFenceAttempts = 10_000
)

// errContended returns the error for reaching one of these limits.
func (c *bucketClient) errContended(key string) error {
	return fsapi.Errorf(fsapi.Busy, "kv: %s keeps refusing the conditional write of %s: stop other servers that use it and start again; "+
		"if there are none, the service's conditional writes are faulty: add --single-writer-lease", c.Info().URL, key)
}

// loadManifest reads the manifest that h names. Before the first checkpoint it is empty, and the pair is nil.
func (c *bucketClient) loadManifest(ctx context.Context, h head) (manifest, *twin.Pair, error) {
	if h.manifest.number == 0 {
		return manifest{replayFrom: h.replayFrom}, nil, nil
	}
	key := h.manifest.manifestKey()
	m, p, err := twin.Read(ctx, c.Store, key, sealedFormat(c.key, 256<<10, func(hd header, plain []byte) (manifest, error) {
		m, err := decodeManifest(hd, plain)
		if err == nil && m.objectRef != h.manifest {
			err = fsapi.Errorf(fsapi.Corrupt, "it is manifest %d of epoch %d", m.number, m.epoch)
		}
		return m, err
	}))
	if err != nil && p != nil {
		err = c.errLost(key, err)
	}
	return m, p, err
}

// openTables opens the cache and the tables of the current manifest.
func (s *store) openTables(ctx context.Context) (p kv.Position, err error) {
	m, _, err := s.remote.loadManifest(ctx, s.chain.head)
	if err != nil {
		return p, err
	}
	s.chain.current = m
	local := noSyncFS{s.opts.FS}
	s.cache = newPageCache(s.ctx, local, path.Join(s.opts.Dir, "cache"), &s.opts, s.remote)
	s.cache.checkFence = s.checkFence
	if err := s.cache.loadExisting(m.tables); err != nil {
		return p, fsapi.Wrap(fsapi.IO, err, "kv: open the cache in "+s.opts.Dir)
	}
	s.tableFS, s.Tables, p, err = openTieredTables(&s.opts, local, s.cache, &m, path.Join(s.opts.Dir, "db"), s.opts.disableCompactions)
	return p, err
}

// openTieredTables recreates dir and opens Pebble in it on the tables of m.
func openTieredTables(o *Options, local osfs.FS, c *pageCache, m *manifest, dir string, disableCompactions bool) (*tieredFS, *pebble.Tables, kv.Position, error) {
	memFS, err := prepareDirs(local, dir, m.files)
	if err != nil {
		return nil, nil, kv.Position{}, fsapi.Wrap(fsapi.IO, err, "kv: make "+dir)
	}
	t := newTieredFS(memFS, pebble.AdaptFS(local), c, m.tables)
	tables, p, err := pebble.OpenTables(pebble.Options{
		Dir: dir, Clock: o.Clock, CacheBytes: o.CacheBytes, MemTableBytes: o.MemTableBytes, Log: o.Log,
	}, pebble.TablesOptions{Files: t, DisableCompactions: disableCompactions, ManifestBytes: 1 << 20})
	return t, tables, p, err
}

// prepareDirs empties dir on disk, and returns an in-memory file system in which dir contains files.
func prepareDirs(disk osfs.FS, dir string, files []inlineFile) (vfs.FS, error) {
	if err := disk.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := disk.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	memFS := vfs.NewMem()
	if err := memFS.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	for _, f := range files {
		w, err := memFS.Create(path.Join(dir, f.name), vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, err
		}
		_, err = w.Write(bytes.Clone(f.data)) // Write may modify its argument
		if err := errors.Join(err, w.Close()); err != nil {
			return nil, err
		}
	}
	return memFS, nil
}

// takeJournal replays and repairs the journal, and appends this writer's fence (B4). It need not read the checked objects.
func (s *store) takeJournal(ctx context.Context, p kv.Position, checked map[uint64]journalRecord) (kv.Config, error) {
	r := replayer{target: s.Tables, last: p, limit: s.opts.TailBytes}
	repaired := map[uint64][2]error{}
	scan := journalScan{next: s.chain.current.replayFrom}
	scan.read = func(ctx context.Context, n uint64) (journalRecord, bool, error) {
		if rec, ok := checked[n]; ok {
			return rec, true, nil
		}
		return s.remote.repairJournal(ctx, n)
	}
	scan.visit = func(rec journalRecord) error {
		repaired[rec.number] = rec.faults
		s.journal.countObject(rec.size, &s.opts)
		return s.remote.wrapError(journalKey(rec.number), r.applyRecord(ctx, rec, s.journal.epoch))
	}
	if s.opts.AcceptLoss {
		scan.onGap = r.noteGap
	}
	for attempts, stalled := 0, 0; ; attempts, stalled = attempts+1, stalled+1 {
		if attempts == maxFenceAttempts || stalled == maxLostPuts {
			return kv.Config{}, s.remote.errContended(journalKey(s.journal.next))
		}
		if err := s.remote.scanJournal(ctx, &scan); err != nil {
			return kv.Config{}, err
		}
		if s.journal.next != scan.next {
			s.journal.next, stalled = scan.next, 0
		}
		won, err := s.writeFence(ctx)
		if err != nil {
			return kv.Config{}, err
		}
		if won {
			break
		}
	}
	// A later writer may have garbage-collected the number that the fence took, in which case it was not the end of the
	// journal (B6).
	h, _, err := s.remote.loadHead(ctx)
	if err != nil {
		return kv.Config{}, err
	}
	if h.salt != s.chain.head.salt {
		return kv.Config{}, s.errFenced(keyHead)
	}
	s.journal.fences = append(r.fences, s.journal.next-epochGap)
	s.journal.journaled, s.loss = r.last, r.loss
	for i, n := range slices.Sorted(maps.Keys(repaired)) {
		// A crash may leave the last objects with one copy.
		if faults := repaired[n]; i < len(repaired)-maxInFlight || !errors.Is(errors.Join(faults[:]...), fsapi.NotExist) {
			s.noteRepairs(faults)
		}
	}
	return r.engineConfig(&s.opts), nil
}

func (r *replayer) engineConfig(o *Options) kv.Config {
	return kv.Config{
		Last: r.last, Recovered: r.batches, TailBytes: o.TailBytes, RetainUnsynced: true,
		SlowSync: true, MaxConcurrentSyncs: maxInFlight, Clock: o.Clock, Rand: o.Rand,
	}
}

// writeFence writes the journal object that starts this writer's epoch. won is false if its number is taken.
func (s *store) writeFence(ctx context.Context) (won bool, err error) {
	put := s.journal.newPut(s.remote, kindFence, s.journal.next, []byte(s.opts.WriterName))
	err = s.remote.retry(ctx, func(ctx context.Context) (err error) {
		if won, err = s.remote.create(ctx, put.key, put.body); won { // this replaces any twin of the fenced writer (B7)
			_, err = object.PutBytes(ctx, s.remote.Store, twin.Key(put.key), put.body, object.Condition{})
		}
		return err
	})
	if won {
		s.journal.next += epochGap
	}
	return won, err
}

// releaseResources closes the local files and releases the lease and the directory lock.
func (s *store) releaseResources() error {
	var errs []error
	if s.Tables != nil {
		errs = append(errs, s.Tables.Close())
	}
	if s.tableFS != nil {
		errs = append(errs, s.tableFS.close())
	}
	if s.cache != nil {
		s.cache.close()
	}
	if s.lease != nil {
		errs = append(errs, s.lease.release())
	}
	if s.unlock != nil {
		errs = append(errs, s.unlock())
	}
	return fsapi.Wrap(fsapi.IO, errors.Join(errs...), "kv: close "+s.opts.Dir)
}

// abortOpen cleans up after a failed start.
func (s *store) abortOpen() error {
	s.stopBackground()
	s.background.Wait()
	return s.releaseResources()
}

// Close implements kv.Engine. If the bucket is full, or unreachable for Options.CloseTimeout, it returns an error, and unsynced
// batches are lost.
func (e *Engine) Close() error {
	e.once.Do(func() {
		done := make(chan struct{})
		go func() {
			select {
			case <-e.s.opts.Clock.After(e.s.opts.CloseTimeout):
				e.s.cancel()
			case <-done:
			}
		}()
		if e.Full() != nil && errors.Is(e.Sync(e.s.ctx), kv.ErrQueued) {
			e.s.cancel()
		}
		e.closeErr = e.Engine.Close()
		close(done)
	})
	return e.closeErr
}
