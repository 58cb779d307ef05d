// Package dir implements an object store in a directory on a local disk or a NAS mount. It serves tests, and
// sites that have a NAS but no bucket.
//
// It owns: the directory layout and conditional replacement. It must not know the contents of objects. It
// starts no goroutine.
//
// Layout: each object is a file, and its key is the path below the root. Keys cannot contain "~", so internal
// names use it: ~tmp holds unfinished uploads under random names, and ~lock is locked while an object is
// replaced or removed. Empty directories are not removed.
//
// Conditions: IfAbsent uses link(2), which is atomic. All other writes, and IfAbsent without hard links, take
// the lock: flock(2) between processes, and bucket.mu, which is held during I/O, within a process. If the mount
// has no locks, conditions that need the lock are refused. Readers may see an object shortly before its name is
// durable, but the write returns only afterwards.
//
// Outages: no descriptor outlives a call, and only the first write creates the directory. Once the store has been seen, a
// missing or empty directory is fsapi.NoDevice. An I/O error counts as damage only if the device delivers other objects.
//
// A file is the body and a trailer of 40 bytes, numbers little-endian:
//
//	0   8  "strkobj" and the version of the format, 1
//	8   8  bytes of the body
//	16 16  the mark of the write, random, which is the object's version too
//	32  4  zero
//	36  4  CRC-32C of the bytes before
package dir

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const (
	tempDir  = "~tmp"
	lockFile = "~lock"
	// staleTemp is the age at which Open removes a temporary file. Another machine may still be writing a
	// younger one.
	staleTemp = 24 * time.Hour
)

// Options configure Open.
type Options struct {
	FS   osfs.FS // nil: osfs.OS
	Path string  // absolute; the first write creates it

	provider.Options
}

// Open opens a directory as an object store. By default it does not retry, because a file system's errors are
// rarely transient.
func Open(o Options) (*provider.Store, error) {
	if o.FS == nil {
		o.FS = osfs.OS{}
	}
	if !path.IsAbs(o.Path) {
		return nil, fsapi.Errorf(fsapi.Invalid, "dir: %q is not an absolute path", o.Path)
	}
	o.Retry.Attempts = max(o.Retry.Attempts, 1)
	b := &bucket{fs: o.FS, root: path.Clean(o.Path), union: device.TraitsOf(o.Path).Union}
	err := b.checkMounted()
	if err == nil {
		err = b.diagnose(b.clearTemps(), "")
	}
	if err != nil {
		return nil, fsapi.Errorf(kindOf(err), "dir: open %s: %w", o.Path, err)
	}
	return provider.New(b, o.Options)
}

// bucket implements provider.API for one directory.
type bucket struct {
	fs    osfs.FS
	root  string
	union *device.Union // nil unless root is on mergerfs

	seen  atomic.Bool                 // the store has existed since Open
	temps atomic.Pointer[fs.FileInfo] // of ~tmp, by which checkMounted recognizes the mount; may be nil

	mu sync.Mutex // held while an object is replaced or removed
}

var _ provider.API = (*bucket)(nil)

// Traits implements provider.API.
func (b *bucket) Traits() provider.Traits {
	return provider.Traits{Kind: "dir", URL: "file://" + b.root, DeleteBatch: 1000, MinPart: 1, MaxParts: 1 << 30}
}

// Close implements provider.API.
func (b *bucket) Close() error { return nil }

func (b *bucket) file(key string) string { return path.Join(b.root, key) }

// clearTemps removes temporary files that are older than staleTemp.
func (b *bucket) clearTemps() error {
	names, err := b.fs.ReadDir(path.Join(b.root, tempDir))
	if err != nil && !osfs.Absent(err) {
		return err
	}
	for _, name := range names {
		if osfs.Leftover(name) {
			continue
		}
		at := path.Join(b.root, tempDir, name)
		info, err := b.fs.Stat(at)
		if err == nil && time.Since(info.ModTime()) > staleTemp {
			err = b.fs.Remove(at)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// kindOf returns the fsapi.Kind of a file system error.
func kindOf(err error) fsapi.Kind {
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.EISDIR):
		return fsapi.NotExist
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fsapi.NoSpace
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fsapi.Access
	case errors.Is(err, syscall.ETIMEDOUT):
		return fsapi.TimedOut
	}
	return cmp.Or(fsapi.KindOf(err), fsapi.IO)
}

// classify wraps a file system error with its kind and the failed operation. It returns nil for nil.
func classify(err error, verb string) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(kindOf(err), err, verb)
}

// readFlag returns the flags with which a call opens an object's file.
func readFlag(ctx context.Context) int {
	if drive.IsUncached(ctx) {
		return os.O_RDONLY | osfs.NoCache
	}
	return os.O_RDONLY
}

// open opens an object's file and reads its trailer.
func (b *bucket) open(key string, flag int) (osfs.File, object.Object, error) {
	f, o, err := b.tryOpen(key, flag)
	if err = b.diagnose(err, key); fsapi.IsMediaError(err) { // an outage may have ended before the probe
		f, o, err = b.tryOpen(key, flag)
		err = b.diagnose(err, key)
	}
	if err == nil {
		b.seen.Store(true)
	}
	return f, o, err
}

