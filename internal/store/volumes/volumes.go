package volumes

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chunkid"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/nbd"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Volume is one open volume. Safe for concurrent use.
type Volume struct {
	ID     fsapi.VolumeID
	Local  *local.FS
	traced *trace.FS // for remote mounts, which confirm their replies themselves
	Served *trace.FS // for all other doors
	name   atomic.Pointer[string]
	fence  sync.RWMutex // held shared while a request of a move runs

	lockGrace time.Duration // nfs.grace
}

// Name returns the volume's current name; "" once it is closed.
func (v *Volume) Name() string {
	if name := v.name.Load(); name != nil {
		return *name
	}
	return ""
}

// Calls returns how many file system calls the volume has answered since it was opened.
func (v *Volume) Calls() int64 { return v.traced.Calls() }

// Options are the layers below the volumes, and the hooks of those above. All are required unless noted.
type Options struct {
	Config  *config.Config
	Keys    *keyring.Keyring
	Engine  kv.Engine
	Meta    *meta.Store
	Drives  *drives.Table
	Blob    *blob.Store
	Upkeep  *upkeep.Upkeep
	Backups *backup.Manager
	Budget  *local.Budget
	Outages *local.Outages
	Trace   *trace.Log
	Clock   clock.Clock
	Log     *slog.Logger

	Shared    bool         // the metadata is in a bucket or in TiKV
	Follower  bool         // another server writes the metadata
	HasMounts bool         // the last server may have left mounts with open files
	RenewKeys func() error // reads the keyring again; called on a follower only

	// Sessions returns the server of remote mounts, or nil while there is none.
	Sessions func() *session.Server
	// Context returns the context of the store's background work, or nil before that starts.
	Context func() context.Context
	// Go runs a function that the store waits for when it closes.
	Go func(func())
	// Confirm, if set, checks before each reply that this node is still the leader.
	Confirm func(context.Context) error

	// OnOpen completes the options of a volume that is being opened.
	OnOpen func(context.Context, *local.Options) error
	// OnDelete is called before a deleted or moved volume is closed.
	OnDelete func(context.Context, *Volume) error
	// OnReclaim removes the caller's records of a deleted volume.
	OnReclaim func(context.Context, fsapi.VolumeID) error
}

// Table holds the open volumes. Safe for concurrent use.
type Table struct {
	// Numbers maps the numbers that volumes had before they moved into this group.
	Numbers Renumbering
	// Trash measures the trash of all volumes.
	Trash TrashUsage
	// Space gives up space for writes.
	Space *Space

	o         Options
	router    Router
	Remote    RemoteAck
	scheduled scheduler
	departed  sync.Map // the names that volumes had here before they moved away, by fsapi.VolumeID

	mu   sync.RWMutex
	open map[string]*Volume         // guarded by mu
	ids  map[fsapi.VolumeID]*Volume // the same by number; guarded by mu
	// expectClients says that mounts may have had files open when the last server stopped.
	expectClients bool
	pruning       sync.Mutex // held while keys of deleted volumes are dropped
	// reclaiming is a semaphore, held while the records of deleted volumes are removed.
	reclaiming chan struct{}
	// ownersRestored wakes RunOwnerRepair.
	ownersRestored chan struct{}
}

// EndGrace ends the grace period in which remote mounts reclaim their state after a restart.
func (vs *Table) EndGrace() error {
	var errs []error
	for _, v := range vs.All() {
		errs = append(errs, v.Local.EndGrace())
	}
	return errors.Join(errs...)
}

// Get returns a local volume. An empty name means the default volume. The error is fsapi.NotSupported for a
// volume of another group, else fsapi.NotExist.
func (vs *Table) Get(name string) (*Volume, error) {
	if name == "" {
		name = vs.o.Config.Volume.Name
	}
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	v, ok := vs.open[name]
	if ok {
		return v, nil
	}
	if r, routed := vs.router.RouteByName(name); routed {
		return nil, fsapi.Errorf(fsapi.NotSupported, "group %d holds volume %s: this operation is not possible from another group", r.Group, r.Name)
	}
	return nil, fsapi.Errorf(fsapi.NotExist, "there is no volume %q (strake volume list shows them)", name)
}

