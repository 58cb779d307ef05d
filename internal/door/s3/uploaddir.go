package s3

import (
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The parts of an upload must count towards the quotas of its key. If an ancestor of the key has a quota, the upload is
// stored in the innermost such directory, and an empty directory in the bucket's uploadsName points to it.

// uploadInXattr holds the target of such a pointer, relative to the bucket.
const uploadInXattr = "user.s3.upload-in"

// uploadsPath returns the volume path of uploadsName in the bucket's directory parent.
func (q *request) uploadsPath(parent []string) string {
	return strings.Join(slices.Concat([]string{q.b.path}, parent, []string{uploadsName}), "/")
}

// createUploadOps returns the operations that create an upload's directory. It has the object's future owner, for owner
// quotas, but only the server can reach it.
func (q *request) createUploadOps(id string, p *keyLocation, record []byte) ([]vfs.Op, error) {
	at, parent := q.b.root, []string(nil)
	for i, name := range p.dirs {
		next, err := q.b.fs.Lookup(q.ctx, q.root, at.Ino, name)
		if errors.Is(err, fsapi.NotExist) || err == nil && next.Type != fsapi.TypeDirectory {
			break
		}
		if err == nil {
			at = next
			_, err = q.b.fs.Getxattr(q.ctx, q.root, at.Ino, vfs.QuotaXattr)
		}
		if err == nil {
			parent = p.dirs[:i+1]
		} else if !errors.Is(err, fsapi.NoAttr) && !isStale(err) {
			return nil, err
		}
	}
	private, mode, gid := uint32(0o700), uint32(0o700), q.cred.Gid
	if at.Mode&fsapi.ModeSetgid != 0 {
		mode, gid = mode|fsapi.ModeSetgid, at.Gid
	}
	all := q.uploadsPath(parent)
	path := all + "/" + id
	ops := []vfs.Op{
		{Kind: vfs.OpMkdir, Path: path, Mode: private, Parents: true},
		{Kind: vfs.OpSetattr, Path: all, Set: vfs.SetAttr{Mode: &private, Uid: &q.root.Uid, Gid: &q.root.Gid}},
		{Kind: vfs.OpSetattr, Path: path, Set: vfs.SetAttr{Mode: &mode, Uid: &q.cred.Uid, Gid: &gid}},
		{Kind: vfs.OpXattr, Path: path, To: uploadXattr, Data: record},
	}
	if len(parent) == 0 {
		return ops, nil
	}
	pointer := q.uploadsPath(nil) + "/" + id
	return append(ops,
		vfs.Op{Kind: vfs.OpMkdir, Path: pointer, Mode: private, Parents: true},
		vfs.Op{Kind: vfs.OpXattr, Path: pointer, To: uploadInXattr, Data: []byte(strings.Join(parent, "/"))},
	), nil
}

// followUpload resolves a pointer to the upload's directory and upload.parent.
func (q *request) followUpload(id string, pointer fsapi.Ino) (dir fsapi.Attr, parent []string, err error) {
	path, err := q.b.fs.Getxattr(q.ctx, q.root, pointer, uploadInXattr)
	if err != nil {
		return dir, nil, err
	}
	if parent = strings.Split(string(path), "/"); slices.Contains(parent, "..") { // a mount can write anything there
		return dir, nil, errNoSuchUpload()
	}
	dir, err = q.lookupPath(slices.Concat(parent, []string{uploadsName, id}))
	return dir, parent, err
}

// lookupPath resolves names from the bucket's directory without following symbolic links.
func (q *request) lookupPath(names []string) (at fsapi.Attr, err error) {
	at = q.b.root
	for _, name := range names {
		if at, err = q.b.fs.Lookup(q.ctx, q.root, at.Ino, name); err != nil {
			break
		}
	}
	return at, err
}

// removeEmptyDir removes an empty directory, unless it is gone already.
func (q *request) removeEmptyDir(names ...string) error {
	last := len(names) - 1
	at, err := q.lookupPath(names[:last])
	if err == nil {
		err = q.b.fs.Rmdir(q.ctx, q.root, at.Ino, names[last])
	}
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) {
		return nil
	}
	return err
}

// asNoUpload maps lookup failures to NoSuchUpload.
func asNoUpload(err error) error {
	for _, k := range []fsapi.Kind{fsapi.NotExist, fsapi.NameTooLong, fsapi.NotDir, fsapi.NoAttr, fsapi.Stale} {
		if errors.Is(err, k) {
			return errNoSuchUpload()
		}
	}
	return err
}
