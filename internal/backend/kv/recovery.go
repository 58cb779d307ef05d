package kv

import (
	"cmp"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Backoff between attempts to recover the log. The first attempt is immediate, because the error may be transient.
const (
	minRecoveryBackoff = 100 * time.Millisecond
	maxRecoveryBackoff = 10 * time.Second
)

// logRecovery tracks a log failure and the goroutine that recovers from it. The engine rejects writes from the failure
// until every committed batch is durable in a new log.
type logRecovery struct {
	cause    atomic.Pointer[error] // the error with which Updates fail, or nil
	failures atomic.Int64

	stop    chan struct{}  // closed by shutDown
	running sync.WaitGroup // the recovery goroutine

	mu      sync.Mutex
	stopped bool // guarded by mu
}

func newRecovery() logRecovery { return logRecovery{stop: make(chan struct{})} }

// start runs try in a goroutine, unless shutDown has been called.
func (r *logRecovery) start(try func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.stopped {
		r.running.Go(try)
	}
}

// shutDown prevents further attempts and waits for a running one.
func (r *logRecovery) shutDown() {
	r.mu.Lock()
	r.stopped = true
	r.mu.Unlock()
	close(r.stop)
	r.running.Wait()
}

// failure returns the error with which writes currently fail, or nil.
func (e *engine) failure() error {
	if p := e.recovery.cause.Load(); p != nil {
		return *p
	}
	return nil
}

// failWrites rejects writes until the log is recovered, starts the recovery if possible, and returns the error for
// callers. REQUIRES e.commitMu or e.syncMu.
func (e *engine) failWrites(err error) error {
	err = fsapi.Wrap(cmp.Or(fsapi.KindOf(err), fsapi.IO), err, "kv: the log cannot be written")
	if !e.recovery.cause.CompareAndSwap(nil, &err) {
		return e.failure()
	}
	e.recovery.failures.Add(1)
	if _, ok := e.store.(Recoverer); ok && !isPermanent(err) {
		e.recovery.start(e.retryRecovery)
	}
	return err
}

func isPermanent(err error) bool { return fsapi.KindOf(err) == fsapi.Fenced }

// retryRecovery calls recoverLog until it succeeds, or the engine is fenced or closed.
func (e *engine) retryRecovery() {
	for pause := minRecoveryBackoff; !e.recoverLog() && !isPermanent(e.failure()); pause = min(2*pause, maxRecoveryBackoff) {
		select {
		case <-e.clock.After(pause):
		case <-e.recovery.stop:
			return
		}
	}
}

// recoverLog tries once to start a new log with every committed batch, and reports success. It blocks commits and syncs.
func (e *engine) recoverLog() bool {
	store, ok := e.store.(Recoverer)
	if !ok {
		return false
	}
	e.commitMu.Lock()
	defer e.commitMu.Unlock()
	e.syncMu.Lock()
	defer e.syncMu.Unlock()
	if isPermanent(e.failure()) {
		return false
	}
	if err := store.Recover(e.commitsAfter); err != nil {
		err = fsapi.Wrap(cmp.Or(fsapi.KindOf(err), fsapi.IO), err, "kv: the log cannot be restarted")
		e.recovery.cause.Store(&err)
		return false
	}
	e.syncs.Add(1)
	e.beginMirror(e.history.head.Load())()
	e.history.markDurable(e.history.head.Load())
	e.recovery.cause.Store(nil)
	return true
}

// commitsAfter iterates over the history from batch after+1 to the newest.
func (e *engine) commitsAfter(after Seq) iter.Seq2[Commit, error] {
	return func(yield func(Commit, error) bool) {
		cur, err := e.history.seek(after + 1)
		if err != nil {
			yield(Commit{}, fsapi.Errorf(fsapi.Corrupt, "kv: the log ends at batch %d: %w", after, err))
			return
		}
		for {
			next, ops, ok := cur.successor()
			switch {
			case !ok:
				yield(Commit{}, errTrimmed(cur.Seq+1))
				return
			case next == nil:
				return
			}
			c := Commit{Seq: next.Seq, Stamp: next.Stamp, Ops: appendState(slices.Clip(ops), next.Position)}
			if !yield(c, nil) {
				return
			}
			cur = next
		}
	}
}
