package replica

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/local"
)

// This file runs the replica's side of asynchronous volume replication (unrelated to Raft). A pass transfers the
// difference between two sync points: snapshots with the same name at both ends. Readers never see a partial pass.

// Options configure a Follower. All fields but the flags must be set.
type Options struct {
	// MoveRetained lets Begin move files under WORM retention that the source lacks from the volume into a snapshot.
	MoveRetained bool

	Meta    *meta.Store
	Blob    *blob.Store
	FS      *local.FS // frozen
	StoreID string    // as OriginOptions.StoreID
	Clock   clock.Clock
	Log     *slog.Logger
	// Migration means that the volume is promoted only after it has received every change of its source, so the
	// promotion skips fewer inode numbers.
	Migration bool
}

// Follower runs the replication passes of one volume, and retries after errors. It stores its State after each step, so
// a restart resumes there. Safe for concurrent use.
type Follower struct {
	o      Options
	source Source

	workMu sync.Mutex // held while the volume is changed

	mu          sync.Mutex
	state       State  // guarded by mu; changed under workMu, except AsOf
	err         error  // why replication is stalled; guarded by mu
	changeToken string // of the last sync point, for Source.AwaitChange; guarded by mu
	cancel      context.CancelFunc
	done        chan struct{} // closed when the loop has ended
	closed      bool          // guarded by mu

	quotasDropped bool          // the directory quotas, which a replica cannot maintain, were removed; guarded by workMu
	cachesStale   bool          // the invalidation for the last sync point failed; guarded by workMu
	pageProgress  int64         // bytes of the current page that Pass.Done includes; guarded by workMu
	touched       *meta.Touched // by this pass; nil: unknown; guarded by workMu
}

// The pauses of the loop.
const (
	debounceDelay = time.Second // after a change, for more to come
	retryMin      = time.Second // after an error, doubled with each
	retryMax      = 30 * time.Second
	retryRefused  = 60 * time.Second // after an error that needs an operator
)

// New returns the follower of an existing replica. It does nothing until Start.
func New(o Options, state State, source Source) *Follower {
	return &Follower{o: o, state: state, source: source}
}

// Begin durably turns a volume into a replica of source. Local changes that the source lacks are preserved in a
// snapshot, which the state names. The volume is then frozen, and shows the last common sync point or, without one, its
// former content. If it returns both a Follower and an error, the volume is a replica nonetheless.
func Begin(ctx context.Context, o Options, state State, source Source) (*Follower, error) {
	if err := checkReplicaName(state.Name); err != nil {
		return nil, err
	}
	vol := state.Volume
	described, err := source.Describe(ctx)
	if err != nil {
		return nil, err
	}
	state.SourceID = described.SourceID
	wasFrozen := o.FS.Frozen()
	if err := o.FS.Freeze(ctx); err != nil {
		return nil, err
	}
	ctx = context.WithoutCancel(ctx) // cancellation must not leave it half done
	f := New(o, state, source)
	if err = f.demote(ctx, described.SyncPoints); err == nil {
		err = o.Meta.SkipInodeNumbers(ctx, vol, described.InoLimit) // it may be promoted before the first pass
	}
	if err == nil {
		err = f.state.save(ctx, o.Meta)
	}
	if err != nil {
		if !wasFrozen { // otherwise another site has taken over, and only one may be writable
			err = errors.Join(err, o.FS.Thaw(ctx))
		}
		return nil, err
	}
	if err := o.Meta.DeleteSetting(ctx, frozenForSetting(vol)); err != nil {
		return f, err
	}
	return f, o.FS.ServeSnapshot(ctx, f.state.ShownSnapshot(), nil)
}

// State returns the current state, and the error that stalls replication, if any.
func (f *Follower) State() (State, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state, f.err
}

// updateState applies fn to a copy of the state, stores it durably and publishes it. REQUIRES workMu.
func (f *Follower) updateState(ctx context.Context, fn func(s *State)) error {
	s, _ := f.State()
	fn(&s)
	if err := s.save(ctx, f.o.Meta); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state = s
	return nil
}

// Start starts replication. It does nothing after Close.
func (f *Follower) Start() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.cancel != nil || f.closed {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	f.cancel, f.done = cancel, done
	go func() {
		defer close(done)
		f.run(ctx)
	}()
}

// Stop stops replication and waits for its writes to end. Progress is kept.
func (f *Follower) Stop() {
	f.mu.Lock()
	cancel, done := f.cancel, f.done
	f.cancel, f.done = nil, nil
	f.mu.Unlock()
	if cancel != nil {
		cancel()
		<-done
	}
}

// Close stops replication permanently, before the store closes. Otherwise a promotion that fails during shutdown would
// restart it alongside the next process, which the source treats as the same replica.
func (f *Follower) Close() {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.Stop()
}

// Redirect switches to another connection to the same source, and stores from and access in the State.
func (f *Follower) Redirect(ctx context.Context, source Source, from string, access []byte) error {
	f.Stop()
	defer f.Start()
	f.workMu.Lock()
	defer f.workMu.Unlock()
	if err := f.updateState(ctx, func(s *State) { s.SourceLabel, s.SourceAccess = from, access }); err != nil {
		return err
	}
	f.source = source
	return nil
}

