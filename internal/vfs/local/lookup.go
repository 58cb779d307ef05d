package local

import (
	"cmp"
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxCachedEntries bounds the directory entries cached in all nodes together.
const maxCachedEntries = 1 << 18

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	for {
		leaseSeq := fs.leases.endSeq.Load()
		a, err := fs.lookup(ctx, c, dir, name)
		if err != nil || !fs.leases.mustRecall(ctx, a.Ino) && !fs.leases.endedSince(leaseSeq, a.Ino) {
			return a, err
		}
		if err := fs.leases.recall(ctx, a.Ino); err != nil {
			return fsapi.Attr{}, err
		}
	}
}

// lookup is Lookup without the recall of a directory lease on the result.
func (fs *FS) lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if dir >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().lookup(ctx, c, dir, name)
	}
	if dir >= fsapi.FirstVirtualIno || dir == fsapi.RootIno && name == vfs.VirtualName {
		return fs.virtual.lookup(ctx, c, dir, name)
	}
	d, err := fs.names.pinDir(ctx, dir)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer d.unpin()
	fs.dirty.awaitPublished(d)
	if err := fs.checkAccess(ctx, c, d, mayExec); err != nil {
		return fsapi.Attr{}, err
	}
	switch name {
	case ".":
		return d.attr(), nil
	case "..":
		return fs.Getattr(ctx, d.parent())
	}
	if err := checkName(name); err != nil {
		return fsapi.Attr{}, err
	}
	if ino, ok := d.cachedEntry(name); ok && !fs.dirty.followed.Load() {
		if a, ok := fs.names.nodes.cachedAttr(ino); ok && a.Rdev == 0 { // else it may be a hidden directory with old S3 versions (V3 in versionzone.go)
			return a, nil
		}
	}
	n, err := fs.names.pinChild(ctx, d, name)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	fs.dirty.awaitPublished(n)
	a := n.attr()
	if deleted, err := fs.inherited.isDeletedDir(ctx, c, d, &a); err != nil || deleted {
		return fsapi.Attr{}, cmp.Or(err, meta.ErrMissing(dir, name))
	}
	return a, nil
}

// parent returns a directory's parent. The root is its own parent.
func (n *node) parent() fsapi.Ino {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.in.Parent == 0 {
		return n.ino
	}
	return n.in.Parent
}

// cachedEntry looks a name up in the directory's entry cache.
func (n *node) cachedEntry(name string) (fsapi.Ino, bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	ino, ok := n.entries[name]
	return ino, ok
}

// cacheEntry adds a name to the entry cache of directory n. REQUIRES n.ns.
func (ns *namespace) cacheEntry(n *node, name string, ino fsapi.Ino) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.entries == nil || ns.cachedEntries.Load() > maxCachedEntries {
		n.entries, n.entriesCompleteAt = map[string]fsapi.Ino{}, 0
		ns.cachedEntries.Add(-int64(n.entryCount.Swap(0)))
	}
	if _, ok := n.entries[name]; !ok {
		ns.cachedEntries.Add(1)
		n.entryCount.Add(1)
	}
	n.entries[name] = ino
}

// uncacheEntry removes a name from the entry cache of directory n. REQUIRES n.ns, exclusively.
func (ns *namespace) uncacheEntry(n *node, name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, ok := n.entries[name]; ok {
		delete(n.entries, name)
		ns.cachedEntries.Add(-1)
		n.entryCount.Add(-1)
	}
}

// pinChild returns the pinned node of an entry of d, or fsapi.NotExist.
func (ns *namespace) pinChild(ctx context.Context, d *node, name string) (*node, error) {
	d.ns.RLock()
	defer d.ns.RUnlock()
	if ino, ok := d.cachedEntry(name); ok {
		return ns.pinNode(ctx, ino)
	}
	if d.entriesComplete() {
		return nil, meta.ErrMissing(d.ino, name)
	}
	evictions := ns.nodes.evictions.Load()
	seq := ns.o.Meta.LastSeq()
	var in *meta.Inode
	err := ns.view(ctx, func(tx *meta.Tx) (err error) {
		if in, err = tx.Lookup(d.ino, name); err == nil {
			seq = tx.LastWrite(in, seq)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	ns.cacheEntry(d, name, in.Ino)
	if n := ns.nodes.addLoaded(in, seq, evictions); n != nil {
		return n, nil
	}
	return ns.pinNode(ctx, in.Ino)
}

// entriesComplete reports whether all entries of the directory are cached, so that a miss proves absence.
// Without n.ns the result is only a hint.
func (n *node) entriesComplete() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.entriesCompleteLocked()
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().getattr(ctx, ino)
	}
	if ino >= fsapi.FirstVirtualIno {
		return fs.virtual.getattr(ctx, ino)
	}
	if err := fs.leases.recall(ctx, ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := fs.names.nodes.publishedAttr(ino); ok {
		return a, nil
	}
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	return n.attr(), nil
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	if want&^(mayRead|mayWrite|mayExec) != 0 {
		return fsapi.Errorf(fsapi.Invalid, "invalid access mask %#o", want)
	}
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().access(ctx, c, ino, want)
	}
	if ino >= fsapi.FirstVirtualIno {
		return fs.virtual.access(ctx, c, ino, want)
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	fs.dirty.awaitPublished(n)
	return fs.checkAccess(ctx, c, n, want)
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().readlink(ctx, ino)
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return "", err
	}
	defer n.unpin()
	n.mu.RLock()
	typ, target := n.typ, n.in.Target
	n.mu.RUnlock()
	if typ != fsapi.TypeSymlink {
		return "", fsapi.Errorf(fsapi.Invalid, "inode %d is not a symlink", ino)
	}
	fs.writeback.touchAtime(n)
	return target, nil
}

// Parent implements vfs.FS. It recalls no directory lease, since traces and events ask for it: a name may lack a deferred rename.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().parent(ctx, ino)
	}
	if ino >= fsapi.FirstVirtualIno {
		return fs.virtual.parent(ino)
	}
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return 0, "", err
	}
	defer n.unpin()
	fs.dirty.awaitPublished(n)
	n.mu.RLock()
	defer n.mu.RUnlock()
	switch {
	case ino == fsapi.RootIno:
		return 0, "", nil
	case n.gone || n.in.Nlink == 0:
		return 0, "", fsapi.Errorf(fsapi.NotExist, "inode %d has no name", ino)
	}
	return n.in.Parent, n.in.Name, nil
}

// splitPath returns the components of a path, without "." and empty ones.
func splitPath(path string) []string {
	parts := strings.Split(path, "/")
	names := parts[:0]
	for _, p := range parts {
		if p != "" && p != "." {
			names = append(names, p)
		}
	}
	return names
}

// HardLinks implements vfs.LinkLister.
func (fs *FS) HardLinks(ctx context.Context, ino fsapi.Ino) (list []vfs.HardLink, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) error {
		list = nil
		return tx.Links(ino, func(dir fsapi.Ino, name string) bool {
			list = append(list, vfs.HardLink{Dir: dir, Name: name})
			return true
		})
	})
	return list, err
}