func (b *bucket) tryOpen(key string, flag int) (osfs.File, object.Object, error) {
	f, err := b.fs.OpenFile(b.file(key), flag, 0)
	if err != nil {
		return nil, object.Object{}, classify(err, "open")
	}
	o, err := describe(f)
	o.Key = key
	if err != nil {
		f.Close()
		return nil, object.Object{}, err
	}
	return f, o, nil
}

// describe validates a file's trailer and returns the object's attributes, without Key.
func describe(f osfs.File) (object.Object, error) {
	info, err := f.Stat()
	if err != nil {
		return object.Object{}, classify(err, "stat")
	}
	if info.IsDir() {
		return object.Object{}, fsapi.Errorf(fsapi.NotExist, "it is a directory")
	}
	var text [trailerSize]byte
	if _, err := f.ReadAt(text[:], max(info.Size()-trailerSize, 0)); err != nil && !errors.Is(err, io.EOF) {
		return object.Object{}, classify(err, "read trailer")
	}
	tr, err := parseTrailer(text[:])
	if err == nil && tr.size != info.Size()-trailerSize {
		err = fsapi.Errorf(fsapi.Corrupt, "the file has %d bytes and its trailer says %d", info.Size()-trailerSize, tr.size)
	}
	return object.Object{Size: tr.size, Modified: info.ModTime(), Version: object.Version(tr.mark)}, err
}

// Get implements provider.API.
func (b *bucket) Get(ctx context.Context, key string, off, n int64) (io.ReadCloser, object.Object, error) {
	if err := ctx.Err(); err != nil {
		return nil, object.Object{}, err
	}
	f, o, err := b.open(key, readFlag(ctx))
	if err != nil || off >= o.Size {
		if f != nil {
			f.Close()
		}
		return nil, o, err
	}
	n = min(n, o.Size-off)
	var part io.Reader = io.NewSectionReader(objectFile{b, key, f}, off, n)
	if drive.IsUncached(ctx) { // the kernel does not read ahead
		part = bufio.NewReaderSize(part, int(min(n, 1<<20)))
	}
	return body{part, f}, o, nil
}

// body reads a range of an object's file.
type body struct {
	io.Reader
	io.Closer
}

// objectFile classifies the errors of an open file.
type objectFile struct {
	b   *bucket
	key string
	f   osfs.File
}

// ReadAt implements io.ReaderAt.
func (o objectFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := o.f.ReadAt(p, off)
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	if err = o.b.diagnose(classify(err, "read"), o.key); fsapi.IsMediaError(err) {
		// The descriptor may be from before an outage. The new bytes are not used, since they may be of another version.
		if _, again := o.b.readDevice(o.key, p[n:], off+int64(n)); !fsapi.IsMediaError(again) {
			err = fsapi.Errorf(fsapi.IO, "%v, which did not recur", err)
		}
	}
	return n, err
}

// Head implements provider.API.
func (b *bucket) Head(ctx context.Context, key string) (object.Object, provider.Mark, error) {
	if err := ctx.Err(); err != nil {
		return object.Object{}, "", err
	}
	o, err := b.stat(key, readFlag(ctx))
	return o, provider.Mark(o.Version), err
}

// stat returns an object's attributes. It opens the file, which makes an NFS client revalidate its cache.
func (b *bucket) stat(key string, flag int) (object.Object, error) {
	f, o, err := b.open(key, flag)
	if err != nil {
		return o, err
	}
	f.Close() // opened read-only
	return o, nil
}

// damagedVersion is the version of a file whose trailer cannot be read.
const damagedVersion object.Version = "damaged"

// entry is like stat, for listings and conditions. It also succeeds for a damaged file, which must neither fail
// the listing of other objects nor prevent its own replacement.
func (b *bucket) entry(key string) (object.Object, error) {
	o, err := b.stat(key, os.O_RDONLY)
	if !errors.Is(err, fsapi.Corrupt) && !fsapi.IsMediaError(err) {
		return o, err
	}
	info, err := b.fs.Stat(b.file(key))
	if err != nil {
		return o, classify(err, "stat")
	}
	return object.Object{Key: key, Size: max(info.Size()-trailerSize, 0), Modified: info.ModTime(), Version: damagedVersion}, nil
}

// Delete implements provider.API.
func (b *bucket) Delete(ctx context.Context, keys []string) error {
	if err := b.checkMounted(); err != nil || !b.seen.Load() {
		return err
	}
	return cmp.Or(b.diagnose(b.removeAll(ctx, keys), ""), b.checkMounted()) // or the missing files may still be there
}

func (b *bucket) removeAll(ctx context.Context, keys []string) error {
	unlock, _, err := b.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	dirs := map[string]bool{}
	for _, key := range keys {
		if err := b.remove(key); err != nil {
			return err
		}
		dirs[path.Dir(b.file(key))] = true
	}
	for dir := range dirs {
		if err := b.fs.SyncDir(dir); err != nil && kindOf(err) != fsapi.NotExist {
			return classify(err, "sync directory")
		}
	}
	return nil
}

// remove removes an object's file. It ignores a missing file, and a directory of that name.
func (b *bucket) remove(key string) error {
	info, err := b.fs.Stat(b.file(key))
	if err == nil && !info.IsDir() {
		err = b.fs.Remove(b.file(key))
	}
	if err != nil && kindOf(err) != fsapi.NotExist {
		return classify(err, "remove")
	}
	return nil
}

// hidden reports whether a name in the directory belongs to no object.
func hidden(name string) bool { return object.CheckKey(name) != nil || osfs.Litter(name) }