func (f *Follower) run(ctx context.Context) {
	for fails := 0; ctx.Err() == nil; {
		f.refreshSource(ctx, fails > 0)
		err := f.syncAndWait(ctx)
		if ctx.Err() != nil {
			return
		}
		if f.setError(err) { // it has worked since it failed last
			fails = 0
		}
		if err == nil {
			fails = 0
			continue
		}
		fails++
		pause := min(retryMax, retryMin<<min(fails-1, 10))
		if IsRefusal(err) {
			pause = retryRefused
		}
		_ = clock.Sleep(ctx, f.o.Clock, pause)
		if errors.Is(err, ErrFull) && ctx.Err() == nil {
			if err := f.reclaimSpace(ctx); err != nil && ctx.Err() == nil {
				f.o.Log.Warn("the replica could not release data that it does not need", "from", f.state.SourceLabel, "err", err)
			}
		}
	}
}

// refreshSource calls a Refresher, and stores what it has learned.
func (f *Follower) refreshSource(ctx context.Context, failed bool) {
	r, ok := f.source.(Refresher)
	if !ok {
		return
	}
	f.workMu.Lock()
	defer f.workMu.Unlock()
	access := r.Refresh(ctx, failed)
	if access == nil || bytes.Equal(access, f.state.SourceAccess) {
		return
	}
	if err := f.updateState(ctx, func(s *State) { s.SourceAccess = access }); err != nil && ctx.Err() == nil {
		f.o.Log.Warn("cannot record the addresses of the source; retrying", "from", f.state.SourceLabel, "err", err)
	}
}

// setError records and logs the error that stalls replication, or clears it. It reports whether there was none before.
func (f *Follower) setError(err error) (wasHealthy bool) {
	f.mu.Lock()
	was := f.err
	f.err = err
	from := f.state.SourceLabel
	f.mu.Unlock()
	switch {
	case errors.Is(err, ErrFull) && errors.Is(was, ErrFull): // each names another segment
	case err != nil && (was == nil || was.Error() != err.Error()):
		f.o.Log.Warn("changes from the source are not arriving; retrying", "from", from, "err", err)
	case err == nil && was != nil:
		f.o.Log.Info("changes from the source are arriving again", "from", from)
	}
	return was == nil
}

// IsRefusal reports whether the source rejected a request, as for an expired token or a renamed volume. Such an error
// needs an operator.
func IsRefusal(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Invalid, fsapi.NotSupported, fsapi.Access, fsapi.Unauthorized, fsapi.NotExist:
		return true
	}
	return false
}

// syncAndWait runs a pass, then blocks until the source changes.
func (f *Follower) syncAndWait(ctx context.Context) error {
	if err := f.Sync(ctx); err != nil {
		return err
	}
	f.setError(nil)
	f.mu.Lock()
	token := f.changeToken
	f.mu.Unlock()
	for {
		requested := f.o.Clock.Now()
		poll, err := f.source.AwaitChange(ctx, f.state.Name, token)
		if err != nil {
			return err
		}
		if poll.UnchangedMillis > 0 {
			f.mu.Lock()
			f.state.AsOf = requested.Add(time.Duration(poll.UnchangedMillis) * time.Millisecond)
			f.mu.Unlock()
		}
		if poll.ChangeToken != token {
			break
		}
		f.refreshSource(ctx, false)
	}
	return clock.Sleep(ctx, f.o.Clock, debounceDelay)
}

// BetweenPasses calls fn while the live tree is complete, and starts no pass meanwhile. It returns fsapi.Busy if an
// interrupted pass is still to be resumed, and ctx's error if ctx ends before a running pass.
func (f *Follower) BetweenPasses(ctx context.Context, fn func() error) error {
	for !f.workMu.TryLock() { // a pass may take hours
		if err := clock.Sleep(ctx, f.o.Clock, debounceDelay/20); err != nil {
			return err
		}
	}
	defer f.workMu.Unlock()
	if f.state.Pass != nil || f.state.Rollback != nil {
		return fsapi.Errorf(fsapi.Busy, "the replica has not received all changes yet")
	}
	return fn()
}

// FinalSync transfers all remaining changes of a frozen source. On success replication stays stopped; after an error it
// continues.
func (f *Follower) FinalSync(ctx context.Context) error {
	f.Stop()
	was, _ := f.State()
	err := f.syncWithRetry(ctx)
	if err == nil && was.Pass != nil { // that pass began before the source was read-only
		err = f.syncWithRetry(ctx)
	}
	if err != nil {
		f.Start()
	}
	return err
}

// finalSyncAttempts limits the attempts of each pass of FinalSync.
const finalSyncAttempts = 5

func (f *Follower) syncWithRetry(ctx context.Context) error {
	for try := 1; ; try++ {
		f.refreshSource(ctx, true) // the source is read-only meanwhile, so do not wait for a dead node
		err := f.Sync(ctx)
		if err == nil || try == finalSyncAttempts || ctx.Err() != nil || IsRefusal(err) {
			return err
		}
		if clock.Sleep(ctx, f.o.Clock, retryMin) != nil {
			return err
		}
	}
}
