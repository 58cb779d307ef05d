package keyspace

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

const (
	uploadXattr   = "user.s3.upload"    // Upload.State
	uploadInXattr = "user.s3.upload-in" // on a pointer: Upload.parent, joined by slashes
)

// ErrNoSuchUpload means that an upload does not exist, or has ended.
var ErrNoSuchUpload = errorf("NoSuchUpload",
	"The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.")

// Upload is a multipart upload in progress: a directory in vfs.UploadsName with one file per part.
//
// The parts must count towards the quotas of their key. If an ancestor of the key has a quota, the upload is stored in
// the innermost such directory, and an empty directory in the bucket's own vfs.UploadsName points to it.
type Upload struct {
	ID      string
	Created time.Time
	State   []byte // as given to CreateUpload

	dir    fsapi.Ino
	parent []string // the directory that contains its vfs.UploadsName, relative to the bucket
}

func (b *Bucket) uploadsPath(parent []string) string {
	return strings.Join(slices.Concat([]string{b.Path}, parent, []string{vfs.UploadsName}), "/")
}

// CreateUpload begins an upload and returns its id. The directory has the object's future owner, for owner quotas, but
// only the server can reach it. Its parts get the copies that the object will have.
func (b *Bucket) CreateUpload(ctx context.Context, p *Location, state []byte) (id string, err error) {
	at, parent := *b.Root, []string(nil)
	var path []fsapi.Ino // the existing directories of the key, and its file
	for i, name := range p.Dirs {
		next, err := b.FS.Lookup(ctx, b.ServerCred, at.Ino, name)
		if errors.Is(err, fsapi.NotExist) || err == nil && next.Type != fsapi.TypeDirectory {
			break
		}
		if err == nil {
			at, path = next, append(path, next.Ino)
			_, err = b.FS.Getxattr(ctx, b.ServerCred, at.Ino, vfs.QuotaXattr)
		}
		if err == nil {
			parent = p.Dirs[:i+1]
		} else if !errors.Is(err, fsapi.NoAttr) && !isStale(err) {
			return "", err
		}
	}
	if len(path) == len(p.Dirs) {
		if old, err := b.FS.Lookup(ctx, b.ServerCred, at.Ino, p.Base); err == nil {
			path = append(path, old.Ino)
		} else if !errors.Is(err, fsapi.NotExist) && !isStale(err) {
			return "", err
		}
	}
	private, mode, gid := uint32(0o700), uint32(0o700), b.UserCred.Gid
	if at.Mode&fsapi.ModeSetgid != 0 {
		mode, gid = mode|fsapi.ModeSetgid, at.Gid
	}
	id = rand.Text()
	dir := b.uploadsPath(parent) + "/" + id
	ops := []vfs.Op{
		{Kind: vfs.OpMkdir, Path: dir, Mode: private, Parents: true},
		{Kind: vfs.OpSetattr, Path: b.uploadsPath(parent), Set: vfs.SetAttr{Mode: &private, Uid: &b.ServerCred.Uid, Gid: &b.ServerCred.Gid}},
		{Kind: vfs.OpSetattr, Path: dir, Set: vfs.SetAttr{Mode: &mode, Uid: &b.UserCred.Uid, Gid: &gid}},
		{Kind: vfs.OpXattr, Path: dir, To: uploadXattr, Data: state},
	}
	if pointer := b.uploadsPath(nil) + "/" + id; len(parent) > 0 {
		ops = append(ops,
			vfs.Op{Kind: vfs.OpMkdir, Path: pointer, Mode: private, Parents: true},
			vfs.Op{Kind: vfs.OpXattr, Path: pointer, To: uploadInXattr, Data: []byte(strings.Join(parent, "/"))})
	}
	return id, b.trackUploadChange(ctx, id, true, func() error {
		made, err := b.FS.Batch(ctx, b.ServerCred, ops)
		if err != nil {
			return err
		}
		return vfs.StoreLike(ctx, b.FS, b.ServerCred, made[0].Ino, path[len(parent):]...)
	})
}

