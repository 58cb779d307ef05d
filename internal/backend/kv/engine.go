package kv

import (
	"cmp"
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Config configures the transaction layer.
type Config struct {
	// Last is the newest batch the store holds: the value of StateKey, or zero.
	Last Position
	// Recovered seeds the history, so that a Tail can start before Last. If not empty, the batches must be consecutive
	// and end at Last.
	Recovered []Batch
	// BeforeRecovered is the position preceding Recovered[0], or zero if its stamp is unknown.
	BeforeRecovered Position
	// TailBytes limits the committed batches kept in memory. They serve tails, conflict detection and, for a Recoverer,
	// replay after a log failure. With a Recoverer, Update syncs first once half of the limit is unsynced. Concurrent
	// Updates may exceed the limit. 0 means DefaultTailBytes.
	TailBytes int64
	// RetainUnsynced keeps unsynced batches for tails even beyond TailBytes. Store.Admit must bound them.
	RetainUnsynced bool
	// SlowSync indicates that Store.Sync may block for long, as over a network. It then always runs in its own
	// goroutine, so that callers can cancel their wait.
	SlowSync bool
	// MaxConcurrentSyncs limits concurrent calls of Store.Sync; 0 means 1. It must not exceed 1 for a Recoverer.
	MaxConcurrentSyncs int
	// Clock stamps batches and waits; nil is clock.Real.
	Clock clock.Clock
	// Rand jitters retries; nil is the runtime's source. Concurrent.
	Rand func(n int64) int64
}

// DefaultTailBytes is the default of Config.TailBytes.
const DefaultTailBytes = 64 << 20

// Update escalates after these numbers of conflicts. It first retries immediately, then with jittered backoff, then
// serialized with other retrying transactions, and finally under the commit lock, where it cannot conflict.
const (
	backoffAfter   = 2
	serializeAfter = 4
	exclusiveAfter = 8
	backoffUnit    = 20 * time.Microsecond
)

// engine implements serializable transactions over a Store with optimistic concurrency control: a transaction commits
// only if no batch since its snapshot wrote anything that it read.
type engine struct {
	store      Store
	clock      clock.Clock
	rand       func(n int64) int64
	hlc        *clock.HLC
	history    *history
	versions   *versionTable
	openSeq    Seq  // the last batch at open; versions covers only later batches
	isFollower bool // batches come from another engine, and versions is not maintained
	recovers   bool // store is a Recoverer
	syncGroup  syncGroup
	mirror     atomic.Pointer[Mirror]
	txs        sync.Pool // *tx
	views      sync.Pool // *view

	commits, conflicts, syncs atomic.Int64

	retrySem chan struct{} // a mutex for transactions that have conflicted serializeAfter times
	commitMu sync.Mutex    // orders commits
	syncMu   sync.RWMutex  // read-locked during Store.Sync, write-locked during Recover and Install
	recovery logRecovery

	calls callTracker
}

var (
	_ Engine  = (*engine)(nil)
	_ Stamper = (*engine)(nil)
)

// NewEngine returns an Engine over s. Closing the engine closes s.
func NewEngine(s Store, c Config) (Engine, error) {
	e := newEngine(s, &c)
	if err := e.loadHistory(c); err != nil {
		return nil, err
	}
	return e, nil
}

// newEngine applies the defaults to c and returns an engine whose history the caller must set.
func newEngine(s Store, c *Config) *engine {
	c.TailBytes = cmp.Or(c.TailBytes, DefaultTailBytes)
	c.Clock = cmp.Or(c.Clock, clock.Real)
	if c.Rand == nil {
		c.Rand = rand.Int64N
	}
	e := &engine{
		store: s, clock: c.Clock, rand: c.Rand,
		hlc: clock.NewHLC(c.Clock, c.Last.Stamp), versions: newVersionTable(), openSeq: c.Last.Seq,
		retrySem: make(chan struct{}, 1), calls: newCallTracker(), recovery: newRecovery(),
	}
	_, e.recovers = s.(Recoverer)
	e.txs.New = func() any { return &tx{view: view{e: e}} }
	e.views.New = func() any { return &view{e: e, issuesTokens: !e.isFollower} }
	e.syncGroup = syncGroup{syncLog: e.syncStore, clock: e.clock, detached: c.SlowSync, maxRunning: max(c.MaxConcurrentSyncs, 1)}
	return e
}

// loadHistory fills the history from c.Recovered.
func (e *engine) loadHistory(c Config) error {
	base := c.Last
	if n := len(c.Recovered); n > 0 {
		if base = (Position{Seq: c.Recovered[0].Seq - 1}); c.BeforeRecovered.Seq == base.Seq {
			base = c.BeforeRecovered
		}
	}
	e.history = newHistory(c.TailBytes, e.recovers || c.RetainUnsynced, base)
	for _, b := range c.Recovered {
		if want := e.history.head.Load().Seq + 1; b.Seq != want {
			return fsapi.Errorf(fsapi.Corrupt, "kv: log has batch %d where %d should be", b.Seq, want)
		}
		var enc []byte
		for i := range b.Ops {
			enc = appendOp(enc, &b.Ops[i])
		}
		e.history.publish(newEntry(Position{Seq: b.Seq, Stamp: b.Stamp}, enc))
		e.history.markDurable(e.history.head.Load())
	}
	if got := e.history.head.Load().Seq; got != c.Last.Seq {
		return fsapi.Errorf(fsapi.Corrupt, "kv: log ends at batch %d but the store holds %d", got, c.Last.Seq)
	}
	return nil
}

// enter registers a call, or returns fsapi.Closed. The store stays open until the matching leave.
func (e *engine) enter() error {
	if !e.calls.enter() {
		return errClosed()
	}
	return nil
}

func (e *engine) leave() { e.calls.leave() }

func errClosed() error { return fsapi.Errorf(fsapi.Closed, "kv: the engine is closed") }

func errInterrupted(ctx context.Context) error {
	return fsapi.Errorf(fsapi.Interrupted, "kv: %w", context.Cause(ctx))
}

// View implements Engine.
func (e *engine) View(ctx context.Context, fn func(r Reader) error) (err error) {
	if ctx.Err() != nil {
		return errInterrupted(ctx)
	}
	if err := e.enter(); err != nil {
		return err
	}
	defer e.leave()
	v := e.views.Get().(*view)
	defer func() {
		if cerr := v.close(); err == nil {
			err = cerr
		}
		e.views.Put(v)
	}()
	return fn(v)
}

// Update implements Engine.
func (e *engine) Update(ctx context.Context, opts UpdateOptions, fn func(tx Tx) error) (Seq, error) {
	if err := e.enter(); err != nil {
		return 0, err
	}
	defer e.leave()
	seq, err := e.retryUntilCommitted(ctx, opts.Stamp, fn)
	if err != nil || seq == 0 || !opts.Sync {
		return seq, err
	}
	return seq, e.awaitDurable(ctx, seq)
}

// retryUntilCommitted runs fn until it commits or fails, escalating after each conflict.
func (e *engine) retryUntilCommitted(ctx context.Context, stamp clock.Stamp, fn func(tx Tx) error) (Seq, error) {
	t := e.txs.Get().(*tx)
	defer e.releaseTx(t)
	t.stamp = stamp
	serialized := false
	for conflicts := 0; ; conflicts++ {
		if ctx.Err() != nil {
			return 0, errInterrupted(ctx)
		}
		if err := e.failure(); err != nil {
			return 0, err
		}
		if err := e.admit(ctx); err != nil {
			return 0, err
		}
		if conflicts == 1 { // a long transaction may have failed only because it met an abridged batch
			e.history.pins.Add(1)
			defer e.history.pins.Add(-1)
		}
		if conflicts == serializeAfter {
			select {
			case e.retrySem <- struct{}{}:
				serialized = true
			case <-ctx.Done():
				return 0, errInterrupted(ctx)
			}
			defer func() { <-e.retrySem }()
		} else if conflicts >= backoffAfter && !serialized {
			if err := e.backOff(ctx, conflicts); err != nil {
				return 0, err
			}
		}
		if conflicts >= exclusiveAfter {
			return e.commitExclusive(t, fn)
		}
		seq, ok, err := e.tryCommit(t, fn)
		if ok || err != nil {
			return seq, err
		}
		e.conflicts.Add(1)
	}
}

// admit applies backpressure. It waits for the store, and syncs if unsynced batches that cannot be trimmed fill half of
// the history.
func (e *engine) admit(ctx context.Context) error {
	if err := e.store.Admit(ctx); err != nil {
		return err
	}
	if e.recovers && e.history.unsyncedBytes() > e.history.maxBytes/2 {
		return e.syncGroup.wait(ctx)
	}
	return nil
}

// releaseTx resets t and returns it to the pool. It also runs after a panic in fn.
func (e *engine) releaseTx(t *tx) {
	_ = t.close()
	t.reset()
	e.txs.Put(t)
}

// backOff sleeps for a random time whose limit doubles with each conflict.
func (e *engine) backOff(ctx context.Context, conflicts int) error {
	d := time.Duration(e.rand(int64(backoffUnit) << conflicts))
	if d < backoffUnit {
		runtime.Gosched()
		return nil
	}
	if clock.Sleep(ctx, e.clock, d) != nil {
		return errInterrupted(ctx)
	}
	return nil
}

// tryCommit runs fn once and commits its writes, if any. It returns false and a nil error on a conflict.
func (e *engine) tryCommit(t *tx, fn func(tx Tx) error) (seq Seq, ok bool, err error) {
	err = e.runTx(t, fn)
	if t.staleRead {
		return 0, false, nil
	}
	if err != nil || len(t.writes.enc) == 0 {
		return 0, err == nil, err
	}
	// Validate up to the current head first, which leaves little to do under the lock.
	head := e.history.head.Load()
	if t.base != nil && !t.reads.validate(e.versions, t.base, head) {
		return 0, false, nil
	}
	batch := t.writes.encodeBatch()
	e.commitMu.Lock()
	defer e.commitMu.Unlock()
	if t.base != nil && !t.reads.validate(e.versions, head, e.history.head.Load()) {
		return 0, false, nil
	}
	seq, err = e.commitLocked(t, batch)
	return seq, err == nil, err
}

// commitExclusive runs fn and commits under the commit lock, so it cannot conflict.
func (e *engine) commitExclusive(t *tx, fn func(tx Tx) error) (Seq, error) {
	e.commitMu.Lock()
	defer e.commitMu.Unlock()
	if err := e.runTx(t, fn); err != nil || len(t.writes.enc) == 0 {
		return 0, err
	}
	return e.commitLocked(t, t.writes.encodeBatch())
}

// runTx runs fn once on a fresh snapshot.
func (e *engine) runTx(t *tx, fn func(tx Tx) error) error {
	t.reset()
	err := fn(t)
	cerr := t.close()
	switch {
	case err != nil:
		return err
	case t.writes.err != nil:
		return t.writes.err
	}
	return cerr
}

// commitLocked assigns the batch the next Seq, applies it and appends it to the history. REQUIRES e.commitMu.
func (e *engine) commitLocked(t *tx, batch []byte) (Seq, error) {
	if err := e.failure(); err != nil {
		return 0, err
	}
	p := Position{Seq: e.history.head.Load().Seq + 1, Stamp: e.hlc.Next()}
	if t.stamp != 0 {
		p.Stamp = t.stamp
		e.hlc.Observe(t.stamp)
	}
	n := len(batch)
	enc := appendState(batch, p)
	entry := newEntry(p, enc[:n:n])
	// Record the writes first, so that any reader that sees the batch also sees its versions.
	e.versions.recordWrites(&t.writes, p.Seq)
	if err := e.store.Apply(Commit{Seq: p.Seq, Stamp: p.Stamp, Ops: enc}); err != nil {
		e.versions.recordWrites(&t.writes, p.Seq-1) // the next batch will reuse p.Seq
		return 0, e.failWrites(err)
	}
	e.history.publish(entry)
	e.commits.Add(1)
	return p.Seq, nil
}

// Sync implements Engine.
func (e *engine) Sync(ctx context.Context) error {
	if err := e.enter(); err != nil {
		return err
	}
	defer e.leave()
	return e.awaitDurable(ctx, e.LastSeq())
}

// awaitDurable blocks until all batches up to seq are durable.
func (e *engine) awaitDurable(ctx context.Context, seq Seq) error {
	if e.DurableSeq() >= seq {
		return nil
	}
	return e.syncGroup.wait(ctx)
}

// syncStore makes all committed batches durable. Up to Config.MaxConcurrentSyncs calls run concurrently.
func (e *engine) syncStore() error {
	if err := e.failure(); err != nil {
		return err
	}
	e.syncMu.RLock()
	defer e.syncMu.RUnlock()
	if err := e.failure(); err != nil {
		return err
	}
	head := e.history.head.Load()
	awaitMirror := e.beginMirror(head)
	err := e.store.Sync()
	if awaitMirror(); err != nil {
		return e.failWrites(err)
	}
	e.syncs.Add(1)
	e.history.markDurable(head)
	return nil
}

// LastSeq implements Engine.
func (e *engine) LastSeq() Seq { return e.history.head.Load().Seq }

// DurableSeq implements Engine.
func (e *engine) DurableSeq() Seq { return e.history.durable.Load().Seq }

// Tail implements Engine.
func (e *engine) Tail(from Seq) (Tail, error) { return e.openTail(from, (*historyEntry).successor) }

// AbridgedTail implements Engine.
func (e *engine) AbridgedTail(from Seq) (Tail, error) {
	return e.openTail(from, (*historyEntry).abridgedSuccessor)
}

// Abridge implements Engine.
func (e *engine) Abridge(seq Seq, keep func(key []byte) bool) { e.history.abridge(seq, keep) }

func (e *engine) openTail(from Seq, successor successorFunc) (Tail, error) {
	if err := e.enter(); err != nil {
		return nil, err
	}
	defer e.leave()
	cur, err := e.history.seek(from)
	if err != nil {
		return nil, err
	}
	if _, _, ok := successor(cur); !ok {
		e.history.pins.Add(1) // for good: a periodic backup, say, will come back
		return nil, errTrimmed(from)
	}
	t := &tail{h: e.history, cur: cur, successor: successor}
	t.closed, t.close = context.WithCancel(context.Background())
	return t, nil
}

// StampOf implements Stamper.
func (e *engine) StampOf(seq Seq) (clock.Stamp, bool) { return e.history.stampOf(seq) }

// Stats implements Engine.
func (e *engine) Stats() Stats {
	s := Stats{
		TailBytes: e.history.bytes.Load(), Commits: e.commits.Load(),
		Conflicts: e.conflicts.Load(), Syncs: e.syncs.Load(), Durable: e.history.durable.Load().Position,
		LogFailures: e.recovery.failures.Load(), Failure: e.failure(),
	}
	if e.enter() == nil {
		defer e.leave()
		st := e.store.Stats()
		s.DiskBytes, s.LogBytes, s.Damage = st.DiskBytes, st.LogBytes, st.Damage
	}
	return s
}

// Close implements Engine. It waits for running calls and open snapshots.
func (e *engine) Close() error {
	e.history.close()
	if !e.calls.close() {
		return nil
	}
	e.syncGroup.wg.Wait()
	e.recovery.shutDown()
	err := e.syncStore()
	if err != nil && e.recoverLog() {
		err = nil
	}
	if cerr := e.store.Close(); err == nil {
		err = cerr
	}
	return err
}
