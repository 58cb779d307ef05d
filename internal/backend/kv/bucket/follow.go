package bucket

import (
	"context"
	"errors"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Follower is a read-only engine that polls a writer's journal. It lags slightly, and exposes only durable batches. It
// does not fence the writer, and only CheckObjects can write to the bucket.
type Follower struct {
	*kv.Follower
	s           *store // provides the options, bucket and cache; its journal is unused
	generations *generationStore

	pollSem         chan struct{} // a cancellable mutex that serializes polls; taken before mu
	nextNumber      uint64        // next journal object to read; guarded by pollSem
	misses          int           // polls in a row that found nothing; guarded by pollSem
	generationCount int           // guarded by pollSem
	lastHeadCheck   time.Time     // guarded by pollSem
	caughtUp        bool          // the last poll was thorough and succeeded; guarded by pollSem
	pollsStarted    atomic.Uint64 // written under pollSem

	once     sync.Once
	closeErr error

	mu      sync.Mutex
	failure error // of the last background poll; guarded by mu
}

var _ kv.Engine = (*Follower)(nil)

// Follow opens a follower. It returns fsapi.NotExist if the bucket is empty.
func Follow(ctx context.Context, o Options) (*Follower, error) {
	o.setDefaults()
	f := &Follower{s: newStore(o), generations: &generationStore{}, pollSem: make(chan struct{}, 1)}
	if err := f.start(ctx); err != nil {
		f.s.cancel()
		if f.generations.cur != nil {
			err = errors.Join(err, f.generations.Close())
		}
		return nil, errors.Join(err, f.s.abortOpen())
	}
	if o.Former == nil {
		f.s.background.Go(f.runPolls)
	}
	return f, nil
}

func (f *Follower) start(ctx context.Context) error {
	s := f.s
	if err := s.lockDir(); err != nil {
		return err
	}
	if err := f.removeLeftovers(); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "kv: clean "+s.opts.Dir)
	}
	s.cache = newPageCache(s.ctx, noSyncFS{s.opts.FS}, path.Join(s.opts.Dir, "cache"), &s.opts, s.remote)
	build := f.buildGeneration
	if s.opts.Former != nil {
		build = f.buildFormer
	}
	g, r, err := build(ctx)
	if err != nil {
		return err
	}
	s.loss = r.loss
	f.generations.replace(g)
	f.Follower, err = kv.Follow(f.generations, kv.Config{Last: r.last, Recovered: r.batches, TailBytes: s.opts.TailBytes, Clock: s.opts.Clock, Rand: s.opts.Rand})
	return err
}

// CheckTables returns fsapi.Corrupt if both copies of a table are missing, which reads would notice only when they reach it. It
// lists the tables, and reads none. Not for concurrent use with itself.
func (f *Follower) CheckTables(ctx context.Context) error {
	_, err := f.s.checkState(ctx)
	return err
}

// removeLeftovers removes an earlier process's files, except for the cache.
func (f *Follower) removeLeftovers() error {
	names, err := f.s.opts.FS.ReadDir(f.s.opts.Dir)
	var errs []error
	for _, name := range names {
		if name != "cache" && name != "lock" {
			errs = append(errs, f.s.opts.FS.RemoveAll(path.Join(f.s.opts.Dir, name)))
		}
	}
	return errors.Join(append(errs, err)...)
}

// maxBuildAttempts limits the retries of buildGeneration when it races with garbage collection.
const maxBuildAttempts = 5

// buildGeneration opens the tables of the newest manifest and applies the journal to them.
func (f *Follower) buildGeneration(ctx context.Context) (g *generation, r *replayer, err error) {
	for range maxBuildAttempts {
		var h head
		if h, _, err = f.s.remote.loadHead(ctx); err != nil {
			return nil, nil, err
		}
		g, r, err = f.buildAt(ctx, h)
		now, _, headErr := f.s.remote.loadHead(ctx)
		switch {
		case err != nil && (headErr != nil || now.manifest == h.manifest):
			continue
		case err == nil && headErr == nil && now.replayFrom <= f.nextNumber:
			return g, r, nil
		case err == nil:
			headErr = errors.Join(headErr, g.close())
		}
		// The apparent end of the journal, or the apparent damage, may be the work of garbage collection.
		err = errors.Join(headErr, fsapi.Errorf(fsapi.Busy, "kv: %s: checkpoints come faster than they can be read", f.s.remote.Info().URL))
	}
	return nil, nil, err
}