// FindUpload returns the upload with an id, or ErrNoSuchUpload.
func (b *Bucket) FindUpload(ctx context.Context, id string) (*Upload, error) {
	if id == "" || strings.ContainsAny(id, "/.\x00") {
		return nil, ErrNoSuchUpload
	}
	dir, err := b.lookupPath(ctx, vfs.UploadsName, id)
	if err != nil {
		return nil, asNoSuchUpload(err)
	}
	return b.readUpload(ctx, id, dir)
}

// readUpload reads an upload from its entry in the bucket's vfs.UploadsName, which may be a pointer.
func (b *Bucket) readUpload(ctx context.Context, id string, dir fsapi.Attr) (*Upload, error) {
	var parent []string
	state, err := b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, uploadXattr)
	if errors.Is(err, fsapi.NoAttr) {
		var to []byte
		if to, err = b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, uploadInXattr); err != nil {
			return nil, asNoSuchUpload(err)
		}
		if parent = strings.Split(string(to), "/"); slices.Contains(parent, "..") { // a mount can write anything there
			return nil, ErrNoSuchUpload
		}
		if dir, err = b.lookupPath(ctx, append(slices.Clip(parent), vfs.UploadsName, id)...); err == nil {
			state, err = b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, uploadXattr)
		}
	}
	return &Upload{ID: id, Created: dir.Btime, State: state, dir: dir.Ino, parent: parent}, asNoSuchUpload(err)
}

func asNoSuchUpload(err error) error {
	if isAny(err, fsapi.NotExist, fsapi.NameTooLong, fsapi.NotDir, fsapi.NoAttr, fsapi.Stale) {
		return ErrNoSuchUpload
	}
	return err
}

// Part is an uploaded part.
type Part struct {
	Number int
	Attr   fsapi.Attr
	Record objectmeta.Record
}

// Size returns the part's plaintext size in bytes.
func (p *Part) Size() int64 { return p.Record.SizeOf(&p.Attr) }

func partName(n int) string { return fmt.Sprintf("%05d", n) }

// Parts lists the first limit parts of u whose numbers are greater than after. limit must be positive. It omits
// the parts that another door has modified.
func (b *Bucket) Parts(ctx context.Context, u *Upload, after, limit int) (list []Part, err error) {
	h, err := b.FS.OpenDir(ctx, b.ServerCred, u.dir)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(ctx, partName(after), vfs.ObjectXattr, func(e fsapi.Dirent, v []byte) bool {
		n, err := strconv.Atoi(e.Name)
		if rec := objectmeta.Parse(v); err == nil && rec.Describes(&e.Attr) {
			list = append(list, Part{n, e.Attr, rec})
		}
		return len(list) < limit
	})
	return list, err
}

// PutPart atomically stores or replaces part n. fill writes and syncs the content, and returns the part's record. It
// returns ErrNoSuchUpload if the upload ends meanwhile.
func (b *Bucket) PutPart(ctx context.Context, u *Upload, n int, fill func(vfs.File) (*objectmeta.Record, error)) error {
	temp, dir := vfs.S3TempPrefix+rand.Text(), b.uploadsPath(u.parent)+"/"+u.ID+"/"
	// The part counts to the sender's quotas.
	sender := &fsapi.Cred{Uid: b.UserCred.Uid, Gid: b.UserCred.Gid, KernelChecked: true, Door: b.ServerCred.Door}
	_, f, err := b.FS.Create(ctx, sender, u.dir, temp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return asNoSuchUpload(err)
	}
	var text []byte
	rec, err := fill(f)
	if err = errors.Join(err, f.Close()); err == nil {
		text, err = rec.JSON()
	}
	if err == nil {
		_, err = b.FS.Batch(ctx, b.ServerCred, []vfs.Op{
			{Kind: vfs.OpRename, Path: dir + temp, To: dir + partName(n)}, recordOp(dir+partName(n), text),
		})
	}
	if err != nil {
		_ = b.FS.Unlink(context.WithoutCancel(ctx), b.ServerCred, u.dir, temp) // if this fails, RemoveUpload removes it
	}
	if LostRace(err) {
		return ErrNoSuchUpload
	}
	return err
}