// ByID returns a local volume by its current number, or nil.
func (vs *Table) ByID(id fsapi.VolumeID) *Volume {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return vs.ids[id]
}

// replaceLocked replaces the open volumes. REQUIRES vs.mu.
func (vs *Table) replaceLocked(list map[string]*Volume) {
	was := vs.open
	vs.open, vs.ids = list, make(map[fsapi.VolumeID]*Volume, len(list))
	for name, v := range list {
		vs.putLocked(name, v)
	}
	for _, v := range was {
		if vs.ids[v.ID] == nil {
			v.name.Store(nil)
		}
	}
}

func (vs *Table) putLocked(name string, v *Volume) {
	vs.open[name], vs.ids[v.ID] = v, v
	v.name.Store(&name)
}

// remove takes a volume off the table.
func (vs *Table) remove(name string) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if v := vs.open[name]; v != nil {
		delete(vs.open, name)
		delete(vs.ids, v.ID)
		v.name.Store(nil)
	}
}

// Count returns the number of local volumes.
func (vs *Table) Count() int {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return len(vs.open)
}

// All returns the local volumes, ordered by number.
func (vs *Table) All() []*Volume {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	return slices.SortedFunc(maps.Values(vs.open), func(a, b *Volume) int { return cmp.Compare(a.ID, b.ID) })
}

// New returns an empty table. It does no I/O: Open does.
func New(o Options) *Table {
	vs := &Table{o: o, router: noRoutes{}, open: map[string]*Volume{}, ids: map[fsapi.VolumeID]*Volume{}, reclaiming: make(chan struct{}, 1)}
	vs.scheduled.o, vs.Remote.o, vs.Trash.o, vs.Trash.volumes = &vs.o, &vs.o, &vs.o, vs
	vs.Space, vs.ownersRestored = newSpace(vs), make(chan struct{}, 1)
	return vs
}

// Open opens every volume. With datadir.OpenOrCreate it creates the default volume of a new store.
func (vs *Table) Open(ctx context.Context, mode datadir.Mode) error {
	if err := vs.Numbers.load(ctx, vs.o.Meta); err != nil {
		return err
	}
	recs, err := vs.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	sessions, err := vs.o.Meta.Sessions(ctx)
	if err != nil {
		return err
	}
	if err := vs.deleteStaleNFSClients(ctx, recs); err != nil {
		vs.o.Log.Warn("cannot delete the records of NFSv4 clients in deleted volumes; the next start tries again", "err", err)
	}
	vs.expectClients = (len(sessions) > 0 || vs.o.HasMounts) && !vs.o.Follower
	hash, err := vs.o.chooseHash("")
	if err != nil { // the format is raised only after the volumes are open
		hash = chunkid.SHA256
	}
	if len(recs) == 0 && mode == datadir.OpenOrCreate {
		return vs.Create(ctx, vs.o.Config.Volume.Name, vs.o.Config.Volume.Cipher, hash.String(), vs.o.Config.Volume.Policy, meta.Quota{})
	}
	// Opening a volume waits for a log flush, which concurrent opens share.
	var starts errgroup.Group
	starts.SetLimit(concurrentOpens)
	for _, rec := range recs {
		if rec.Deleting {
			continue
		}
		if !vs.o.Follower {
			err := vs.finishCreate(ctx, rec, vs.o.Config.Volume.Cipher, hash)
			if errors.As(err, &noKeysError{}) && vs.o.Keys.Full() { // its Create failed with this error
				if err = vs.o.Meta.DeleteVolume(ctx, rec.ID); err == nil {
					continue
				}
			}
			if err != nil {
				return errors.Join(err, starts.Wait())
			}
		}
		starts.Go(func() error { return vs.Add(rec) })
	}
	return starts.Wait()
}

// concurrentOpens is how many volumes are opened at a time.
const concurrentOpens = 64

