package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A frozen volume is read-only. Volumes are frozen while they move to another metadata group, and while they are a
// replica of another site. A replica serves the last snapshot that it received completely, so readers see a consistent
// state while the next one arrives.

// readOnly reports whether the volume refuses changes.
func (v *volume) readOnly() bool { return v.o.ReadOnly || v.frozen.Load() }

// Freeze makes further changes fail with fsapi.ReadOnly, and returns when all earlier ones are durable. Open files stay
// open. After an error the volume is not frozen.
func (fs *FS) Freeze(ctx context.Context) error {
	if fs.closed.Load() {
		return fs.errClosed()
	}
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return err
	}
	defer resume()
	// A retried call must wait for the first, or it would report success before the data is durable.
	fs.freezeMu.Lock()
	defer fs.freezeMu.Unlock()
	fs.gate.Lock()
	wasFrozen := fs.frozen.Swap(true)
	fs.gate.Unlock()
	if wasFrozen {
		return nil
	}
	fs.claims.recallAllNoWait()
	// A writer holds io from its read-only check until its data is buffered.
	fs.names.nodes.forEach(func(n *node) {
		n.io.Lock()
		n.io.Unlock() //nolint:staticcheck // it waits for writers
	})
	err = fs.writeback.flushVolume()
	if err == nil {
		err = fs.o.Meta.Sync(ctx)
	}
	if err != nil {
		fs.frozen.Store(false)
	}
	return err
}

// SetFrozenError marks a frozen volume as moving to another store, and sets the error that changes return. With nil
// they return fsapi.ReadOnly. Thaw clears it.
func (fs *FS) SetFrozenError(reason error) {
	if reason == nil {
		fs.frozenErr.Store(nil)
		return
	}
	fs.frozenErr.Store(&reason)
}

// Migrating reports whether the volume is frozen because it is moving to another store.
func (v *volume) Migrating() bool { return v.frozen.Load() && v.frozenErr.Load() != nil }

// Frozen reports whether the volume is frozen.
func (fs *FS) Frozen() bool { return fs.frozen.Load() }

// ServedSnapshot returns the snapshot that is served instead of the live tree, or 0.
func (fs *FS) ServedSnapshot() fsapi.SnapshotID { return fsapi.SnapshotID(fs.servedSnapshot.Load()) }

// ServeSnapshot makes a frozen volume serve a snapshot instead of the live tree. touched lists the differences from the
// snapshot served so far; nil invalidates all caches.
func (fs *FS) ServeSnapshot(ctx context.Context, id fsapi.SnapshotID, touched *meta.Touched) error {
	if !fs.frozen.Load() {
		return fsapi.Errorf(fsapi.Invalid, "volume %d is not frozen and cannot serve a snapshot", fs.vol)
	}
	if touched != nil {
		names, err := fs.entryChanges(ctx, fsapi.SnapshotID(fs.servedSnapshot.Load()), id, touched)
		if err != nil {
			touched = nil
		} else {
			touched.Changes = append(touched.Changes, names...)
		}
	}
	fs.claims.recallAllNoWait()
	fs.servedSnapshot.Store(uint32(id))
	if touched == nil {
		return fs.RefreshAll(ctx)
	}
	return fs.Refresh(ctx, touched)
}

// entryChanges returns the removals, renames and creations among the touched names between two snapshots. Kernels cache entries for
// minutes and must invalidate each that has changed. As in all replicated changes, Type is set only for directories.
func (fs *FS) entryChanges(ctx context.Context, from, to fsapi.SnapshotID, touched *meta.Touched) (list []fsapi.Change, err error) {
	type inode struct {
		ino fsapi.Ino
		typ fsapi.FileType
	}
	read := func(id fsapi.SnapshotID) (map[meta.Name]inode, error) {
		all := make(map[meta.Name]inode, len(touched.Names))
		return all, fs.o.Meta.ViewAt(ctx, fs.vol, id, func(tx *meta.Tx) error {
			for name := range touched.Names {
				in, err := tx.Lookup(name.Dir, name.Name)
				switch {
				case err == nil && in.Type == fsapi.TypeDirectory:
					all[name] = inode{in.Ino, in.Type}
				case err == nil:
					all[name] = inode{ino: in.Ino}
				case fsapi.KindOf(err) != fsapi.NotExist:
					return err
				}
			}
			return nil
		})
	}
	before, err := read(from)
	if err != nil {
		return nil, err
	}
	after, err := read(to)
	if err != nil {
		return nil, err
	}
	newNames := map[fsapi.Ino]meta.Name{}
	for name, in := range after {
		if before[name] != in {
			newNames[in.ino] = name
		}
	}
	var moved []fsapi.Change
	for name, in := range before {
		if after[name] == in {
			continue
		}
		c := fsapi.Change{Kind: fsapi.ChangeRemove, Ino: in.ino, Type: in.typ, Dir: name.Dir, Name: name.Name}
		if now, ok := newNames[in.ino]; ok {
			delete(after, now)
			delete(newNames, in.ino)
			c.Kind, c.FromDir, c.From, c.Dir, c.Name = fsapi.ChangeRename, name.Dir, name.Name, now.Dir, now.Name
			moved = append(moved, c)
			continue
		}
		list = append(list, c)
	}
	list = append(list, moved...)
	for name, in := range after {
		if before[name] != in {
			list = append(list, fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.ino, Type: in.typ, Dir: name.Dir, Name: name.Name})
		}
	}
	return list, nil
}

// Thaw makes the volume writable again, and serves the live tree.
func (fs *FS) Thaw(ctx context.Context) error {
	fs.freezeMu.Lock()
	defer fs.freezeMu.Unlock()
	if fs.servedSnapshot.Load() != 0 {
		if err := fs.beginChangeEpoch(ctx); err != nil {
			return err
		}
	}
	fs.gate.Lock()
	served := fs.servedSnapshot.Swap(0)
	fs.gate.Unlock()
	if served != 0 {
		if err := fs.RefreshAll(ctx); err != nil {
			return err
		}
	}
	if fs.frozen.Load() {
		fs.loadDisks(ctx)
	}
	fs.frozen.Store(false)
	fs.frozenErr.Store(nil)
	err := fs.reclaimer.dropOrphans()
	fs.reclaimer.wakeReclaim()
	fs.admission.wakeUsageCounter()
	return err
}
