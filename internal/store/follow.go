package store

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Follower keeps a read-only server or tool up to date with the metadata that another server writes to the bucket. It
// writes nothing but the local cache. Safe for concurrent use.
type Follower struct {
	store  *Store
	engine datadir.SharedReader
	seen   atomic.Uint64 // the newest batch applied to the caches; written by Run

	mu  sync.Mutex
	err error // why the next batch could not be applied; guarded by mu

	renewing sync.Mutex    // held while the keyring is reloaded
	renewals atomic.Uint64 // number of reloads begun; written with renewing held
}

// retryInterval is the pause after a batch could not be applied.
const retryInterval = time.Second

// FollowTimeout bounds how long the kernel caches attributes on a follower. After missed batches, inodes that
// are in no cache here cannot be invalidated.
const FollowTimeout = 10 * time.Second

// openFollower opens the metadata without taking it over.
func (n *Store) openFollower(ctx context.Context) (kv.Engine, error) {
	e, err := n.OpenSharedReader(ctx)
	if err != nil {
		return nil, err
	}
	n.Follower = &Follower{store: n, engine: e}
	n.Follower.seen.Store(uint64(e.LastSeq()))
	return e, nil
}

// Run applies each new batch to the caches, until ctx ends.
func (f *Follower) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		err := f.consume(ctx)
		f.mu.Lock()
		switch {
		case ctx.Err() != nil:
		case err != nil && f.err == nil:
			f.store.Log.Warn("cannot apply the changes of the writing server; retrying", "err", err)
		case err == nil && f.err != nil:
			f.store.Log.Info("applying the changes of the writing server again")
		}
		f.err = err
		f.mu.Unlock()
		if err != nil {
			_ = clock.Sleep(ctx, f.store.Clock, retryInterval)
		}
	}
	return nil
}

// consume applies batches as they arrive. It returns after an error or a resync.
func (f *Follower) consume(ctx context.Context) error {
	tail, err := f.engine.Tail(kv.Seq(f.seen.Load()) + 1)
	if errors.Is(err, fsapi.NotExist) {
		return f.resync(ctx)
	}
	if err != nil {
		return err
	}
	defer tail.Close()
	for {
		b, err := tail.Next(ctx)
		switch {
		case errors.Is(err, fsapi.NotExist):
			return f.resync(ctx)
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		}
		if err := f.apply(ctx, b); err != nil {
			return err
		}
		f.seen.Store(uint64(b.Seq))
		f.mu.Lock()
		f.err = nil
		f.mu.Unlock()
	}
}

// apply invalidates what one batch has changed.
func (f *Follower) apply(ctx context.Context, b kv.Batch) error {
	touched, store, err := meta.TouchedBy(b)
	if err != nil {
		return err
	}
	f.store.Meta.InvalidateCaches()
	for _, t := range touched {
		if v := f.store.Volumes.ByID(t.Volume); v != nil {
			if err := v.Local.Refresh(ctx, t); err != nil {
				return err
			}
		}
	}
	if !store {
		return nil
	}
	return f.reload(ctx)
}

// resync invalidates everything, because a checkpoint has replaced batches that were not applied.
func (f *Follower) resync(ctx context.Context) error {
	last := f.engine.LastSeq()
	f.store.Meta.InvalidateCaches()
	for _, v := range f.store.Volumes.All() {
		if err := v.Local.RefreshAll(ctx); err != nil {
			return err
		}
	}
	if err := f.reload(ctx); err != nil {
		return err
	}
	f.seen.Store(uint64(last))
	return nil
}

// reload reads the state that belongs to no volume: tokens, links, users, drives and the list of volumes.
func (f *Follower) reload(ctx context.Context) error {
	if err := f.store.Tokens.Load(ctx); err != nil {
		return err
	}
	if err := f.store.Shares.Load(ctx); err != nil {
		return err
	}
	if err := f.store.Users.Reload(ctx); err != nil {
		return err
	}
	if err := f.store.DriveManager.Reload(ctx); err != nil {
		return err
	}
	return f.store.Volumes.Reload(ctx)
}

// catchUpPoll is how often CatchUp checks the progress of Run.
const catchUpPoll = 5 * time.Millisecond

