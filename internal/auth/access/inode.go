package access

import (
	"context"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// The operations of a View on the attributes of inodes.

// Getattr implements vfs.FS.
func (v *View) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return fsapi.Attr{}, err
	}
	a, err := v.fs.Getattr(ctx, ino)
	if err != nil || a.Nlink == 0 { // fstat(2) of a deleted file, which has no path to check
		return a, err
	}
	path, err := d.path(ino)
	if err == nil {
		err = d.allowStat(path, a.Type == fsapi.TypeDirectory)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	return a, nil
}

// beginInode starts an operation on an inode, and checks no action. It returns the path and type only for a
// confined grant.
func (v *View) beginInode(ctx context.Context, ino fsapi.Ino) (d decision, path string, t fsapi.FileType, err error) {
	if d, err = v.begin(ctx); err != nil || !d.Confined() {
		return d, "", 0, err
	}
	a, err := v.fs.Getattr(ctx, ino)
	if err == nil {
		path, err = d.path(ino)
	}
	return d, path, a.Type, err
}

func (d *decision) allowSetattr(path string, t fsapi.FileType, s *vfs.SetAttr) error {
	if err := d.allow(path, t == fsapi.TypeDirectory, PutObject); err != nil {
		return err
	}
	if d.User != nil && s.Uid != nil && *s.Uid != d.User.Cred.Uid && !d.Administers() {
		return fsapi.Errorf(fsapi.NotPermitted, "%s: only an administrator gives files to another owner", path)
	}
	if s.Mode == nil {
		return nil
	}
	return d.allowSetID(path, t, *s.Mode)
}

// Setattr implements vfs.FS.
func (v *View) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if v.lacksModes() { // Samba repeats its mode after it has created a file
		s.Mode = nil
	}
	d, path, t, err := v.beginInode(ctx, ino)
	if err == nil {
		err = d.allowSetattr(path, t, &s)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	return v.fs.Setattr(ctx, d.cred(c), ino, s)
}

// Access implements vfs.FS. For a visible directory it checks only the mode, because policies apply to the
// individual entries.
func (v *View) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	d, path, t, err := v.beginInode(ctx, ino)
	if err == nil {
		err = d.allowStat(path, t == fsapi.TypeDirectory)
	}
	if err == nil && want&4 != 0 && t != fsapi.TypeDirectory {
		err = d.allow(path, false, GetObject)
	}
	if err == nil && want&2 != 0 && t != fsapi.TypeDirectory {
		err = d.allow(path, false, PutObject)
	}
	if err != nil {
		return err
	}
	return v.fs.Access(ctx, d.cred(c), ino, want)
}

// Readlink implements vfs.FS.
func (v *View) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	if _, _, err := v.beginChecked(ctx, ino); err != nil {
		return "", err
	}
	return v.fs.Readlink(ctx, ino)
}

// Statfs implements vfs.FS.
func (v *View) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	if _, _, err := v.beginChecked(ctx, ino); err != nil {
		return fsapi.StatFS{}, err
	}
	return v.fs.Statfs(ctx, ino)
}

// Syncfs implements vfs.FS.
func (v *View) Syncfs(ctx context.Context) error {
	if _, err := v.grant(); err != nil {
		return err
	}
	return v.fs.Syncfs(ctx)
}

// s3Xattrs begins the extended attributes in which S3 keeps policies, owners, ACLs and settings.
const s3Xattrs = "user.s3."

// Getxattr implements vfs.FS. Attributes in the user namespace count as content, and need the right to read.
func (v *View) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if ino == fsapi.RootIno && name == vfs.NormalizationXattr { // the NFS door of a user's mount needs it to find names
		if _, err := v.grant(); err != nil {
			return nil, err
		}
		return v.fs.Getxattr(ctx, asServer(c), ino, name)
	}
	d, path, t, err := v.beginInode(ctx, ino)
	switch dir := t == fsapi.TypeDirectory; {
	case err != nil:
	case d.Confined() && (strings.HasPrefix(name, s3Xattrs) || strings.HasPrefix(name, vfs.PathXattrPrefix)):
		if err = d.allowStat(path, dir); err == nil {
			err = fsapi.Errorf(fsapi.NoAttr, "%s has no attribute %s", path, name)
		}
	case !dir && strings.HasPrefix(name, "user."):
		err = d.allow(path, false, GetObject)
	case strings.HasPrefix(name, "user."):
		err = d.allowDescribe(path, true)
	default:
		err = d.allowStat(path, dir)
	}
	if err != nil {
		return nil, err
	}
	return v.fs.Getxattr(ctx, d.cred(c), ino, name)
}

// Listxattr implements vfs.FS.
func (v *View) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	d, _, err := v.beginChecked(ctx, ino)
	if err != nil {
		return nil, err
	}
	all, err := v.fs.Listxattr(ctx, d.cred(c), ino)
	if !d.Confined() {
		return all, err
	}
	var names []string
	for _, name := range all {
		if !strings.HasPrefix(name, s3Xattrs) {
			names = append(names, name)
		}
	}
	return names, err
}

// allowSetxattr checks a change of an extended attribute. Some attributes hold access rules, retention or the
// storage policy, and need more than the right to write.
func (d *decision) allowSetxattr(path string, dir bool, name string) error {
	if err := d.allow(path, dir, PutObject); err != nil || d.Administers() {
		return err
	}
	switch {
	case name == PolicyXattr || name == BucketXattr: // a right given there would outlive the token that gave it
		return fsapi.Errorf(fsapi.NotPermitted, "only an administrator changes the attribute %s: use S3 to change the settings of a bucket", name)
	case !d.Confined():
	case name == vfs.RetentionXattr:
		return d.allow(path, dir, "s3:PutObjectRetention")
	case name == vfs.PolicyXattr, strings.HasPrefix(name, s3Xattrs), strings.HasPrefix(name, "security."), strings.HasPrefix(name, "trusted."):
		return fsapi.Errorf(fsapi.NotPermitted, "%s: only an administrator changes the attribute %s", path, name)
	}
	return nil
}

// Setxattr implements vfs.FS.
func (v *View) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	d, path, t, err := v.beginInode(ctx, ino)
	if name == vfs.RetentionXattr {
		lock, _ := policy.ParseRetained(string(value)) // the file system rejects an invalid value
		d.lockKeys = LockKeys(lock, time.Now())
	}
	if err == nil {
		err = d.allowSetxattr(path, t == fsapi.TypeDirectory, name)
	}
	if err != nil {
		return err
	}
	return v.fs.Setxattr(ctx, d.cred(c), ino, name, value, flags)
}

// Removexattr implements vfs.FS.
func (v *View) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	d, path, t, err := v.beginInode(ctx, ino)
	switch {
	case err != nil:
	case name == vfs.CapabilityXattr: // a client's kernel removes it in the name of whoever writes the file
		err = d.allow(path, t == fsapi.TypeDirectory, PutObject)
	default:
		err = d.allowSetxattr(path, t == fsapi.TypeDirectory, name)
	}
	if err != nil {
		return err
	}
	return v.fs.Removexattr(ctx, d.cred(c), ino, name)
}
