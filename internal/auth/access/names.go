package access

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The operations of a View on names.

// Lookup implements vfs.FS. It reports a name as missing only if the principal could see it if it existed.
func (v *View) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return fsapi.Attr{}, err
	}
	path, err := d.child(dir, name)
	if err == nil && d.cachedPath == snapshotsDir && d.servesSnapshotPath(d.cachedPath) {
		name, err = d.snapshotNamed(name)
		path = snapshotsDir + "/" + name
	}
	if err == nil && d.User != nil {
		_, err = d.bucketAt(path, true) // d.cred needs the bucket for anonymous users
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	a, lookupErr := v.fs.Lookup(ctx, d.cred(c), dir, name)
	if lookupErr == nil && (name == "." || name == "..") {
		path, err = d.path(a.Ino)
	}
	if d.cachedPath, d.cachedIno = path, a.Ino; err == nil {
		err = d.allowStat(path, a.Type == fsapi.TypeDirectory)
	}
	if lookupErr != nil && errors.Is(err, fsapi.Access) {
		if d.User != nil && d.User.Name != "" && d.Dir == 0 && d.isBucket(path) { // S3 also reports a missing bucket to any user
			return fsapi.Attr{}, lookupErr
		}
		err = d.allowStat(path, true)
	}
	if err = cmp.Or(err, lookupErr); err != nil {
		return fsapi.Attr{}, err
	}
	if d.Confined() {
		v.rememberLink(dir, name, &a)
	}
	return a, nil
}

// Spelling returns vfs.NormalizedName. It checks nothing; the following operation on the name is checked.
func (v *View) Spelling(ctx context.Context, dir fsapi.Ino, name string) (string, error) {
	return vfs.NormalizedName(ctx, v.fs, dir, name)
}

// Find looks up a regular file that the principal may read, without following symbolic links. Unlike a walk, it
// does not require the ancestors to be visible, so an object ACL alone is enough.
func (v *View) Find(ctx context.Context, c *fsapi.Cred, path string) (fsapi.Attr, error) {
	d, err := v.begin(ctx)
	if path = v.clean(path); err == nil && hasDotElement(path) {
		err = fsapi.Errorf(fsapi.Invalid, "%s has . or .. in it", path)
	}
	if err == nil {
		err = d.allow(path, false, GetObject)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	dir, a, err := d.resolve(d.cred(c), path)
	if err == nil && a.Type != fsapi.TypeRegular {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "%s is not a regular file", path)
	}
	v.rememberLink(dir, path[strings.LastIndexByte(path, '/')+1:], &a)
	return a, err
}

// Parent implements vfs.FS.
func (v *View) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return 0, "", err
	}
	dir, name, err := v.fs.Parent(ctx, ino)
	if err != nil || dir == 0 || !d.Confined() {
		return dir, name, err
	}
	a, err := v.Lookup(ctx, fsapi.Root, dir, name)
	if err == nil && a.Ino == ino {
		return dir, name, nil
	}
	v.mu.Lock() // the volume returned a link that the principal cannot see; try those that they used
	links := v.links[ino]
	v.mu.Unlock()
	for _, link := range links {
		if a, err := v.Lookup(ctx, fsapi.Root, link.dir, link.name); err == nil && a.Ino == ino {
			return link.dir, link.name, nil
		}
	}
	return 0, "", cmp.Or(err, fsapi.Errorf(fsapi.NotExist, "inode %d was renamed meanwhile", ino))
}

// allowCreate checks the creation of an inode at path.
func (d *decision) allowCreate(path string, t fsapi.FileType, mode uint32) error {
	if err := d.allowNewName(path, t == fsapi.TypeDirectory); err != nil {
		return err
	}
	if (t == fsapi.TypeCharDev || t == fsapi.TypeBlockDev) && d.Confined() && !d.Administers() {
		return fsapi.Errorf(fsapi.NotPermitted, "%s: only an administrator makes device files", path)
	}
	return d.allowSetID(path, t, mode)
}

// allowSetID refuses the set-user-ID and set-group-ID bits to users who act as root only because they have no
// uid of their own.
func (d *decision) allowSetID(path string, t fsapi.FileType, mode uint32) error {
	if t != fsapi.TypeDirectory && mode&(fsapi.ModeSetuid|fsapi.ModeSetgid) != 0 && d.User != nil && d.User.Cred.Uid == 0 && !d.Administers() {
		return fsapi.Errorf(fsapi.NotPermitted, "%s: user %s has no uid, and cannot make set-user-ID or set-group-ID files", path, d.User.Name)
	}
	return nil
}

// beginName starts an operation on a name in a directory, and checks no action.
func (v *View) beginName(ctx context.Context, dir fsapi.Ino, name string) (d decision, path string, err error) {
	if d, err = v.begin(ctx); err == nil {
		path, err = d.child(dir, name)
	}
	return d, path, err
}