// CatchUp returns when this server has applied everything that was in the bucket at the time of the call.
func (f *Follower) CatchUp(ctx context.Context) error {
	if err := f.engine.CatchUp(ctx); err != nil {
		return err
	}
	for last := uint64(f.engine.LastSeq()); f.seen.Load() < last; {
		if err := clock.Sleep(ctx, clock.Real, catchUpPoll); err != nil {
			return errors.Join(err, f.problem())
		}
	}
	return nil
}

// problem returns why this server is behind; nil if it is not known to be.
func (f *Follower) problem() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return errors.Join(f.engine.Failure(), f.err)
}

// blobKeys returns the data keys. On a follower they include keys created since its start.
func (n *Store) blobKeys() blob.Keys {
	if n.Follower == nil {
		return n.Keys
	}
	return followerKeys{n.Keys, n.Follower}
}

// followerKeys reloads the keyring when a key is missing.
type followerKeys struct {
	blob.Keys
	f *Follower
}

// DataKey implements blob.Keys.
func (k followerKeys) DataKey(vol fsapi.VolumeID, v fsapi.KeyVersion) ([]byte, error) {
	key, err := k.Keys.DataKey(vol, v)
	if errors.Is(err, fsapi.NotExist) && k.f.renewKeys() == nil {
		key, err = k.Keys.DataKey(vol, v)
	}
	return key, err
}

// IDKey implements blob.Keys.
func (k followerKeys) IDKey(vol fsapi.VolumeID) ([]byte, error) {
	key, err := k.Keys.IDKey(vol)
	if errors.Is(err, fsapi.NotExist) && k.f.renewKeys() == nil {
		key, err = k.Keys.IDKey(vol)
	}
	return key, err
}

// Hash implements blob.Keys.
func (k followerKeys) Hash(vol fsapi.VolumeID) (chunkid.Hash, error) {
	hash, err := k.Keys.Hash(vol)
	if errors.Is(err, fsapi.NotExist) && k.f.renewKeys() == nil {
		hash, err = k.Keys.Hash(vol)
	}
	return hash, err
}

// renewKeys reloads the keyring from the bucket, where the writer stores a key before using it. Concurrent
// calls share a reload that began after all of them.
func (f *Follower) renewKeys() error {
	was := f.renewals.Load()
	f.renewing.Lock()
	defer f.renewing.Unlock()
	if f.renewals.Load() > was {
		return nil
	}
	f.renewals.Add(1)
	return f.store.RenewKeys()
}

// readOnlyCalls are the routes other than GET that a read-only server accepts.
var readOnlyCalls = []string{
	apiv1.Mount.Path, apiv1.Unmount.Path, apiv1.Flush.Path, apiv1.Quiesce.Path,
	apiv1.CreateSession.Path, apiv1.CreateConsoleLink.Path,
}

// RefuseChanges replaces, on a read-only server, the endpoints that would change the store by ones that
// refuse. It modifies list.
func (n *Store) RefuseChanges(list []rest.Endpoint) []rest.Endpoint {
	g := n.Drives.Guard
	if !g.ReadOnly() {
		return list
	}
	why, allowed := g.Refusal(), readOnlyCalls
	if g.Hold() != nil {
		allowed = slices.Concat(allowed, []string{apiv1.SetDrive.Path}) // for --path and --take-over
	}
	for i, e := range list {
		if e.Method != http.MethodGet && !slices.Contains(allowed, e.Path) {
			list[i] = e.Refused(why)
		}
	}
	return list
}

// State is the follower's part of the status. It is nil for a nil Follower.
func (f *Follower) State() *api.Following {
	if f == nil {
		return nil
	}
	st := &api.Following{URL: f.store.Config.Engine.URL, Seq: uint64(f.engine.LastSeq())}
	if err := f.problem(); err != nil {
		st.Error = err.Error()
	}
	return st
}

// configureVolume is volumes.Options.OnOpen. It makes a volume read-only where this server does not write.
func (n *Store) configureVolume(ctx context.Context, o *local.Options) error {
	o.ReadOnly = n.Drives.Guard.ReadOnly()
	if o.ReadOnly {
		o.ReadOnlyErr = n.Drives.Guard.Refusal()
	}
	if n.Follower != nil {
		o.CatchUp = n.Follower.engine.CatchUp
	}
	o.Intents = n.intentsOf(o.Volume)
	return n.o.OnOpen(ctx, o)
}
