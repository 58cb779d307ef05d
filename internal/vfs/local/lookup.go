package local

import (
	"cmp"
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxNames is how many names directories cache together.
const maxNames = 1 << 18

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	for {
		ends := fs.leases.ends.Load()
		a, err := fs.lookup(ctx, c, dir, name)
		if err != nil || !fs.leases.foreign(ctx, a.Ino) && !fs.leases.endedSince(ends, a.Ino) {
			return a, err
		}
		if err := fs.leases.recall(ctx, a.Ino); err != nil {
			return fsapi.Attr{}, err
		}
	}
}

// lookup is Lookup whose result may be under a lease.
func (fs *FS) lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if dir >= fsapi.SnapshotIno {
		return fs.pasts().lookup(ctx, c, dir, name)
	}
	if dir >= fsapi.VirtualIno || dir == fsapi.RootIno && name == vfs.VirtualName {
		return fs.virt.lookup(ctx, c, dir, name)
	}
	d, err := fs.names.dir(ctx, dir)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer d.release()
	if err := fs.permit(ctx, c, d, mayExec); err != nil {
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
	if ino, ok := d.name(name); ok {
		if a, ok := fs.names.nodes.getattr(ino); ok && a.Rdev == 0 { // else it may be a deleted directory
			return a, nil
		}
	}
	n, err := fs.names.child(ctx, d, name)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.release()
	a := n.attr()
	if deleted, err := fs.inherited.isDeleted(ctx, c, d, &a); err != nil || deleted {
		return fsapi.Attr{}, cmp.Or(err, meta.Missing(dir, name))
	}
	return a, nil
}

// parent is a directory's parent; the root's is itself.
func (n *node) parent() fsapi.Ino {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.in.Parent == 0 {
		return n.ino
	}
	return n.in.Parent
}

// name looks in the names that a directory caches.
func (n *node) name(name string) (fsapi.Ino, bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	ino, ok := n.names[name]
	return ino, ok
}

// setName caches a name. REQUIRES n.ns.
func (fs *names) setName(n *node, name string, ino fsapi.Ino) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.names == nil || fs.nameCount.Load() > maxNames {
		n.names, n.whole = map[string]fsapi.Ino{}, 0
		fs.nameCount.Add(-int64(n.nameCount.Swap(0)))
	}
	if _, ok := n.names[name]; !ok {
		fs.nameCount.Add(1)
		n.nameCount.Add(1)
	}
	n.names[name] = ino
}

// dropName forgets a name. REQUIRES n.ns, exclusively.
func (fs *names) dropName(n *node, name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, ok := n.names[name]; ok {
		delete(n.names, name)
		fs.nameCount.Add(-1)
		n.nameCount.Add(-1)
	}
}

// child finds what a directory names, held for the caller.
func (fs *names) child(ctx context.Context, d *node, name string) (*node, error) {
	d.ns.RLock()
	defer d.ns.RUnlock()
	return fs.childLocked(ctx, d, name)
}

// childLocked is child. REQUIRES d.ns.
func (fs *names) childLocked(ctx context.Context, d *node, name string) (*node, error) {
	if ino, ok := d.name(name); ok {
		return fs.node(ctx, ino)
	}
	if d.lacks() {
		return nil, meta.Missing(d.ino, name)
	}
	epoch := fs.nodes.evicted.Load()
	var in *meta.Inode
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		in, err = tx.Lookup(d.ino, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	fs.setName(d, name, in.Ino)
	if n := fs.nodes.putRead(in, epoch); n != nil {
		return n, nil
	}
	return fs.node(ctx, in.Ino)
}

// lacks reports whether a directory has no names but those that it caches. REQUIRES n.ns.
func (n *node) lacks() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.hasAll()
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.pasts().getattr(ctx, ino)
	}
	if ino >= fsapi.VirtualIno {
		return fs.virt.getattr(ctx, ino)
	}
	if err := fs.leases.recall(ctx, ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := fs.names.nodes.getattr(ino); ok {
		return a, nil
	}
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.release()
	return n.attr(), nil
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	if want&^(mayRead|mayWrite|mayExec) != 0 {
		return fsapi.Errorf(fsapi.Invalid, "access to %#o is not of rwx", want)
	}
	if ino >= fsapi.SnapshotIno {
		return fs.pasts().access(ctx, c, ino, want)
	}
	if ino >= fsapi.VirtualIno {
		return fs.virt.access(ctx, c, ino, want)
	}
	n, err := fs.names.reach(ctx, ino)
	if err != nil {
		return err
	}
	defer n.release()
	return fs.permit(ctx, c, n, want)
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.pasts().readlink(ctx, ino)
	}
	n, err := fs.names.reach(ctx, ino)
	if err != nil {
		return "", err
	}
	defer n.release()
	n.mu.RLock()
	typ, target := n.typ, n.in.Target
	n.mu.RUnlock()
	if typ != fsapi.TypeSymlink {
		return "", fsapi.Errorf(fsapi.Invalid, "inode %d is not a symlink", ino)
	}
	fs.writeback.accessed(n)
	return target, nil
}

// Parent implements vfs.FS.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.pasts().parent(ctx, ino)
	}
	if ino >= fsapi.VirtualIno {
		return fs.virt.parent(ino)
	}
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return 0, "", err
	}
	defer n.release()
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

// Resolve walks a slash-separated path from the root, through symlinks,
// the last one only where follow is true.
func (fs *FS) Resolve(ctx context.Context, c *fsapi.Cred, path string, follow bool) (fsapi.Attr, error) {
	return vfs.Walk(ctx, fs, c, path, follow)
}

// splitPath is the names of a path; "." and empty ones are left out.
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
