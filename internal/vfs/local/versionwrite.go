package local

import (
	"cmp"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file connects the single calls of vfs.FS to the versioning rules in versionzone.go.

// errVersioned tells the caller to repeat the operation as a batch.
var errVersioned = errors.New("the rules of versioning apply")

// runAsBatch runs do as a batch of one operation that addresses inodes by number. op supplies its kind and the text for
// errors. quiesce lists files that are known to need flushing first.
func runAsBatch(ctx context.Context, fs *FS, c *fsapi.Cred, op vfs.Op, quiesce []fsapi.Ino, do func(x *txOp) (*meta.Inode, error)) (fsapi.Attr, error) {
	attrs, err := batch{fs: fs, c: c, ops: []vfs.Op{op}, toQuiesce: quiesce, alone: do}.execute(ctx)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return attrs[0], nil
}

// checkNameWritable refuses a change of a name in history (V2), or in a deleted directory (V3).
func checkNameWritable(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string) error {
	z, err := fs.inherited.zoneOf(ctx, d)
	if err != nil || z.bucket == nil {
		return err
	}
	if r := c.Door.Role; r == fsapi.RoleVersionOwner || r == fsapi.RoleServer {
		return nil
	}
	if a := d.attr(); z.isDeletedDir(&a) {
		return fsapi.Errorf(fsapi.NotExist, "directory %d was removed", d.ino)
	}
	if z.child(name).history {
		return errHistory()
	}
	return nil
}

// checkNotHistory refuses a change of an inode in history (V2).
func checkNotHistory(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	z, err := fs.inherited.zoneAt(ctx, n)
	if err != nil || !z.history {
		return err
	}
	if r := c.Door.Role; r == fsapi.RoleVersionOwner || r == fsapi.RoleServer {
		return nil
	}
	return errHistory()
}

// preserveBeforeWrite saves the current version of n before its content changes (V1). The caller must hold no lock.
func preserveBeforeWrite(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	z, err := fs.inherited.zoneAt(ctx, n)
	if err != nil || z.bucket == nil {
		return err
	}
	r := c.Door.Role
	if r == fsapi.RoleVersionOwner {
		return nil
	}
	if z.history {
		return errHistory()
	}
	if is, err := fs.inherited.isVersion(ctx, z, n, r); err != nil || !is {
		return err
	}
	by := *c
	by.Call = fsapi.Call{Session: c.Call.Session, Data: c.Call.Data} // the caller's own call must not be recorded as executed yet
	_, err = runAsBatch(ctx, fs, &by, vfs.Op{Kind: vfs.OpSetattr, Path: "keep the current version"}, []fsapi.Ino{n.ino}, func(x *txOp) (*meta.Inode, error) {
		in, err := x.loadInode(n.ino)
		if err != nil || in.Nlink == 0 {
			return in, err
		}
		dir, err := x.loadInode(in.Parent)
		if err != nil {
			return nil, err
		}
		return in, x.v.beforeWrite(dir, in.Name, in)
	})
	return err
}

// beforeWrite is preserveBeforeWrite for a handle. All writes of a fsapi.RoleRequest handle form one version.
func (f *file) beforeWrite(ctx context.Context, c *fsapi.Cred) error {
	if f.versionSaved.Load() {
		return checkNotHistory(ctx, f.fs, c, f.n)
	}
	err := preserveBeforeWrite(ctx, f.fs, c, f.n)
	if err == nil && f.singleVersion {
		f.versionSaved.Store(true)
	}
	return err
}

// preserveBeforeSetattr applies V1 and V2 to a Setattr that has passed its other checks.
func preserveBeforeSetattr(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	switch {
	case s.Size != nil && *s.Size != n.attr().Size:
		return preserveBeforeWrite(ctx, fs, c, n)
	case setsMoreThanAtime(s):
		return checkNotHistory(ctx, fs, c, n)
	}
	return nil
}

// preserveBeforeXattr applies the rules to an extended attribute change that has passed its other checks; value is nil
// for a removal. Changing the object record counts as a write. On success the caller must call done after the change.
func preserveBeforeXattr(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, name string, value []byte) (done func(), err error) {
	switch {
	case name == vfs.ObjectXattr && !n.isDir():
		return func() {}, preserveBeforeWrite(ctx, fs, c, n)
	case name == vfs.BucketXattr && n.isDir():
		z, err := fs.inherited.zoneAt(ctx, n)
		if err := cmp.Or(err, z.maySetBucket(c, c.Door.Role, n.ino, value)); err != nil {
			return nil, err
		}
		resume, err := fs.leases.suspend(ctx)
		return func() {
			fs.inherited.policies.gen.Add(1)
			resume()
		}, err
	}
	return func() {}, checkNotHistory(ctx, fs, c, n)
}

// maySetBucket lets only S3 and administrators' requests change the BucketXattr of a versioned bucket, which protects
// its history. The same holds for enabling versioning on the root, which would override the buckets in it.
func (z zone) maySetBucket(c *fsapi.Cred, r fsapi.Role, dir fsapi.Ino, value []byte) error {
	protected := dir == fsapi.RootIno && mentionsVersioning(value) || z.bucket != nil && z.bucket.ino == dir
	if !protected || r == fsapi.RoleVersionOwner || r != fsapi.RoleMount && isAdmin(c) {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "%s holds the settings of a bucket with versioning: change them through S3", vfs.BucketXattr)
}

// checkVersioned returns errVersioned if removing n's name from d may affect versions. REQUIRES gate, so that no batch
// makes n a version before the caller commits.
func checkVersioned(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string, n *node) error {
	z, err := fs.inherited.zoneOf(ctx, d)
	if err != nil || z.bucket == nil {
		return err
	}
	r, at := c.Door.Role, z.child(name)
	if r == fsapi.RoleVersionOwner {
		return nil
	}
	is, err := fs.inherited.isVersion(ctx, at, n, r)
	if err == nil && (is || at.history || n.isDir()) {
		return errVersioned
	}
	return err
}

// checkVersioned fails with errVersioned where the rename may touch versions. REQUIRES gate.
func (m *renameCall) checkVersioned(ctx context.Context) error {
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
	r := m.c.Door.Role
	if r == fsapi.RoleVersionOwner {
		return nil
	}
	if to.bucket != nil && (r != fsapi.RoleMount || m.n.isDir() || to.hasDefaultRetention()) {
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

// renameVersioned runs the rename as a batch.
func (m *renameCall) renameVersioned(ctx context.Context) error {
	if m.flags&vfs.RenameExchange != 0 {
		return fsapi.Errorf(fsapi.Invalid, "%q and %q cannot be exchanged in a bucket with versioning: rename one after the other", m.fromName, m.toName)
	}
	_, err := runAsBatch(ctx, m.fs, m.c, vfs.Op{Kind: vfs.OpRename, Path: m.fromName}, nil, func(x *txOp) (*meta.Inode, error) {
		dir, in, err := x.lookupExisting(m.from.ino, m.fromName)
		if err != nil {
			return nil, err
		}
		to, err := x.loadInode(m.to.ino)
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
	_, err := runAsBatch(ctx, fs, c, vfs.Op{Kind: vfs.OpRemove, Path: name}, nil, func(x *txOp) (*meta.Inode, error) {
		dir, in, err := x.lookupExisting(ino, name)
		if err != nil {
			return nil, err
		}
		if err := cmp.Or(x.mayDelete(dir, in), checkRemovedType(name, in.Type, rmdir)); err != nil {
			return nil, err
		}
		return nil, x.remove(dir, name, in)
	})
	return err
}

// hasDeletedDir reports whether name in d is a deleted directory.
func hasDeletedDir(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string) bool {
	if z, err := fs.inherited.zoneOf(ctx, d); err != nil || z.bucket == nil {
		return false
	}
	n, err := fs.names.pinChild(ctx, d, name)
	if err != nil {
		return false // the caller's own attempt reports it
	}
	defer n.unpin()
	a := n.attr()
	deleted, _ := fs.inherited.isDeleted(ctx, c, d, &a) // as above
	return deleted
}

// createOverDeleted creates a directory at the name of a deleted one. The caller must release the node.
func createOverDeleted(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string, nn vfs.NewNode) (*node, error) {
	if nn.Type != fsapi.TypeDirectory {
		return nil, errFileOverHistory(name)
	}
	a, err := runAsBatch(ctx, fs, c, vfs.Op{Kind: vfs.OpMkdir, Path: name}, nil, func(x *txOp) (*meta.Inode, error) {
		dir, err := x.loadInode(d.ino)
		if err != nil {
			return nil, staleIsNotExist(err)
		}
		return x.create(dir, name, nn)
	})
	if err != nil {
		return nil, err
	}
	return fs.names.pinNode(ctx, a.Ino)
}

// reviveOverDeleted restores a directory from the trash to the name of a deleted one.
func reviveOverDeleted(ctx context.Context, fs *FS, c *fsapi.Cred, n, d *node, name string, bring func(*meta.Tx, *meta.Inode) (*meta.Inode, error)) error {
	if !n.isDir() {
		return errExist(name)
	}
	_, err := runAsBatch(ctx, fs, c, vfs.Op{Kind: vfs.OpMkdir, Path: name}, nil, func(x *txOp) (*meta.Inode, error) {
		dir, err := x.loadInode(d.ino)
		if err != nil {
			return nil, err
		}
		if _, err := x.loadInode(n.ino); err != nil {
			return nil, err
		}
		x.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: n.ino, Dir: dir.Ino, Name: name, Type: n.typ})
		return x.v.takeOverName(dir, name, n.typ, func() (*meta.Inode, error) { return bring(x.tx, dir) })
	})
	return err
}