func (f *Follower) buildAt(ctx context.Context, h head) (*generation, *replayer, error) {
	m, _, err := f.s.remote.loadManifest(ctx, h)
	if err != nil {
		return nil, nil, err
	}
	if f.generationCount++; f.generationCount == 1 {
		if err := f.s.cache.loadExisting(m.tables); err != nil {
			return nil, nil, fsapi.Wrap(fsapi.IO, err, "kv: open the cache in "+f.s.opts.Dir)
		}
	}
	local := noSyncFS{f.s.opts.FS}
	g := &generation{manifest: h.manifest, dir: generationDir(f.s.opts.Dir, f.generationCount), fs: local}
	var p kv.Position
	if g.tier, g.tables, p, err = openTieredTables(&f.s.opts, local, f.s.cache, &m, g.dir, true); err != nil {
		return nil, nil, err
	}
	r := &replayer{target: g.tables, last: p, limit: f.s.opts.TailBytes}
	scan := journalScan{next: m.replayFrom, read: f.readDurable, visit: func(rec journalRecord) error {
		return f.s.remote.wrapError(journalKey(rec.number), r.applyRecord(ctx, rec, ^uint64(0)))
	}}
	if f.s.opts.AcceptLoss {
		scan.onGap = r.noteGap
	}
	if former := f.s.opts.Former; former != nil {
		scan.last, scan.visit = former.Fence, withoutAbortedAttempts(scan.visit)
	}
	if err := f.s.remote.scanJournal(ctx, &scan); err != nil {
		return nil, nil, errors.Join(err, g.close())
	}
	if f.nextNumber = scan.next; r.loss != nil {
		f.nextNumber = r.loss.number
	}
	return g, r, nil
}

// readDurable is a journalReader that ignores a lone twin while a new writer's fence may still take its number (B7 in doc.go).
func (f *Follower) readDurable(ctx context.Context, n uint64) (rec journalRecord, ok bool, err error) {
	c := f.s.remote
	if rec, ok, err = c.readJournal(ctx, n); !ok || rec.isFence() || !errors.Is(rec.faults[0], fsapi.NotExist) {
		return rec, ok, err
	}
	h, _, err := c.loadHead(ctx)
	if err != nil || h.epoch == rec.epoch { // any later writer will find the twin
		return rec, true, err
	}
	later, err := c.listJournal(ctx, n+1)
	if err != nil || len(later) == 0 {
		return rec, false, err
	}
	if ok, err = c.provesStored(ctx, later[len(later)-1], n); !ok {
		return rec, false, err
	}
	return c.readJournal(ctx, n) // the number is settled, perhaps only just
}

// pollJournal is a journalReader that makes one request while nothing is wrong. Every twinPolls-th look at a missing object
// goes to the twin instead, so that a lost primary does not pass for the end. REQUIRES pollSem.
func (f *Follower) pollJournal(ctx context.Context, n uint64) (journalRecord, bool, error) {
	const twinPolls = 4
	key, atTwin := journalKey(n), f.misses%twinPolls == twinPolls-1
	if atTwin {
		key = twin.Key(key)
	}
	rec, err := readOne(ctx, f.s.remote, key, f.s.remote.journalFormat(n))
	if errors.Is(err, fsapi.NotExist) {
		f.misses++
		return rec, false, nil
	}
	if f.misses = 0; err == nil && atTwin || fsapi.IsDamage(err) {
		return f.readDurable(ctx, n)
	}
	return rec, true, err
}

// runPolls polls until Close, and backs off while the journal is idle.
func (f *Follower) runPolls() {
	wait := f.s.opts.PollMin
	for clock.Sleep(f.s.backgroundCtx, f.s.opts.Clock, wait) == nil {
		f.pollSem <- struct{}{}
		found, err := f.pollLocked(f.s.backgroundCtx, false)
		<-f.pollSem
		f.recordPollResult(err)
		if wait = min(2*wait, f.s.opts.PollMax); found {
			wait = f.s.opts.PollMin
		}
	}
}

