package keyspace

import (
	"context"
	"crypto/rand"
	"errors"
	"path"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Target is the state of a key that is about to be written. A change that depends on it fails with a LostRace error
// if it no longer holds.
type Target struct {
	Location
	Current           *Object // nil if the key has none
	NewestVersionName string  // empty if the bucket is unversioned or the key has no version
	// Ancestor is the deepest directory of the key that exists, whose storage policy a new object gets; 0: unknown.
	Ancestor fsapi.Ino

	path     string    // of the file to write
	dir      fsapi.Ino // its parent directory; 0 if mkdirOps must create it
	mkdirOps []vfs.Op
	assume   *vfs.Op // set by Assume, which leaves Current and dir unknown
}

// Resolve looks up the target of a key. It returns InvalidArgument if a symbolic link or special file is in the way.
func (b *Bucket) Resolve(ctx context.Context, key string) (t *Target, err error) {
	for range MaxTries {
		if t, err = b.resolveOnce(ctx, key); !isStale(err) {
			break
		}
	}
	return t, err
}

func (b *Bucket) resolveOnce(ctx context.Context, key string) (*Target, error) {
	defer b.Lookahead.End()
	p, err := Locate(key)
	if err != nil {
		return nil, err
	}
	t := &Target{Location: p, path: b.filePath(&p)}
	at, dirPath := *b.Root, b.Path
	for i, name := range p.Dirs {
		dirPath, t.Ancestor = dirPath+"/"+name, at.Ino
		switch at, err = b.FS.Lookup(ctx, b.UserCred, at.Ino, name); {
		case errors.Is(err, fsapi.NotExist):
			t.createDirs(b.Path, i)
			return t, nil
		case err != nil:
			return nil, err
		case at.Type == fsapi.TypeRegular:
			t.convertToDir(dirPath, at.Ino, b.MovesRetained)
			t.createDirs(b.Path, i) // from i, whose name may be hashed
			return t, nil
		case at.Type != fsapi.TypeDirectory:
			return nil, errorf("InvalidArgument", "%s is a symbolic link or a special file, which no key leads through", dirPath)
		}
	}
	current, occupant, err := b.findIn(ctx, at, p)
	switch {
	case err != nil && !IsMissing(err):
		return nil, err
	case occupant == fsapi.TypeDirectory:
		t.path += "/" + vfs.SelfName
	case occupant != 0 && occupant != fsapi.TypeRegular:
		return nil, errorf("InvalidArgument", "%s is a symbolic link or a special file, which is not replaced by an object", t.path)
	}
	t.dir, t.Ancestor, t.Current = at.Ino, at.Ino, current
	newest := current
	if newest == nil && b.Versioned {
		if newest, err = b.DeleteMarker(ctx, key); err != nil {
			return nil, err
		}
	}
	if newest != nil {
		t.NewestVersionName = newest.Name
	}
	return t, nil
}

// createDirs plans the creation of t.Dirs[from:] in the bucket at dir.
func (t *Target) createDirs(dir string, from int) {
	for i, name := range t.Dirs {
		if dir += "/" + name; i >= from {
			t.mkdirOps = append(t.mkdirOps, vfs.Op{Kind: vfs.OpMkdir, Path: dir, Parents: true})
			t.mkdirOps = append(t.mkdirOps, hashedNameOps(dir, name, t.parts[i])...)
		}
	}
}

// hashedNameOps stores the key component part on a file, if its encoded name is a hash.
func hashedNameOps(file, name, part string) []vfs.Op {
	if !isHash(name) {
		return nil
	}
	return []vfs.Op{{Kind: vfs.OpXattr, Path: file, To: vfs.KeyXattr, Data: []byte(part)}}
}

// convertToDir plans to replace an object's file with a directory that contains it as vfs.SelfName. A retained file
// refuses that unless movesRetained is set, because its path would change.
func (t *Target) convertToDir(file string, ino fsapi.Ino, movesRetained bool) {
	temp := path.Join(path.Dir(file), vfs.S3TempPrefix+rand.Text())
	t.mkdirOps = append(t.mkdirOps,
		vfs.Op{Kind: vfs.OpRename, Path: file, To: temp, IfIno: ino, MayMoveRetained: movesRetained},
		vfs.Op{Kind: vfs.OpMkdir, Path: file, IfAbsent: true},
		vfs.Op{Kind: vfs.OpRename, Path: temp, To: file + "/" + vfs.SelfName, MayMoveRetained: movesRetained},
	)
}

// CurrentIsFolder reports whether the current version is a folder object.
func (t *Target) CurrentIsFolder() bool { return t.Current != nil && t.Current.Record.IsFolder }

// TempFile is an open file that receives an object next to its key.
type TempFile struct {
	vfs.File
	Name string

	dir  fsapi.Ino
	dirs []string // of its key
}

// CreateTemp creates a temporary file in the target's directory, and that directory if needed.
func (b *Bucket) CreateTemp(ctx context.Context, t *Target, mode uint32) (*TempFile, error) {
	name := vfs.S3TempPrefix + rand.Text()
	for try := 0; ; try++ {
		dir, err := fsapi.Attr{Ino: t.dir}, error(nil)
		if t.dir == 0 {
			if _, err = b.FS.Batch(ctx, b.UserCred, t.mkdirOps); err == nil || LostRace(err) {
				dir, err = b.parentDir(ctx, &t.Location)
			}
		}
		var f vfs.File
		if err == nil {
			f, err = b.createTempIn(ctx, t, dir.Ino, name, mode)
		}
		if err == nil {
			return b.storeLikeCurrent(ctx, t, &TempFile{f, name, dir.Ino, t.Dirs})
		}
		if !IsMissing(err) && !LostRace(err) || try == MaxTries {
			return nil, err
		}
		if t, err = b.Resolve(ctx, t.Key); err != nil { // the directory was pruned with its last object
			return nil, err
		}
	}
}

// storeLikeCurrent gives f the copies of the file that it will replace. It discards f if that fails.
func (b *Bucket) storeLikeCurrent(ctx context.Context, t *Target, f *TempFile) (*TempFile, error) {
	if t.Current == nil || t.CurrentIsFolder() {
		return f, nil
	}
	if err := vfs.StoreLike(ctx, b.FS, b.ServerCred, f.Ino(), t.Current.Attr.Ino); err != nil {
		return nil, errors.Join(err, f.Close(), b.DiscardTemp(context.WithoutCancel(ctx), f))
	}
	return f, nil
}

// createTempIn creates the file of CreateTemp. The replacement of a private file is private until Put gives it that
// file's mode. The replacement of a file that the user may write needs no permission on the directory.
func (b *Bucket) createTempIn(ctx context.Context, t *Target, dir fsapi.Ino, name string, mode uint32) (vfs.File, error) {
	const mayWrite = 2 // as in access(2)
	node, replaces := vfs.NewNode{Type: fsapi.TypeRegular, Mode: mode}, t.Current != nil && !t.CurrentIsFolder()
	if replaces && t.Current.Attr.Mode&0o044 != 0o044 {
		node.Mode &= 0o700
	}
	_, f, err := b.FS.Create(ctx, b.UserCred, dir, name, node, vfs.OpenWrite|vfs.OpenExcl)
	if !replaces || !errors.Is(err, fsapi.Access) {
		return f, err
	}
	if err := b.FS.Access(ctx, b.UserCred, t.Current.Attr.Ino, mayWrite); err != nil {
		return nil, err
	}
	writer := *b.UserCred
	writer.KernelChecked = true
	_, f, err = b.FS.Create(ctx, &writer, dir, name, node, vfs.OpenWrite|vfs.OpenExcl)
	return f, err
}

// DiscardTemp removes a temporary file, if it still exists, and the directories that this leaves empty.
func (b *Bucket) DiscardTemp(ctx context.Context, f *TempFile) error {
	if err := b.FS.Unlink(ctx, b.ServerCred, f.dir, f.Name); err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	b.pruneEmptyDirs(ctx, f.dirs)
	return nil
}