// Mknod implements vfs.FS.
func (v *View) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	n = v.withServerMode(n)
	d, path, err := v.beginName(ctx, dir, name)
	if err == nil {
		err = d.allowCreate(path, n.Type, n.Mode)
	}
	if errors.Is(err, fsapi.Access) && d.User != nil {
		if _, lookupErr := v.Lookup(ctx, c, dir, name); lookupErr == nil { // EEXIST precedes EACCES, as in Linux
			err = fsapi.Errorf(fsapi.Exist, "%s is there already", path)
		}
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	if d.User != nil && n.Type == fsapi.TypeDirectory && d.isBucket(path) {
		return d.makeBucket(c, name, &n)
	}
	return v.fs.Mknod(ctx, d.cred(c), dir, name, n)
}

// Create implements vfs.FS. Without the right to read, the file is opened for writing only.
func (v *View) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	n = v.withServerMode(n)
	d, path, err := v.beginName(ctx, dir, name)
	if err == nil {
		err = d.allowCreate(path, fsapi.TypeRegular, n.Mode)
	}
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	if c = d.cred(c); d.mayRewrite(c, dir, name) {
		c = d.asOwnerOfFinal(c, dir, name)
	}
	a, f, err := v.fs.Create(ctx, c, dir, name, n, flags)
	if err != nil {
		return a, nil, err
	}
	if err := v.storeLikeFinal(ctx, c, dir, name, a.Ino); err != nil {
		return a, nil, errors.Join(err, f.Close(), v.Discard(ctx, c, dir, name))
	}
	if d.Confined() {
		v.rememberLink(dir, name, &a)
	}
	created := v.wrapFile(f, path)
	_, isTemp := v.temp(name)
	created.staging = isTemp && flags&vfs.OpenExcl != 0
	return a, created, nil
}

// asOwnerOfFinal returns the credentials of the owner of the file that temp will replace. Creating temp with
// them charges it to the right quota while it is being written.
func (d *decision) asOwnerOfFinal(c *fsapi.Cred, dir fsapi.Ino, temp string) *fsapi.Cred {
	final, _ := d.v.finalName(temp)
	old, err := d.v.fs.Lookup(d.ctx, c, dir, final)
	if err != nil { // deleted just now: this is an ordinary new file
		return c
	}
	owner := *c
	owner.Uid, owner.Gid, owner.Groups, owner.KernelChecked = old.Uid, old.Gid, nil, true
	return &owner
}

// Link implements vfs.FS. It returns fsapi.CrossDevice at the edge of a share.
func (v *View) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return fsapi.Attr{}, err
	}
	unlock, err := d.lockNames()
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer unlock()
	d, from, err := v.beginChecked(ctx, ino, GetObject, PutObject)
	if err != nil {
		return fsapi.Attr{}, err
	}
	to, err := d.child(dir, name)
	if err == nil {
		err = d.allowLink(from, to)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	return v.fs.Link(ctx, d.cred(c), ino, dir, name)
}

// checkRemoval checks that a name may be removed, and returns the credentials to remove it with.
func (v *View) checkRemoval(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, isDir bool) (*fsapi.Cred, error) {
	d, path, err := v.beginName(ctx, dir, name)
	if err == nil {
		err = d.allowRemove(path, isDir)
	}
	if err != nil {
		return nil, err
	}
	if isDir && d.User != nil && d.isBucket(path) { // as with S3, the mode of the root does not count
		return asServer(d.cred(c)), nil
	}
	return d.cred(c), nil
}

func (d *decision) allowRemove(path string, dir bool) error {
	if d.Dir != 0 && path == d.grantRoot {
		return fsapi.Errorf(fsapi.Access, "%s is what this credential is for, and cannot be moved or removed with it", path)
	}
	return d.allow(path, dir, DeleteObject)
}

// Unlink implements vfs.FS.
func (v *View) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	c, err := v.checkRemoval(ctx, c, dir, name, false)
	if err != nil {
		return err
	}
	return v.fs.Unlink(ctx, c, dir, name)
}

// Rmdir implements vfs.FS.
func (v *View) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	c, err := v.checkRemoval(ctx, c, dir, name, true)
	if err != nil {
		return err
	}
	return v.fs.Rmdir(ctx, c, dir, name)
}

// Watch implements vfs.FS. The callback must not block on an access check, so a confined grant gets events
// without names. A caller that needs names watches the volume itself and filters with Sees.
func (v *View) Watch(fn func(fsapi.Change)) (stop func()) {
	return v.fs.Watch(func(c fsapi.Change) {
		g, err := v.who.Credential()
		if err != nil {
			return
		}
		if g.Confined() {
			c.Name, c.From = "", ""
		}
		fn(c)
	})
}
