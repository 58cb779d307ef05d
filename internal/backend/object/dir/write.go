package dir

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"sync"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// upload writes an object to a file in ~tmp. The file is synced before it gets the object's name, so a crash
// never exposes a partial object.
type upload struct {
	b    *bucket
	key  string
	opts provider.PutOptions
	temp string

	mu   sync.Mutex
	size int64     // guarded by mu
	file osfs.File // nil after the upload has ended; guarded by mu, except in Part
}

// Put implements provider.API.
func (b *bucket) Put(ctx context.Context, key string, body *io.SectionReader, o provider.PutOptions) (object.Version, error) {
	u, err := b.begin(ctx, key, o)
	if err != nil {
		return "", err
	}
	defer u.drop()
	if err := u.Part(ctx, 0, body); err != nil {
		return "", err
	}
	return u.Complete(ctx, 1)
}

// Begin implements provider.API.
func (b *bucket) Begin(ctx context.Context, key string, o provider.PutOptions) (provider.Upload, error) {
	u, err := b.begin(ctx, key, o)
	if err != nil {
		return nil, err
	}
	return u, nil
}

func (b *bucket) begin(ctx context.Context, key string, o provider.PutOptions) (*upload, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := b.prepareWrite(); err != nil {
		return nil, b.diagnose(err, key)
	}
	var nonce [16]byte
	rand.Read(nonce[:])
	temp := path.Join(b.root, tempDir, hex.EncodeToString(nonce[:]))
	f, err := b.fs.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, b.diagnose(classifyInRoot(err, "create"), key)
	}
	return &upload{b: b, key: key, opts: o, temp: temp, file: f}, nil
}

// classifyInRoot is like classify, for operations that can fail with ENOENT only if the store's directory is
// gone. It reports that as fsapi.NoDevice, not as a missing object.
func classifyInRoot(err error, verb string) error {
	if err != nil && kindOf(err) == fsapi.NotExist {
		return fsapi.Wrap(fsapi.NoDevice, err, verb+": the directory is missing")
	}
	return classify(err, verb)
}

// Part implements provider.Upload.
func (u *upload) Part(ctx context.Context, n int, body *io.SectionReader) error {
	off := int64(n) * u.opts.PartSize
	u.mu.Lock()
	u.size = max(u.size, off+body.Size())
	u.mu.Unlock()
	p := make([]byte, min(body.Size(), 1<<20))
	in := provider.PaceBody(ctx, io.NewSectionReader(body, 0, body.Size()))
	for done := int64(0); done < body.Size(); {
		if err := ctx.Err(); err != nil {
			return err
		}
		k, err := io.ReadAtLeast(in, p, 1)
		if errors.Is(err, io.EOF) {
			return fsapi.Errorf(fsapi.Invalid, "the body is shorter than its size")
		} else if err != nil {
			return fsapi.Errorf(fsapi.Invalid, "read the body: %w", err)
		}
		if _, err := u.file.WriteAt(p[:k], off+done); err != nil {
			return u.b.diagnose(classifyInRoot(err, "write"), u.key)
		}
		done += int64(k)
	}
	return nil
}

// Complete implements provider.Upload.
func (u *upload) Complete(ctx context.Context, _ int) (object.Version, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.file == nil {
		return "", fsapi.Errorf(fsapi.NotExist, "no such upload")
	}
	text, err := formatTrailer(trailer{u.size, u.opts.Mark})
	if err != nil {
		return "", err
	}
	if _, err = u.file.WriteAt(text, u.size); err == nil {
		err = u.file.Sync()
	}
	if err != nil {
		return "", u.b.diagnose(classifyInRoot(err, "write"), u.key)
	}
	if err := u.publish(ctx); err != nil {
		return "", u.b.diagnose(err, u.key)
	}
	if err := u.b.union.Record(); err != nil { // it may be the first object on its branch
		return "", u.b.outage(err)
	}
	u.dropLocked()
	return object.Version(u.opts.Mark), nil
}

// Abort implements provider.Upload.
func (u *upload) Abort(context.Context) error {
	u.drop()
	return nil
}

func (u *upload) drop() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.dropLocked()
}

// dropLocked closes the file and removes its temporary name. Requires mu.
func (u *upload) dropLocked() {
	if u.file == nil {
		return
	}
	u.file.Close() // already synced, or being discarded
	u.file = nil
	_ = u.b.fs.Remove(u.temp) // on failure, a later Open removes it
}

// publish gives the file the object's name, if the condition holds.
func (u *upload) publish(ctx context.Context) error {
	b, name := u.b, u.b.file(u.key)
	if err := b.checkMounted(); err != nil { // the open file outlives a lazy unmount
		return err
	}
	if err := osfs.MkdirSynced(b.fs, path.Dir(name), 0o700); err != nil {
		return classifyInRoot(err, "make directory")
	}
	if u.opts.Cond.Absent() {
		done, err := u.link(name)
		if done || err != nil {
			return err
		}
	}
	unlock, held, err := b.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := u.check(held); err != nil {
		return err
	}
	if err := osfs.Rename(b.fs, u.temp, name); err != nil {
		return classifyInRoot(err, "rename")
	}
	return classifyInRoot(b.fs.SyncDir(path.Dir(name)), "sync directory")
}

// link places the file unless its name is taken. done is false where the file
// system has no hard links.
func (u *upload) link(name string) (done bool, err error) {
	err = osfs.Link(u.b.fs, u.temp, name)
	switch {
	case err == nil:
		return true, classifyInRoot(u.b.fs.SyncDir(path.Dir(name)), "sync directory")
	case errors.Is(err, fs.ErrExist):
		return true, fsapi.Errorf(fsapi.Precondition, "there is an object")
	case osfs.Linkless(err):
		return false, nil
	}
	return false, classifyInRoot(err, "link")
}

// check tests the upload's condition. The caller has called bucket.lock, and passes on its result held.
func (u *upload) check(held bool) error {
	c := u.opts.Cond
	if c == (object.Condition{}) {
		return nil
	}
	if !held {
		return fsapi.Errorf(fsapi.NotSupported, "the mount has no locks, which conditions need here")
	}
	o, err := u.b.entry(u.key)
	switch {
	case err != nil && !errors.Is(err, fsapi.NotExist):
		return err
	case o.Version != c.Version(): // both are empty if IfAbsent holds
		return fsapi.Errorf(fsapi.Precondition, "the object has version %q", o.Version)
	}
	return nil
}
