package local

import (
	"cmp"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Where the operations on inodes and names meet the rules of versioning: see versionzone.go.

// errVersioned says that an operation must run as a batch.
var errVersioned = errors.New("the rules of versioning apply")

// runAlone runs one operation that names its inodes by number as a batch. op is for messages and
// tells the kind; quiet are files that do is known to need quiet.
func runAlone(ctx context.Context, fs *FS, c *fsapi.Cred, op vfs.Op, quiet []fsapi.Ino, do func(x *opRun) (*meta.Inode, error)) (fsapi.Attr, error) {
	attrs, err := batch{fs: fs, c: c, ops: []vfs.Op{op}, more: quiet, alone: do}.complete(ctx)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return attrs[0], nil
}

// mayChangeIn refuses a change of a name in history (V2), or in a deleted directory (V3).
func mayChangeIn(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string) error {
	z, err := fs.inherited.zoneOf(ctx, d)
	if err != nil || z.bucket == nil {
		return err
	}
	if r := vfs.RoleOf(ctx, c); r == vfs.RoleKeeper || r == vfs.RoleServer {
		return nil
	}
	if a := d.attr(); z.deleted(&a) {
		return fsapi.Errorf(fsapi.NotExist, "directory %d was removed", d.ino)
	}
	if z.below(name).history {
		return errHistory()
	}
	return nil
}

// mayChange refuses a change of an inode in history (V2).
func mayChange(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	z, err := fs.inherited.zoneAt(ctx, n)
	if err != nil || !z.history {
		return err
	}
	if r := vfs.RoleOf(ctx, c); r == vfs.RoleKeeper || r == vfs.RoleServer {
		return nil
	}
	return errHistory()
}

// keepBeforeWrite keeps the version that n is before its content changes (V1). The caller holds no lock.
func keepBeforeWrite(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	z, err := fs.inherited.zoneAt(ctx, n)
	if err != nil || z.bucket == nil {
		return err
	}
	r := vfs.RoleOf(ctx, c)
	if r == vfs.RoleKeeper {
		return nil
	}
	if z.history {
		return errHistory()
	}
	if is, err := fs.inherited.isVersion(ctx, z, n, r); err != nil || !is {
		return err
	}
	by := *c
	by.Call = fsapi.Call{Session: c.Call.Session} // the call itself is still to be carried out
	_, err = runAlone(ctx, fs, &by, vfs.Op{Kind: vfs.OpSetattr, Path: "keep the current version"}, []fsapi.Ino{n.ino}, func(x *opRun) (*meta.Inode, error) {
		in, err := x.byNumber(n.ino)
		if err != nil || in.Nlink == 0 {
			return in, err
		}
		dir, err := x.byNumber(in.Parent)
		if err != nil {
			return nil, err
		}
		return in, x.v.beforeWrite(dir, in.Name, in)
	})
	return err
}

// beforeWrite is keepBeforeWrite for a handle. All that a request writes through one is one version.
func (f *file) beforeWrite(ctx context.Context) error {
	if f.kept.Load() {
		return mayChange(ctx, f.fs, &f.cred, f.n)
	}
	err := keepBeforeWrite(ctx, f.fs, &f.cred, f.n)
	if err == nil && f.request {
		f.kept.Store(true)
	}
	return err
}

// keepBeforeSetattr applies V1 and V2 to a change of attributes that is permitted otherwise.
func keepBeforeSetattr(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	switch {
	case s.Size != nil && *s.Size != n.attr().Size:
		return keepBeforeWrite(ctx, fs, c, n)
	case setsMore(s):
		return mayChange(ctx, fs, c, n)
	}
	return nil
}

// keepBeforeXattr applies the rules to a change of an extended attribute that is permitted otherwise.
// The record makes a file a version, so changing it is like a write. Unless there is an error, the
// caller calls done after the change. value is nil for a removal.
func keepBeforeXattr(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, name string, value []byte) (done func(), err error) {
	switch {
	case name == vfs.ObjectXattr && !n.isDir():
		return func() {}, keepBeforeWrite(ctx, fs, c, n)
	case name == vfs.BucketXattr && n.isDir():
		z, err := fs.inherited.zoneAt(ctx, n)
		if err := cmp.Or(err, z.maySetBucket(c, vfs.RoleOf(ctx, c), n.ino, value)); err != nil {
			return nil, err
		}
		resume, err := fs.leases.suspend(ctx)
		return func() {
			fs.inherited.policies.gen.Add(1)
			resume()
		}, err
	}
	return func() {}, mayChange(ctx, fs, c, n)
}

// maySetBucket refuses to change the BucketXattr of a directory of z: without it, nothing would
// protect the history. So it does to give the root versioning, which would take the place of
// that of the buckets in it.
func (z zone) maySetBucket(c *fsapi.Cred, r vfs.Role, dir fsapi.Ino, value []byte) error {
	protected := dir == fsapi.RootIno && mentionsVersioning(value) || z.bucket != nil && z.bucket.ino == dir
	if !protected || r == vfs.RoleKeeper || r != vfs.RoleMount && administers(c) {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "%s holds the settings of a bucket with versioning: change them through S3", vfs.BucketXattr)
}

// checkVersioned fails with errVersioned where taking a name of d from n may touch versions.
// REQUIRES gate, so that no batch makes n a version before the caller has committed.
func checkVersioned(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string, n *node) error {
	z, err := fs.inherited.zoneOf(ctx, d)
	if err != nil || z.bucket == nil {
		return err
	}
	r, at := vfs.RoleOf(ctx, c), z.below(name)
	if r == vfs.RoleKeeper {
		return nil
	}
	is, err := fs.inherited.isVersion(ctx, at, n, r)
	if err == nil && (is || at.history || n.isDir()) {
		return errVersioned
	}
	return err
}

// checkVersioned fails with errVersioned where the rename may touch versions. REQUIRES gate.
func (m *move) checkVersioned(ctx context.Context) error {
	fs := m.fs
	if err := checkVersioned(ctx, fs, m.c, m.from, m.fromName, m.n); err != nil {
		return err
	}
	if m.victim != nil {
		if err := checkVersioned(ctx, fs, m.c, m.to, m.toName, m.victim); err != nil {
			return err
		}
	}
	to, err := fs.inherited.zoneOf(ctx, m.to)
	if err != nil {
		return err
	}
	r := vfs.RoleOf(ctx, m.c)
	if r == vfs.RoleKeeper {
		return nil
	}
	if to.bucket != nil && (r != vfs.RoleMount || m.n.isDir() || to.locks()) {
		return errVersioned
	}
	for _, n := range []*node{m.n, m.victim} {
		if n == nil || !n.isDir() || n.parent() != fsapi.RootIno {
			continue
		}
		if z, err := fs.inherited.zoneOf(ctx, n); err != nil || z.bucket != nil { // a whole bucket
			return cmp.Or(err, errVersioned)
		}
	}
	return nil
}

// versioned is the rename as a batch.
func (m *move) versioned(ctx context.Context) error {
	if m.flags&vfs.RenameExchange != 0 {
		return fsapi.Errorf(fsapi.Invalid, "%q and %q cannot be exchanged in a bucket with versioning: rename one after the other", m.fromName, m.toName)
	}
	_, err := runAlone(ctx, m.fs, m.c, vfs.Op{Kind: vfs.OpRename, Path: m.fromName}, nil, func(x *opRun) (*meta.Inode, error) {
		dir, in, err := x.existing(m.from.ino, m.fromName)
		if err != nil {
			return nil, err
		}
		to, err := x.byNumber(m.to.ino)
		if err != nil {
			return nil, staleIsNotExist(err)
		}
		if victim, err := x.lookup(to, m.toName); err != nil || victim != nil && m.flags&vfs.RenameNoReplace != 0 {
			return nil, cmp.Or(err, errExist(m.toName))
		}
		return in, x.renameTo(dir, m.fromName, in, to, m.toName)
	})
	return err
}

// removeVersioned is Unlink or Rmdir as a batch.
func removeVersioned(ctx context.Context, fs *FS, c *fsapi.Cred, ino fsapi.Ino, name string, rmdir bool) error {
	_, err := runAlone(ctx, fs, c, vfs.Op{Kind: vfs.OpRemove, Path: name}, nil, func(x *opRun) (*meta.Inode, error) {
		dir, in, err := x.existing(ino, name)
		if err != nil {
			return nil, err
		}
		if err := cmp.Or(x.mayDelete(dir, in), checkRemoved(name, in.Type, rmdir)); err != nil {
			return nil, err
		}
		return nil, x.remove(dir, name, in)
	})
	return err
}

// hasDeleted reports whether a deleted directory has a name in d.
func hasDeleted(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string) bool {
	if z, err := fs.inherited.zoneOf(ctx, d); err != nil || z.bucket == nil {
		return false
	}
	n, err := fs.names.child(ctx, d, name)
	if err != nil {
		return false // the caller's own attempt reports it
	}
	defer n.release()
	a := n.attr()
	deleted, _ := fs.inherited.isDeleted(ctx, c, d, &a) // as above
	return deleted
}

// createOverDeleted makes an inode, held for the caller, at the name of a deleted directory.
func createOverDeleted(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string, nn vfs.NewNode) (*node, error) {
	if nn.Type != fsapi.TypeDirectory {
		return nil, errFileOverHistory(name)
	}
	a, err := runAlone(ctx, fs, c, vfs.Op{Kind: vfs.OpMkdir, Path: name}, nil, func(x *opRun) (*meta.Inode, error) {
		dir, err := x.byNumber(d.ino)
		if err != nil {
			return nil, staleIsNotExist(err)
		}
		return x.make(dir, name, nn)
	})
	if err != nil {
		return nil, err
	}
	return fs.names.node(ctx, a.Ino)
}

// reviveOverDeleted is admin.revive at the name of a deleted directory.
func reviveOverDeleted(ctx context.Context, fs *FS, c *fsapi.Cred, n, d *node, name string, bring func(*meta.Tx, *meta.Inode) (*meta.Inode, error)) error {
	if !n.isDir() {
		return errExist(name)
	}
	_, err := runAlone(ctx, fs, c, vfs.Op{Kind: vfs.OpMkdir, Path: name}, nil, func(x *opRun) (*meta.Inode, error) {
		dir, err := x.byNumber(d.ino)
		if err != nil {
			return nil, err
		}
		if _, err := x.byNumber(n.ino); err != nil {
			return nil, err
		}
		x.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: n.ino, Dir: dir.Ino, Name: name, Type: n.typ})
		return x.v.occupy(dir, name, n.typ, func() (*meta.Inode, error) { return bring(x.tx, dir) })
	})
	return err
}
