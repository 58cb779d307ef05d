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
	uploadXattr      = "user.s3.upload"        // Upload.State
	uploadOfXattr    = "user.s3.upload-of"     // on an upload that has a pointer: the inode number of the bucket
	uploadInXattr    = "user.s3.upload-in"     // on a pointer: the directory with the quota, relative to the bucket
	uploadInInoXattr = "user.s3.upload-in-ino" // on a pointer: the inode number of that directory
)

// ErrNoSuchUpload means that an upload does not exist, or has ended.
var ErrNoSuchUpload = errorf("NoSuchUpload",
	"The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.")

// Upload is a multipart upload in progress: a directory in vfs.UploadsName with one file per part.
//
// The parts must count towards the quotas of their key. If an ancestor of the key has a quota, the upload is stored in
// the innermost such directory, and an empty directory in the bucket's own vfs.UploadsName points to it. The upload
// survives a move of that directory, even out of the bucket, and keeps its key.
type Upload struct {
	ID      string
	Created time.Time
	State   []byte // as given to CreateUpload

	dir      fsapi.Ino
	quotaDir fsapi.Ino // the directory that contains its vfs.UploadsName; 0: the bucket's
}

// pathOf returns the present path of an upload's directory in the volume.
func (b *Bucket) pathOf(ctx context.Context, u *Upload) (string, error) {
	if u.quotaDir == 0 {
		return b.uploadsPath(nil) + "/" + u.ID, nil
	}
	return vfs.PathOf(ctx, b.FS, u.dir)
}

func inoText(ino fsapi.Ino) []byte { return strconv.AppendUint(nil, uint64(ino), 10) }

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
	reserved := vfs.SetAttr{Mode: &private, Uid: &b.ServerCred.Uid, Gid: &b.ServerCred.Gid}
	id = rand.Text()
	dir := b.uploadsPath(parent) + "/" + id
	ops := []vfs.Op{
		{Kind: vfs.OpMkdir, Path: dir, Mode: private, Parents: true},
		{Kind: vfs.OpSetattr, Path: b.uploadsPath(parent), Set: reserved},
		{Kind: vfs.OpSetattr, Path: dir, Set: vfs.SetAttr{Mode: &mode, Uid: &b.UserCred.Uid, Gid: &gid}},
		{Kind: vfs.OpXattr, Path: dir, To: uploadXattr, Data: state},
	}
	if pointer := b.uploadsPath(nil) + "/" + id; len(parent) > 0 {
		ops = append(ops,
			vfs.Op{Kind: vfs.OpXattr, Path: dir, To: uploadOfXattr, Data: inoText(b.Root.Ino)},
			vfs.Op{Kind: vfs.OpMkdir, Path: pointer, Mode: private, Parents: true},
			vfs.Op{Kind: vfs.OpSetattr, Path: b.uploadsPath(nil), Set: reserved},
			vfs.Op{Kind: vfs.OpXattr, Path: pointer, To: uploadInInoXattr, Data: inoText(path[len(parent)-1])},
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
	var quotaDir fsapi.Ino
	state, err := b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, uploadXattr)
	if errors.Is(err, fsapi.NoAttr) {
		pointer := dir.Ino
		if quotaDir, dir, err = b.followPath(ctx, pointer, id); isAny(err, fsapi.NotExist, fsapi.NotDir) {
			quotaDir, dir, err = b.followIno(ctx, pointer, id)
		}
		if err == nil {
			state, err = b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, uploadXattr)
		}
	}
	return &Upload{ID: id, Created: dir.Btime, State: state, dir: dir.Ino, quotaDir: quotaDir}, asNoSuchUpload(err)
}

// followPath finds an upload where it began. Unlike the inode number, that also holds in a copy of the bucket.
func (b *Bucket) followPath(ctx context.Context, pointer fsapi.Ino, id string) (quotaDir fsapi.Ino, dir fsapi.Attr, err error) {
	to, err := b.FS.Getxattr(ctx, b.ServerCred, pointer, uploadInXattr)
	if err != nil {
		return 0, dir, err
	}
	names := strings.Split(string(to), "/")
	if slices.Contains(names, "..") { // a mount can write anything there
		return 0, dir, ErrNoSuchUpload
	}
	if dir, err = b.lookupPath(ctx, names...); err != nil {
		return 0, dir, err
	}
	return b.uploadIn(ctx, dir.Ino, id)
}