// RemoveUpload removes an upload with its parts.
func (b *Bucket) RemoveUpload(ctx context.Context, u *Upload) error {
	b.removeParts(ctx, u)
	for {
		if err := b.removeBelow(ctx, u.dir, true); err != nil && !errors.Is(err, fsapi.Stale) {
			return err
		}
		err := b.removeUploadDir(ctx, u.parent, u.ID)
		if errors.Is(err, fsapi.NotEmpty) { // a part arrived concurrently
			continue
		}
		if err != nil || len(u.parent) == 0 {
			return err
		}
		_ = b.removeEmptyDir(ctx, u.parent, vfs.UploadsName) // it stays while it holds other uploads
		return b.removeUploadDir(ctx, nil, u.ID)
	}
}

// removeUploadDir removes the empty directory of an upload, or its pointer, from the vfs.UploadsName in parent.
func (b *Bucket) removeUploadDir(ctx context.Context, parent []string, id string) error {
	remove := func() error { return b.removeEmptyDir(ctx, append(slices.Clip(parent), vfs.UploadsName), id) }
	if len(parent) > 0 {
		return remove()
	}
	return b.trackUploadChange(ctx, id, false, remove)
}

// partsPerBatch is how many parts one transaction removes.
const partsPerBatch = 256

// removeParts removes the parts in batches, which saves a commit for each. If a batch fails, as after a race with
// a new part, removeBelow removes its parts.
func (b *Bucket) removeParts(ctx context.Context, u *Upload) {
	entries, _ := b.readDir(ctx, u.dir)
	for page := range slices.Chunk(entries, partsPerBatch) {
		ops := make([]vfs.Op, len(page))
		for i := range page {
			ops[i] = vfs.Op{Kind: vfs.OpRemove, Path: b.uploadsPath(u.parent) + "/" + u.ID + "/" + page[i].Name, IfIno: page[i].Ino}
		}
		_, _ = b.FS.Batch(ctx, b.ServerCred, ops)
	}
}

// removeEmptyDir removes the directory name from parent, unless it is gone already.
func (b *Bucket) removeEmptyDir(ctx context.Context, parent []string, name string) error {
	at, err := b.lookupPath(ctx, parent...)
	if err == nil {
		err = b.FS.Rmdir(ctx, b.ServerCred, at.Ino, name)
	}
	if isAny(err, fsapi.NotExist, fsapi.Stale) {
		return nil
	}
	return err
}

// RemoveLeftovers removes the bucket's empty directories, uploads and temporary files. It removes no object.
func (b *Bucket) RemoveLeftovers(ctx context.Context) error {
	return b.removeBelow(ctx, b.Root.Ino, false)
}

// removeBelow is RemoveLeftovers for the content of dir. With all set it removes every file.
func (b *Bucket) removeBelow(ctx context.Context, dir fsapi.Ino, all bool) error {
	entries, err := b.readDir(ctx, dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		internal := all || e.Name == vfs.UploadsName || strings.HasPrefix(e.Name, vfs.S3TempPrefix)
		switch {
		case e.Type == fsapi.TypeDirectory:
			if err = b.removeBelow(ctx, e.Ino, internal); err == nil {
				err = b.FS.Rmdir(ctx, b.ServerCred, dir, e.Name)
			}
		case internal:
			err = b.FS.Unlink(ctx, b.ServerCred, dir, e.Name)
		}
		if err != nil && !isAny(err, fsapi.NotExist, fsapi.NotEmpty) {
			return err
		}
	}
	return nil
}