// Create creates and opens a volume. It writes the record, then the keys; after a crash in between, Open adds
// the keys. An empty cipher or hash means the configured one.
func (vs *Table) Create(ctx context.Context, name, cipher, hashName, policyText string, q meta.Quota) error {
	if name == "" || strings.ContainsAny(name, "/\x00") || len(name) > fsapi.MaxName {
		return fsapi.Errorf(fsapi.Invalid, "volume name %q: give 1 to %d bytes without a slash", name, fsapi.MaxName)
	}
	c, err := vs.o.chooseCipher(cipher)
	if err != nil {
		return err
	}
	hash, err := vs.o.chooseHash(hashName)
	if err != nil {
		return err
	}
	change, err := policy.ParseChange(policyText)
	if err != nil {
		return err
	}
	p := change.Apply(policy.Policy{})
	whole := p.Or(vs.o.Drives.Defaults())
	if err := vs.o.Drives.CheckPolicy(p, whole); err != nil {
		return err
	}
	if err := vs.EnsureKeySpace(ctx); err != nil {
		return err
	}
	rec, err := vs.CreateRecord(ctx, meta.Volume{Name: name, Encrypted: c != fsapi.CipherNone, Policy: whole, Quota: q})
	if err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx) // a cancelled call must not leave a record without a volume
	if err := vs.finishCreate(ctx, rec, cipher, hash); err != nil {
		if name == vs.o.Config.Volume.Name { // the next start tries again
			return err
		}
		return errors.Join(err, vs.o.Meta.DeleteVolume(ctx, rec.ID))
	}
	if err := vs.o.Meta.Sync(ctx); err != nil {
		return err
	}
	return vs.Add(rec)
}

// DefaultCopies returns the copies of the default volume as a policy for new volumes, without those that are
// impossible with the present drives. It is zero if they are unknown, or no pinned copy is left.
func (vs *Table) DefaultCopies(ctx context.Context) policy.Policy {
	v, err := vs.Get("")
	if err != nil {
		return policy.Policy{}
	}
	_, holds, err := v.Local.EffectivePolicy(ctx, fsapi.RootIno)
	copies := slices.DeleteFunc(slices.Clone(holds.Copies), func(c policy.Copy) bool {
		return vs.o.Drives.CheckPolicy(policy.Policy{Copies: []policy.Copy{c}}, policy.Default()) != nil
	})
	if err != nil || !slices.ContainsFunc(copies, func(c policy.Copy) bool { return !c.Evictable }) {
		return policy.Policy{}
	}
	return policy.Policy{Copies: copies}
}

// Add opens the volume of an existing record, and adds it to the table.
func (vs *Table) Add(rec meta.Volume) error {
	v, err := vs.openVolume(rec)
	if err != nil {
		return err
	}
	vs.mu.Lock()
	defer vs.mu.Unlock()
	vs.putLocked(rec.Name, v)
	return nil
}

// openVolume opens a volume's vfs.
func (vs *Table) openVolume(rec meta.Volume) (*Volume, error) {
	v := &Volume{ID: rec.ID, lockGrace: vs.o.Config.NFS.Grace}
	sizes := vs.o.Config.MemorySizes()
	o := local.Options{
		StartInGrace: vs.expectClients && vs.o.Sessions() == nil, OnLockConflict: vs.onLockConflict, OpenVolumes: vs.locals, Linger: local.DefaultLinger,
		StartUploads:    vs.Remote.startUploads,
		OnCopiesChanged: func(ino fsapi.Ino) { vs.copiesChanged(rec.ID, ino) },
		Meta:            vs.o.Meta, Blob: local.AdaptBlobStore(vs.o.Blob), Volume: rec.ID, Budget: vs.o.Budget, Outages: vs.o.Outages,
		FlushAge: vs.o.Config.Write.FlushAge, Flushers: vs.o.Config.Write.Flushers, ReadAheadBytes: readAhead(sizes.Ahead),
		CachedInodes: sizes.Inodes, MaxInlineBytes: int(vs.o.Config.Write.Inline),
		SegmentBytes: sizes.Segment, FreeSpace: vs.o.Drives.Available, IsLocal: vs.o.Drives.Set.IsLocal,
		AwaitBucket: vs.Remote.wait, ValidatePolicy: vs.o.Drives.CheckPolicy, Clock: vs.o.Clock, Log: vs.o.Log,
	}
	vs.Space.configure(&o)
	if err := vs.o.OnOpen(context.Background(), &o); err != nil {
		return nil, err
	}
	local, err := local.New(o)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.KindOf(err), err, "open volume "+rec.Name)
	}
	v.Local, v.traced = local, trace.Wrap(local, vs.o.Trace)
	if v.Served = v.traced.WithInvalidationWait(vs.awaitInvalidation).WithArriver(arrivals{vs, v.ID}); vs.o.Confirm != nil {
		v.Served = v.Served.WithConfirm(vs.o.Confirm)
	}
	return v, nil
}

