package local

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A volume opened with Options.ReadOnly follows metadata that another machine writes. Cached inodes are reloaded by
// Refresh after each new metadata batch, or by a read that finds a newer inode first. A read never mixes two versions
// of a file: it uses only extents that match the cached inode.

func (v *volume) errReadOnly() error {
	if v.o.ReadOnlyErr != nil {
		return v.o.ReadOnlyErr
	}
	if reason := v.frozenErr.Load(); reason != nil && v.frozen.Load() {
		return *reason
	}
	if v.frozen.Load() {
		return fsapi.Errorf(fsapi.ReadOnly, "this volume is read-only here: another site has the one that can be changed ('strake replica list' shows it)")
	}
	return fsapi.Errorf(fsapi.ReadOnly, "volume %d is open read-only here", v.vol)
}

// errInodeChanged reports that the stored inode differs from the cached one.
var errInodeChanged = fsapi.Errorf(fsapi.Busy, "the inode has changed meanwhile: try again")

// maxReadRestarts bounds how often a read begins again because another machine changed
// the file.
const maxReadRestarts = 20

// Refresh reloads the inodes and names that another machine has changed, and notifies watchers. Call it on a read-only
// volume once the metadata shows the changes, one call at a time. It may be retried after an error.
func (fs *FS) Refresh(ctx context.Context, t *meta.Touched) error {
	fs.names.nodes.evictions.Add(1) // keeps concurrent lookups from caching older records
	if t.InheritanceChanged {
		fs.VolumeChanged()
	}
	inodes := slices.Collect(maps.Keys(t.Inodes))
	for name := range t.Names {
		if ino := fs.names.invalidateEntry(name); ino != 0 {
			inodes = append(inodes, ino)
		}
	}
	for _, ino := range inodes {
		if err := fs.reloadInode(ctx, ino); err != nil {
			return err
		}
	}
	notified := map[fsapi.Ino]bool{} // true if it was a content change
	for _, c := range t.Changes {
		notified[c.Ino] = notified[c.Ino] || c.Kind == fsapi.ChangeContent
		c.Door = ""
		fs.notify(c)
	}
	for ino, content := range t.Inodes {
		switch was, ok := notified[ino]; {
		case content && !was:
			fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: ino, Len: -1})
		case !ok:
			fs.notify(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: ino})
		}
	}
	for name := range t.Snapshots {
		fs.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Dir: snapshotsDirIno, Name: name, Type: fsapi.TypeDirectory})
	}
	return nil
}

// RefreshAll is Refresh for an unknown set of changes.
func (fs *FS) RefreshAll(ctx context.Context) error {
	fs.names.nodes.evictions.Add(1)
	fs.VolumeChanged()
	var cached []fsapi.Ino
	fs.names.nodes.forEach(func(n *node) { cached = append(cached, n.ino) })
	fs.names.nodes.evictUnpinned()
	var err error
	fs.names.nodes.forEach(func(n *node) {
		n.ns.Lock()
		fs.names.invalidateAllEntries(n)
		n.ns.Unlock()
		reloadErr := fs.reloadInode(ctx, n.ino)
		err = cmp.Or(err, reloadErr)
	})
	if err != nil {
		return err
	}
	fs.notify(fsapi.Change{Kind: fsapi.ChangeUnknown})
	for _, ino := range cached {
		fs.notify(fsapi.Change{Kind: fsapi.ChangeContent, Ino: ino, Len: -1})
	}
	return nil
}

// invalidateEntry removes a name from its directory's cache and returns its inode number, or 0.
func (ns *namespace) invalidateEntry(name meta.Name) fsapi.Ino {
	d := ns.nodes.pinCached(name.Dir)
	if d == nil {
		return 0
	}
	defer d.unpin()
	d.ns.Lock()
	defer d.ns.Unlock()
	ino, _ := d.cachedEntry(name.Name)
	ns.uncacheEntry(d, name.Name)
	return ino
}

// invalidateAllEntries empties a directory's entry cache. REQUIRES n.ns, exclusively.
func (ns *namespace) invalidateAllEntries(n *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.entries = nil
	ns.cachedEntries.Add(-int64(n.entryCount.Swap(0)))
}

// reloadInode rereads a cached inode. It marks the node as deleted if the inode no longer exists, or is an orphan that
// is not open here.
func (fs *FS) reloadInode(ctx context.Context, ino fsapi.Ino) error {
	n := fs.names.nodes.pinCached(ino)
	if n == nil {
		return nil
	}
	defer n.unpin()
	n.ns.Lock() // orders concurrent reloads
	defer n.ns.Unlock()
	var in *meta.Inode
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		in, err = tx.Inode(ino)
		return err
	})
	if err != nil && !errors.Is(err, fsapi.Stale) {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.extents.clear()
	n.acl, n.policy, n.quota = nil, nil, nil
	switch {
	case err != nil:
		fs.writeback.markDeletedLocked(n)
	case in.Flags&meta.Orphan != 0 && n.opens == 0:
		n.in = *in
		fs.writeback.markDeletedLocked(n)
	default:
		n.setCommittedLocked(in)
	}
	return nil
}

// checkUnchanged returns errInodeChanged if the stored inode differs from the cached one, and fsapi.Stale if it was deleted.
func (v *volume) checkUnchanged(tx *meta.Tx, n *node) error {
	in, err := tx.Inode(n.ino)
	if err != nil {
		return err
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	if in.Change != n.in.Change || in.Size != n.in.Size {
		return errInodeChanged
	}
	return nil
}

func (n *node) hasChangeCounter(counter uint64) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.in.Change == counter
}

// catchUp loads the other machine's latest metadata. Readers call it when data that they looked up has vanished.
func (v *volume) catchUp(ctx context.Context) error {
	if v.o.CatchUp == nil {
		return nil
	}
	return v.o.CatchUp(ctx)
}
