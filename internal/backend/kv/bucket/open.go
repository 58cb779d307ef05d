package bucket

import (
	"bytes"
	"context"
	"errors"
	"path"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/object"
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
// write on.
//
// It returns fsapi.Fenced if yet another writer takes over meanwhile; fsapi.NotSupported if the store lacks conditional
// writes and o.Lease is nil; fsapi.Corrupt if an object is damaged or sealed with another key; and fsapi.Busy if o.Dir
// is in use or the bucket keeps rejecting the takeover.
func Open(ctx context.Context, o Options) (*Engine, error) {
	o.setDefaults()
	s := newStore(o)
	e, err := s.start(ctx)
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
	// 1. Fencing needs conditional writes, or a lease instead.
	if err := s.ensureFencing(ctx); err != nil {
		return nil, err
	}
	// 2. After this no earlier writer can commit a manifest, so none deletes objects that this writer needs.
	if err := s.takeHead(ctx); err != nil {
		return nil, err
	}
	// 3. Load the state and fence the journal.
	config, err := s.loadState(ctx)
	if err != nil {
		return nil, s.explainOpenError(ctx, err)
	}
	inner, err := kv.NewEngine(s, config)
	if err != nil {
		return nil, err
	}
	s.remote.maxAttempts = 0
	s.background.Go(s.runCheckpoints)
	s.background.Go(s.runUploads)
	if s.opts.FenceCheckInterval > 0 {
		s.background.Go(s.watchFence)
	}
	return &Engine{Engine: inner, s: s}, nil
}

// loadState opens the current manifest's tables without downloading them, replays the journal and fences it.
func (s *store) loadState(ctx context.Context) (kv.Config, error) {
	position, err := s.openTables(ctx)
	if err != nil {
		return kv.Config{}, err
	}
	return s.takeJournal(ctx, position)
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
func (s *store) errContended(key string) error {
	return fsapi.Errorf(fsapi.Busy, "kv: %s keeps refusing the conditional write of %s: stop other servers that use it and start again; "+
		"if there are none, the service's conditional writes are faulty: add --single-writer-lease", s.remote.Info().URL, key)
}

// takeHead starts a new writer epoch with a compare-and-swap of the head, the bucket's root object (B1 in doc.go).
func (s *store) takeHead(ctx context.Context) error {
	for range maxLostPuts {
		old, v, err := s.remote.loadHead(ctx)
		cond := object.IfVersion(v)
		switch {
		case errors.Is(err, fsapi.NotExist):
			old, cond = head{replayFrom: 1}, object.IfAbsent()
		case err != nil:
			return err
		}
		next := head{epoch: old.epoch + 1, writerName: s.opts.WriterName, manifest: old.manifest, replayFrom: old.replayFrom}
		s.chain.pendingHead = s.newHeadPut(next, cond)
		won, err := s.resolveHeadPut(ctx)
		if err != nil || won {
			s.journal.epoch = next.epoch
			return err
		}
		// Lost a race with another writer: reread the head and retry.
	}
	return s.errContended(keyHead)
}

// loadHead reads the head. It returns fsapi.NotExist if the bucket is empty.
func (c *bucketClient) loadHead(ctx context.Context) (h head, v object.Version, err error) {
	hd, plain, o, err := c.loadObject(ctx, keyHead, 0)
	if err != nil {
		return h, v, err
	}
	h, err = decodeHead(hd, plain)
	return h, o.Version, c.wrapError(keyHead, err)
}

// newHeadPut seals h with a fresh salt for a conditional write.
func (s *store) newHeadPut(h head, cond object.Condition) *conditionalPut {
	h.salt = s.remote.newSalt()
	body := seal(s.remote.key, header{kind: kindHead, epoch: h.epoch, salt: h.salt}, h.encode())
	return &conditionalPut{key: keyHead, body: body, cond: cond, head: h}
}

// resolveHeadPut repeats chain.pendingHead until it has won or lost. After an error the outcome is unknown, and the
// write stays pending. REQUIRES: manifestChain.mu held.
func (s *store) resolveHeadPut(ctx context.Context) (won bool, err error) {
	a := s.chain.pendingHead
	var v object.Version
	err = s.remote.retry(ctx, func(ctx context.Context) (err error) {
		v, won, err = s.remote.putIf(ctx, a.key, a.body, a.cond)
		return err
	})
	if err != nil {
		return false, err
	}
	s.chain.pendingHead = nil
	if !won {
		return false, nil
	}
	s.recordOwnership()
	s.chain.head, s.chain.version = a.head, v
	if a.manifest != nil {
		s.chain.current = *a.manifest
		s.journal.pruneFences(a.manifest.replayFrom)
	}
	return true, nil
}

// loadManifest reads a manifest and checks that its header matches its key.
func (c *bucketClient) loadManifest(ctx context.Context, at objectRef) (m manifest, err error) {
	key := at.manifestKey()
	h, plain, _, err := c.loadObject(ctx, key, 256<<10)
	if err != nil {
		return m, err
	}
	m, err = decodeManifest(h, plain)
	if err == nil && m.objectRef != at {
		err = fsapi.Errorf(fsapi.Corrupt, "it is manifest %d of epoch %d", m.number, m.epoch)
	}
	return m, c.wrapError(key, err)
}

// openTables opens the cache and the tables of the current manifest.
func (s *store) openTables(ctx context.Context) (p kv.Position, err error) {
	m := manifest{replayFrom: s.chain.head.replayFrom}
	if at := s.chain.head.manifest; at.number > 0 {
		if m, err = s.remote.loadManifest(ctx, at); err != nil {
			return p, err
		}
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
	if err := errors.Join(disk.RemoveAll(dir), disk.MkdirAll(dir, 0o700)); err != nil {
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

// takeJournal replays the journal and appends this writer's fence (B4).
func (s *store) takeJournal(ctx context.Context, p kv.Position) (kv.Config, error) {
	r := replayer{target: s.Tables, last: p, limit: s.opts.TailBytes}
	s.journal.next = s.chain.current.replayFrom
	for attempts, stalled := 0, 0; ; attempts, stalled = attempts+1, stalled+1 {
		if attempts == maxFenceAttempts || stalled == maxLostPuts {
			return kv.Config{}, s.errContended(journalKey(s.journal.next))
		}
		err := s.remote.scanJournal(ctx, s.journal.next, func(rec journalRecord) error {
			s.journal.next, stalled = rec.nextNumber(), 0
			s.journal.countObject(rec.size, &s.opts)
			return s.remote.wrapError(journalKey(rec.number), r.applyRecord(ctx, rec, s.journal.epoch))
		})
		if err != nil {
			return kv.Config{}, err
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
	s.journal.journaled = r.last
	return kv.Config{
		Last: r.last, Recovered: r.batches, TailBytes: s.opts.TailBytes, SlowSync: true, MaxConcurrentSyncs: maxInFlight, Clock: s.opts.Clock, Rand: s.opts.Rand,
	}, nil
}

// writeFence writes the journal object that starts this writer's epoch. won is false if its number is taken.
func (s *store) writeFence(ctx context.Context) (won bool, err error) {
	won, err = s.resolvePut(ctx, s.journal.newPut(s.remote, kindFence, s.journal.next, []byte(s.opts.WriterName)))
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
		errs = append(errs, s.cache.close())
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

// Close implements kv.Engine. If the bucket is unreachable for Options.CloseTimeout, it returns an error, and unsynced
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
		e.closeErr = e.Engine.Close()
		close(done)
	})
	return e.closeErr
}
