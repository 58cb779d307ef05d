package local

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// FS implements vfs.FS for one volume, over a meta.Store and a blob.Store. It caches metadata, so it must be the
// volume's only writer. A read-only FS learns of changes through Refresh.
type FS struct {
	volume
	names     namespace
	inherited inheritance
	writeback writeback
	admission admission
	reclaimer reclaimer
	requests  requestCache

	trashRestorer trashRestorer
	trashTrimmer  trashTrimmer
	copyMu        sync.Mutex // serializes restores and clones
	freezeMu      sync.Mutex // serializes Freeze and Thaw

	nfsClients NFSClients
	locks      LockTable
	disks      diskTable
	virtual    *virtualTree
}

var _ vfs.FS = (*FS)(nil)

// New opens a volume. Unless it is read-only, New deletes the orphans that an earlier process left and starts the
// background goroutines, which Close stops.
func New(o Options) (*FS, error) {
	if err := o.setDefaults(); err != nil {
		return nil, err
	}
	fs := &FS{}
	fs.initComponents(o)
	fs.locks.init(o.OnLockConflict)
	fs.nfsClients.init(fs)
	fs.virtual = newVirtual(fs, o.VirtualFiles)
	if o.ReadOnly {
		return fs, nil
	}
	fs.reclaiming.Store(o.StartInGrace)
	fs.frozen.Store(o.Frozen)
	fs.SetFrozenError(o.FrozenErr)
	fs.servedSnapshot.Store(uint32(o.ServedSnapshot))
	if !o.StartInGrace && !o.Frozen {
		if err := fs.reclaimer.dropOrphans(); err != nil {
			fs.cancel()
			return nil, err
		}
	}
	if err := fs.nfsClients.loadRecords(); err != nil {
		fs.cancel()
		return nil, err
	}
	if !o.Frozen { // else Thaw does it
		fs.loadDisks(fs.ctx)
	}
	if err := fs.beginChangeEpoch(fs.ctx); err != nil {
		o.Log.Warn("change counters continue from the stored values: after a crash an ETag may repeat", "volume", fs.vol, "err", err)
	}
	if err := fs.writeback.loadLossRecords(); err != nil { // the other files must stay available
		o.Log.Error("cannot read which files lack writes: some may not be reported", "volume", fs.vol, "err", err)
	}
	if o.Intents != nil && !o.Frozen {
		if err := fs.replayIntents(fs.ctx); err != nil {
			o.Log.Error("not all of the intent log could be replayed: the next start tries again", "volume", fs.vol, "err", err)
		}
	}
	o.Budget.register(fs, fs.writeback.queue.wakeFlushers)
	for range o.Flushers {
		fs.tasks.Go(fs.writeback.runFlusher)
	}
	fs.tasks.Go(fs.writeback.runTicker)
	fs.tasks.Go(fs.runJanitor)
	fs.tasks.Go(fs.runUsageCounter)
	fs.reclaimer.wakeReclaim()
	return fs, nil
}

// Close makes all dirty data durable and stops the goroutines. Later calls return fsapi.Closed. An error means that
// some data could not be stored. The intent log may still have it. ctx bounds only the log sync.
func (fs *FS) Close(ctx context.Context) error {
	if fs.closed.Swap(true) {
		return nil
	}
	fs.locks.close()
	close(fs.stop)
	fs.writeback.queue.close()
	var err error
	if !fs.o.ReadOnly {
		err = fs.writeback.flushVolume()
		if fs.o.Intents != nil { // after a complete flush, this empties the log
			logErr := fs.LogDirtyFiles(ctx)
			err = errors.Join(err, logErr)
		}
		fs.reclaimer.orphans.dropAll(&fs.reclaimer)
		syncErr := fs.o.Meta.Sync(ctx) // for the files that were flushed
		err = cmp.Or(err, syncErr)
	}
	fs.tasks.Wait()
	fs.cancel()
	fs.writeback.budget.unregister(fs)
	fs.writeback.pages.refundAll()
	return err
}

func (v *volume) now() time.Time { return v.o.Clock.Now() }

func (v *volume) errClosed() error {
	return fsapi.Errorf(fsapi.Closed, "volume %d is closed", v.vol)
}

// view runs fn in a read-only transaction on the live tree or, on a replica, on the served snapshot.
func (v *volume) view(ctx context.Context, fn func(tx *meta.Tx) error) error {
	for {
		id := v.servedSnapshot.Load()
		if id == 0 {
			return v.o.Meta.View(ctx, v.vol, fn)
		}
		err := v.o.Meta.ViewAt(ctx, v.vol, fsapi.SnapshotID(id), fn)
		if err == nil || v.servedSnapshot.Load() == id {
			return err
		}
	}
}

// update runs fn in a read-write transaction and commits it. It takes no context, so that cancellation never leaves the
// outcome unknown. REQUIRES gate.
func (v *volume) update(fn func(tx *meta.Tx) error) (kv.Seq, error) {
	if v.readOnly() {
		return 0, v.errReadOnly()
	}
	return v.updateEvenIfFrozen(fn)
}

// updateShared is update with the gate held shared.
func (v *volume) updateShared(fn func(tx *meta.Tx) error) error {
	v.gate.RLock()
	defer v.gate.RUnlock()
	_, err := v.update(fn)
	return err
}

// updateEvenIfFrozen is update for write-back, which must store data that was accepted before the volume was frozen.
func (v *volume) updateEvenIfFrozen(fn func(tx *meta.Tx) error) (kv.Seq, error) {
	if v.o.ReadOnly {
		return 0, v.errReadOnly()
	}
	return v.o.Meta.Update(v.ctx, v.vol, kv.UpdateOptions{}, fn)
}

func (v *volume) updateSharedEvenIfFrozen(fn func(tx *meta.Tx) error) error {
	v.gate.RLock()
	defer v.gate.RUnlock()
	_, err := v.updateEvenIfFrozen(fn)
	return err
}

// logChange adds a change to the transaction's entry in the change feed.
func (v *volume) logChange(tx *meta.Tx, c fsapi.Change) {
	c.Volume = v.vol
	tx.Emit(c)
}

// pinNode returns the pinned node of a stored inode. It recalls no directory lease.
func (ns *namespace) pinNode(ctx context.Context, ino fsapi.Ino) (*node, error) {
	if ns.closed.Load() {
		return nil, ns.errClosed()
	}
	if ino >= fsapi.FirstVirtualIno {
		return nil, errVirtual(ino)
	}
	return ns.nodes.pinOrLoad(ctx, ino)
}

// pinDir recalls any foreign lease on a directory and returns its pinned node. It returns fsapi.NotDir for other inodes.
func (ns *namespace) pinDir(ctx context.Context, ino fsapi.Ino) (*node, error) {
	n, err := ns.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return nil, err
	}
	if n.typ != fsapi.TypeDirectory {
		n.unpin()
		return nil, fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", ino)
	}
	return n, nil
}

// Watch implements vfs.FS.
func (v *volume) Watch(fn func(fsapi.Change)) (stop func()) { return v.watchers.Add(fn) }

// notify calls the watchers. For a change of names or attributes the caller holds the node's ns, so that the changes of
// one inode arrive in order.
func (v *volume) notify(c fsapi.Change) {
	c.Volume = v.vol
	v.watchers.Notify(c)
}