// locals implements local.Options.OpenVolumes.
func (vs *Table) locals() []*local.FS {
	vs.mu.RLock()
	defer vs.mu.RUnlock()
	list := make([]*local.FS, 0, len(vs.ids))
	for _, v := range vs.ids {
		list = append(list, v.Local)
	}
	return list
}

// deleteStaleNFSClients deletes the records of NFSv4 clients in volumes that an earlier release has deleted.
func (vs *Table) deleteStaleNFSClients(ctx context.Context, recs []meta.Volume) error {
	if vs.o.Follower {
		return nil
	}
	return local.DeleteNFSClients(ctx, vs.o.Meta, func(id fsapi.VolumeID) bool {
		return !slices.ContainsFunc(recs, func(rec meta.Volume) bool { return rec.ID == id })
	})
}

// readAhead turns the configuration's 0, which means none, into the negative value that local.Options expects.
func readAhead(n int64) int64 {
	if n == 0 {
		return -1
	}
	return n
}

// Rename changes a volume's name in the table. The caller has changed its record.
func (vs *Table) Rename(from, to string) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if v := vs.open[from]; v != nil {
		delete(vs.open, from)
		vs.putLocked(to, v)
	}
}

// Delete closes a volume and marks it as deleted. RunReclaim removes its records later. A volume that cannot
// be marked is opened again.
func (vs *Table) Delete(ctx context.Context, name string) error {
	v, err := vs.Get(name)
	if err != nil {
		return err
	}
	if err := vs.o.Meta.CheckVolumeDeletable(ctx, v.ID); err != nil {
		return err
	}
	if v.Local.Migrating() { // mark it first: after a crash it would still exist, but no longer be frozen
		if err := IgnoreNotExist(vs.o.Meta.DeleteVolume(ctx, v.ID)); err != nil {
			return err
		}
		return vs.CloseMoved(ctx, v)
	}
	if err := vs.o.OnDelete(ctx, v); err != nil {
		return err
	}
	if err := vs.endSessions(ctx, v); err != nil {
		return err
	}
	vs.remove(name)
	v.Local.NFSClients().EvictAll()
	ctx = context.WithoutCancel(ctx) // a cancelled call must not leave a record without a volume
	closeErr := v.Local.Close(ctx)   // data that it could not store matters only if the volume stays
	if err = vs.o.Meta.DeleteVolume(ctx, v.ID); err == nil {
		return nil
	}
	rec, openErr := vs.o.Meta.Volume(ctx, v.ID)
	if openErr == nil && !rec.Deleting { // it is marked if only the sync failed
		openErr = vs.Add(rec)
	}
	return errors.Join(err, closeErr, IgnoreNotExist(openErr))
}

// CloseMoved closes the source of a volume that has moved. Its record is already marked as deleted.
func (vs *Table) CloseMoved(ctx context.Context, v *Volume) error {
	if err := errors.Join(vs.o.OnDelete(ctx, v), vs.endSessions(ctx, v)); err != nil {
		return err
	}
	name := v.Name()
	vs.departed.Store(v.ID, name)
	vs.remove(name)
	v.Local.NFSClients().EvictAll()
	if err := v.Local.Close(ctx); err != nil {
		vs.o.Log.Warn("the source of a moved volume did not close cleanly; the destination has all data", "volume", name, "err", err)
	}
	return nil
}

// reclaimInterval is how often RunReclaim looks for deleted volumes.
const reclaimInterval = 10 * time.Second

// finishRestore completes the restore of a snapshot that the last stop has interrupted.
func (vs *Table) finishRestore(ctx context.Context, v *Volume) {
	found, err := local.FinishRestore(ctx, v.Local, Admin, func(path string) (func(), error) { return nbd.LockForRestore(ctx, v.Local, path) })
	if found {
		v.Served.Publish(ctx, Admin.Door.Name)
	}
	if err != nil && ctx.Err() == nil {
		vs.o.Log.Error("cannot finish an interrupted restore", "volume", v.Name(), "err", err)
	}
}