// followIno finds an upload whose directory with the quota has moved.
func (b *Bucket) followIno(ctx context.Context, pointer fsapi.Ino, id string) (quotaDir fsapi.Ino, dir fsapi.Attr, err error) {
	to, err := b.FS.Getxattr(ctx, b.ServerCred, pointer, uploadInInoXattr)
	if err != nil {
		return 0, dir, err
	}
	ino, err := strconv.ParseUint(string(to), 10, 64)
	if err != nil || ino == 0 || fsapi.Ino(ino) >= fsapi.FirstVirtualIno {
		return 0, dir, ErrNoSuchUpload
	}
	if quotaDir, dir, err = b.uploadIn(ctx, fsapi.Ino(ino), id); err != nil {
		return 0, dir, err
	}
	bucket, err := b.FS.Getxattr(ctx, b.ServerCred, dir.Ino, uploadOfXattr)
	if err == nil && !slices.Equal(bucket, inoText(b.Root.Ino)) { // a pointer must not reach another bucket's upload
		err = ErrNoSuchUpload
	}
	return quotaDir, dir, err
}

// uploadIn returns quotaDir, and the directory of an upload in it.
func (b *Bucket) uploadIn(ctx context.Context, quotaDir fsapi.Ino, id string) (fsapi.Ino, fsapi.Attr, error) {
	dir, err := b.FS.Lookup(ctx, b.ServerCred, quotaDir, vfs.UploadsName)
	if err == nil {
		dir, err = b.FS.Lookup(ctx, b.ServerCred, dir.Ino, id)
	}
	return quotaDir, dir, err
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
	temp := vfs.S3TempPrefix + rand.Text()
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
	var dir string
	if err == nil {
		dir, err = b.pathOf(ctx, u)
	}
	if part := dir + "/" + partName(n); err == nil {
		_, err = b.FS.Batch(ctx, b.ServerCred, []vfs.Op{{Kind: vfs.OpRename, Path: dir + "/" + temp, To: part}, recordOp(part, text)})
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
		removeOwn := func() error { return b.removeUploadDir(ctx, b.Root.Ino, u.ID) }
		var err error
		if u.quotaDir != 0 {
			if err = b.removeUploadDir(ctx, u.quotaDir, u.ID); err == nil {
				_ = b.FS.Rmdir(ctx, b.ServerCred, u.quotaDir, vfs.UploadsName) // it stays while it holds other uploads
			}
		}
		if err == nil {
			err = b.trackUploadChange(ctx, u.ID, false, removeOwn)
		}
		if !errors.Is(err, fsapi.NotEmpty) { // else a part arrived concurrently
			return err
		}
	}
}

// removeUploadDir removes the empty directory of an upload, or its pointer, from the vfs.UploadsName in parent, unless it is
// gone already.
func (b *Bucket) removeUploadDir(ctx context.Context, parent fsapi.Ino, id string) error {
	uploads, err := b.FS.Lookup(ctx, b.ServerCred, parent, vfs.UploadsName)
	if err == nil {
		err = b.FS.Rmdir(ctx, b.ServerCred, uploads.Ino, id)
	}
	if isAny(err, fsapi.NotExist, fsapi.Stale) {
		return nil
	}
	return err
}

// partsPerBatch is how many parts one transaction removes.
const partsPerBatch = 256

// removeParts removes the parts in batches, which saves a commit for each. If a batch fails, as after a race with
// a new part, removeBelow removes its parts.
func (b *Bucket) removeParts(ctx context.Context, u *Upload) {
	dir, err := b.pathOf(ctx, u)
	if err != nil {
		return
	}
	entries, _ := b.readDir(ctx, u.dir)
	for page := range slices.Chunk(entries, partsPerBatch) {
		ops := make([]vfs.Op, len(page))
		for i := range page {
			ops[i] = vfs.Op{Kind: vfs.OpRemove, Path: dir + "/" + page[i].Name, IfIno: page[i].Ino}
		}
		_, _ = b.FS.Batch(ctx, b.ServerCred, ops)
	}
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