// pollLocked publishes new journal objects. It also checks for a newer manifest, every PollMax. A thorough poll always does, and reads
// both copies of each object. REQUIRES pollSem.
func (f *Follower) pollLocked(ctx context.Context, thorough bool) (found bool, err error) {
	f.pollsStarted.Add(1)
	f.caughtUp = false
	read := f.pollJournal
	if thorough {
		read = f.readDurable
	}
	found, err = f.publishNewObjects(ctx, read)
	if errors.Is(err, fsapi.Corrupt) { // it may be a late write to a collected number; then a newer manifest exists
		was := f.generations.current().manifest
		if f.switchManifest(ctx) == nil && f.generations.current().manifest != was {
			found, err = true, nil
		}
	}
	now := f.s.opts.Clock.Now()
	if err == nil && (thorough || now.Sub(f.lastHeadCheck) >= f.s.opts.PollMax || now.Before(f.lastHeadCheck)) {
		f.lastHeadCheck = now
		err = f.switchManifest(ctx)
		f.caughtUp = thorough && err == nil
	}
	return found, err
}

// CatchUp blocks until every batch that was durable before the call is visible. Use it when stale metadata refers to
// data that is gone. Concurrent calls share a poll. It returns fsapi.Interrupted or fsapi.TimedOut if ctx ends.
func (f *Follower) CatchUp(ctx context.Context) error {
	was := f.pollsStarted.Load()
	select {
	case f.pollSem <- struct{}{}:
	case <-ctx.Done():
		return fsapi.Errorf(fsapi.KindOf(ctx.Err()), "kv: poll %s: %w", f.s.remote.Info().URL, context.Cause(ctx))
	}
	defer func() { <-f.pollSem }()
	if f.pollsStarted.Load() > was && f.caughtUp { // a poll that started after this call has succeeded
		return nil
	}
	_, err := f.pollLocked(ctx, true)
	return err
}

func (f *Follower) recordPollResult(err error) {
	if f.s.backgroundCtx.Err() != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if (err == nil) != (f.failure == nil) {
		f.s.log.Warn("following the metadata in the bucket", "store", f.s.remote.Info().URL, "err", err)
	}
	f.failure = err
}

// Failure returns the error of the last background poll, or nil.
func (f *Follower) Failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failure
}

// publishNewObjects replays the journal from f.nextNumber to its end.
func (f *Follower) publishNewObjects(ctx context.Context, read journalReader) (found bool, err error) {
	for {
		rec, ok, err := read(ctx, f.nextNumber)
		if err != nil || !ok {
			return found, err
		}
		found = true
		r := replayer{target: publisher{f}, last: kv.Position{Seq: f.LastSeq()}}
		if err := r.applyRecord(ctx, rec, ^uint64(0)); err != nil {
			return found, f.s.remote.wrapError(journalKey(rec.number), err)
		}
		f.nextNumber = rec.nextNumber()
	}
}

// publisher gives replayed batches to the follower.
type publisher struct{ f *Follower }

func (p publisher) Apply(c kv.Commit) error         { return p.f.Publish(c) }
func (p publisher) Admit(ctx context.Context) error { return p.f.generations.Admit(ctx) }

// switchManifest moves to the newest manifest if it has changed. The writer may soon delete the old manifest's tables
// and journal objects.
func (f *Follower) switchManifest(ctx context.Context) error {
	unchanged := func(h head) bool { return h.manifest == f.generations.current().manifest }
	h, err := f.s.remote.pollHead(ctx, unchanged)
	if err != nil || unchanged(h) {
		return err
	}
	next := f.nextNumber
	g, r, err := f.buildGeneration(ctx)
	if err != nil {
		f.nextNumber = next
		return err
	}
	if r.last.Seq < f.LastSeq() {
		f.nextNumber = next
		return errors.Join(fsapi.Errorf(fsapi.Corrupt, "kv: %s ends at batch %d, but batch %d was there", f.s.remote.Info().URL, r.last.Seq, f.LastSeq()), g.close())
	}
	// Switch the tables before advancing LastSeq. Readers may briefly see batches beyond LastSeq, which is harmless:
	// they are durable, and each snapshot reads its own position.
	f.generations.replace(g)
	f.SkipTo(r.last)
	return nil
}

// Close implements kv.Engine.
func (f *Follower) Close() error {
	f.once.Do(func() {
		f.s.stopBackground()
		f.s.background.Wait()
		f.s.cancel()
		f.closeErr = errors.Join(f.Follower.Close(), f.s.releaseResources())
	})
	return f.closeErr
}