// RunReclaim cleans up after interrupted restores and clones. Then it removes the records of deleted volumes in small batches,
// until ctx ends.
func (vs *Table) RunReclaim(ctx context.Context) error {
	for _, v := range vs.All() {
		vs.finishRestore(ctx, v)
		if err := v.Local.DeleteCloneSnapshots(ctx); err != nil && ctx.Err() == nil {
			vs.o.Log.Warn("cannot delete the temporary snapshot of a clone", "volume", v.Name(), "err", err)
		}
	}
	for {
		if err := vs.ReclaimDeleted(ctx); err != nil && ctx.Err() == nil {
			return err
		}
		if clock.Sleep(ctx, vs.o.Clock, reclaimInterval) != nil {
			return nil
		}
	}
}

// ReclaimDeleted returns when the records of the volumes that were deleted before the call are gone.
func (vs *Table) ReclaimDeleted(ctx context.Context) error {
	select {
	case vs.reclaiming <- struct{}{}:
		defer func() { <-vs.reclaiming }()
	case <-ctx.Done():
		return ctx.Err()
	}
	recs, err := vs.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, rec := range recs {
		if !rec.Deleting || vs.ByID(rec.ID) != nil { // the source of a move is closed first
			continue
		}
		if err := vs.reclaimOne(ctx, rec.ID); err != nil {
			return err
		}
	}
	return nil
}

func (vs *Table) reclaimOne(ctx context.Context, id fsapi.VolumeID) error {
	if err := local.DeleteLossRecords(ctx, vs.o.Meta, id); err != nil {
		return err
	}
	own := map[string][]byte{scheduleSetting(id): nil, fenceOf(id): nil}
	holders := local.DeleteNFSClients(ctx, vs.o.Meta, func(of fsapi.VolumeID) bool { return of == id })
	if err := errors.Join(holders, local.ForgetRestore(ctx, vs.o.Meta, id), vs.noteDeleted(ctx, id), vs.o.Meta.ChangeSettings(ctx, own), vs.o.OnReclaim(ctx, id)); err != nil {
		return err
	}
	for ctx.Err() == nil {
		more, err := vs.o.Meta.ReclaimVolume(ctx, id, 1000)
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// Sync makes everything durable that was written to any volume.
func (vs *Table) Sync(ctx context.Context) error {
	for _, v := range vs.All() {
		if err := v.Local.Syncfs(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Close writes back and closes every volume.
func (vs *Table) Close(ctx context.Context) error {
	var errs []error
	for _, v := range vs.All() {
		errs = append(errs, v.Local.Close(ctx))
	}
	return errors.Join(errs...)
}

// copiesChanged starts a relayout after a storage policy has changed. If that fails, upkeep starts it later.
func (vs *Table) copiesChanged(vol fsapi.VolumeID, ino fsapi.Ino) {
	if vs.o.Context() == nil { // an offline tool runs no jobs
		return
	}
	if _, err := vs.o.Upkeep.Relayout(vs.o.Context(), vol, ino); err != nil && vs.o.Context().Err() == nil {
		vs.o.Log.Warn("cannot start the relayout for a new policy; upkeep will retry", "volume", vol, "inode", ino, "err", err)
	}
}

// Reload opens and closes volumes to match the records. A follower calls it.
func (vs *Table) Reload(ctx context.Context) error {
	recs, err := vs.o.Meta.Volumes(ctx)
	if err != nil {
		return err
	}
	now := map[string]*Volume{}
	for _, rec := range recs {
		if rec.Deleting {
			continue
		}
		v := vs.ByID(rec.ID)
		if v == nil {
			if _, _, err := vs.o.Keys.Current(rec.ID); errors.Is(err, fsapi.NotExist) {
				if err := vs.o.RenewKeys(); err != nil {
					return err
				}
			}
			if v, err = vs.openVolume(rec); err != nil {
				return err
			}
		}
		now[rec.Name] = v
	}
	was := vs.All()
	vs.mu.Lock()
	vs.replaceLocked(now)
	vs.mu.Unlock()
	var errs []error
	for _, v := range was {
		if vs.ByID(v.ID) == nil {
			errs = append(errs, v.Local.Close(ctx))
		}
	}
	return errors.Join(errs...)
}
