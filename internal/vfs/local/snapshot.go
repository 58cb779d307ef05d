package local

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/vfs"
)

// Difference is a path that differs between two states of the volume.
type Difference = meta.Difference

// Snapshots lists the volume's snapshots, the oldest first.
func (fs *FS) Snapshots(ctx context.Context) ([]vfs.Snapshot, error) {
	all, err := fs.o.Meta.Snapshots(ctx, fs.vol)
	if err != nil {
		return nil, err
	}
	list := make([]vfs.Snapshot, len(all))
	for i := range all {
		list[i] = vfs.Snapshot(all[i])
	}
	return list, nil
}

// Snapshot returns the snapshot with a name, in either Unicode normal form, or fsapi.NotExist.
func (fs *FS) Snapshot(ctx context.Context, name string) (vfs.Snapshot, error) {
	s, err := fs.o.Meta.SnapshotByName(ctx, fs.vol, name)
	for _, spelling := range namekey.Spellings(name)[1:] {
		if errors.Is(err, fsapi.NotExist) {
			s, err = fs.o.Meta.SnapshotByName(ctx, fs.vol, spelling)
		}
	}
	return vfs.Snapshot(s), err
}

// CreateSnapshot takes a snapshot that includes all writes acknowledged before the call. It uses s.Name, s.Until,
// s.Period and s.Auto, and returns fsapi.Exist if the name is taken.
func (fs *FS) CreateSnapshot(ctx context.Context, c *fsapi.Cred, s vfs.Snapshot) (vfs.Snapshot, error) {
	return fs.createSnapshot(ctx, c, s, fsapi.RootIno)
}

// mayHaveWriters reports whether top, or a file below it, may be open for writing. Unless top is the root, directory
// leases must be suspended, since they hide open files.
func (fs *FS) mayHaveWriters(ctx context.Context, top fsapi.Ino) bool {
	if top == fsapi.RootIno || fs.reclaiming.Load() { // mounts have yet to reopen their files
		return true
	}
	nodes := fs.names.nodes.pinReferenced()
	defer unpinAll(nodes)
	return slices.ContainsFunc(nodes, func(n *node) bool {
		n.mu.RLock()
		writers, links := n.writers, n.in.Nlink
		n.mu.RUnlock()
		if writers == 0 || links == 0 {
			return false
		}
		if links > 1 { // any of its names may be below top
			return true
		}
		for ino := n.ino; ino != fsapi.RootIno; {
			parent, _, err := fs.Parent(ctx, ino)
			if ino == top || err != nil {
				return true
			}
			ino = parent
		}
		return false
	})
}

// createSnapshot is CreateSnapshot for a caller that reads only the subtree top. It does not wait for the mounts unless
// they may be writing there.
func (fs *FS) createSnapshot(ctx context.Context, c *fsapi.Cred, s vfs.Snapshot, top fsapi.Ino) (vfs.Snapshot, error) {
	if c.Uid != 0 {
		return vfs.Snapshot{}, fsapi.Errorf(fsapi.NotPermitted, "only the superuser takes snapshots")
	}
	if fs.closed.Load() {
		return vfs.Snapshot{}, fs.errClosed()
	}
	if fs.servedSnapshot.Load() != 0 { // a replica's live tree may be partly updated
		return vfs.Snapshot{}, fsapi.Errorf(fsapi.ReadOnly, "this volume is a replica: take snapshots at its source, or promote it first")
	}
	if reason := fs.frozenErr.Load(); reason != nil && !s.Auto { // the snapshot would not move with the volume
		return vfs.Snapshot{}, *reason
	}
	if fs.o.BeforeSnapshot != nil && fs.frozenErr.Load() == nil && fs.mayHaveWriters(ctx, top) { // a frozen volume would refuse the pages
		fs.o.BeforeSnapshot(ctx)
	}
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return vfs.Snapshot{}, err
	}
	if err := fs.Syncfs(ctx); err != nil {
		return vfs.Snapshot{}, err
	}
	if twin, err := fs.Snapshot(ctx, s.Name); err == nil && !s.Auto {
		s.Name = twin.Name // which is refused as taken
	}
	created, err := fs.o.Meta.CreateSnapshot(ctx, fs.vol, meta.Snapshot{Name: s.Name, Until: s.Until, Period: s.Period, Auto: s.Auto})
	if err == nil {
		fs.notify(fsapi.Change{
			Kind: fsapi.ChangeCreate, Ino: snapIno(created.ID, fsapi.RootIno), Dir: snapshotsDirIno, Name: created.Name,
			Type: fsapi.TypeDirectory, Door: c.Door.Name,
		})
	}
	return vfs.Snapshot(created), err
}

// DeleteSnapshot deletes a snapshot; its space is freed in the background. It returns fsapi.NotExist for an unknown
// name, and fsapi.Immutable before the snapshot's Until.
func (fs *FS) DeleteSnapshot(ctx context.Context, c *fsapi.Cred, name string) error {
	if c.Uid != 0 {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser deletes snapshots")
	}
	s, err := fs.Snapshot(ctx, name)
	if err != nil {
		return err
	}
	if fsapi.SnapshotID(fs.servedSnapshot.Load()) == s.ID { // else nothing could be read, nor could the replica be promoted
		return fsapi.Errorf(fsapi.Busy, "snapshot %s is the current state of this replica: it is deleted when the next one has arrived", name)
	}
	if err := fs.o.Meta.DeleteSnapshot(ctx, fs.vol, s.ID); err != nil {
		return err
	}
	fs.notify(fsapi.Change{
		Kind: fsapi.ChangeRemove, Ino: snapIno(s.ID, fsapi.RootIno), Dir: snapshotsDirIno, Name: s.Name,
		Type: fsapi.TypeDirectory, Door: c.Door.Name,
	})
	fs.reclaimer.wakeReclaim()
	return nil
}

// DiffSnapshots calls fn for each path that differs between a snapshot and a newer one, or the live tree if to is empty.
func (fs *FS) DiffSnapshots(ctx context.Context, from, to string, fn func(Difference) error) error {
	a, err := fs.Snapshot(ctx, from)
	if err != nil {
		return err
	}
	var b vfs.Snapshot
	if to != "" {
		if b, err = fs.Snapshot(ctx, to); err != nil {
			return err
		}
		if b.ID <= a.ID {
			return fsapi.Errorf(fsapi.Invalid, "snapshot %q is not newer than %q: give the older one first", to, from)
		}
	} else if err := fs.leases.recallAll(ctx, nil); err != nil {
		return err
	} else if err := fs.writeback.flushVolume(); err != nil { // include dirty data
		return err
	}
	return fs.o.Meta.Diff(ctx, fs.vol, a.ID, b.ID, fn)
}

// snapshotRecordsPerTx is how many records one transaction releases of a deleted snapshot.
const snapshotRecordsPerTx = 1000

// reclaimSnapshots frees the records of all deleted snapshots, in bounded transactions.
func (r *reclaimer) reclaimSnapshots() {
	for {
		if chans.IsClosed(r.stop) {
			return
		}
		r.snapshotMu.Lock()
		more, err := r.o.Meta.ReclaimSnapshots(r.ctx, r.vol, snapshotRecordsPerTx)
		r.snapshotMu.Unlock()
		if err != nil && fsapi.KindOf(err) != fsapi.NotExist { // the volume itself was deleted
			r.o.Log.Warn("space of deleted snapshots could not be released; retrying", "err", err)
		}
		if err != nil || !more {
			return
		}
	}
}
