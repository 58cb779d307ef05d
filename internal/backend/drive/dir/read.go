package dir

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/progress"
)

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if err := d.enterBlob(ctx, reading, "read", name); err != nil {
		return 0, err
	}
	defer d.leave()
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "drive %s: read %s: offset %d", d.info.Label(), name, off)
	}
	var n int
	err := d.retry("read", name, func(again bool) (err error) {
		if again {
			progress.Add(ctx, 1) // a disk spends many seconds on a bad sector
		}
		n, err = d.readAt(ctx, name, off, p)
		return err
	})
	if err == nil && drive.IsUncached(ctx) && d.traits().Type == "fuseblk" { // see readProbeFile
		if err = d.probe(); err != nil {
			return 0, d.describe(err, "read", name)
		}
	}
	return n, err
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) }

func (d *Drive) readAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	defer d.lockName(name, reading)()
	fsys, uncached := d.fs, drive.IsUncached(ctx)
	if uncached {
		fsys = osfs.Uncached(fsys)
	}
	open := func() (osfs.File, error) { return d.openBlob(fsys, name, 0) }
	cache := d.handles()
	// Other processes replace claims, so a cached descriptor could be out of date.
	if cache == nil || uncached || strings.HasPrefix(name, drive.ClaimPrefix) {
		f, err := open()
		if err != nil {
			return 0, err
		}
		defer f.Close()
		return readPieces(ctx, f, off, p)
	}
	if drive.IsReadOnce(ctx) && d.canReadDirect(off, p) {
		if n, err := d.readDirect(ctx, cache, name, off, p); !errors.Is(err, syscall.EINVAL) { // some file systems refuse it only now
			return n, err
		}
	}
	h, err := cache.acquire(name, open, func() bool { return d.handles() == cache })
	if err != nil {
		return 0, err
	}
	defer h.release()
	if n := drive.NeededBytes(ctx); n > 0 {
		osfs.WillNeed(h.file, off, max(n, int64(len(p))))
	}
	return readPieces(ctx, h.file, off, p)
}

// canReadDirect reports whether a read may bypass the page cache. That of a NAS stays in use: it saves the network.
func (d *Drive) canReadDirect(off int64, p []byte) bool {
	return d.Direct() && !d.traits().Shared && off%osfs.DirectAlign == 0 && len(p)%osfs.DirectAlign == 0 && osfs.IsDirectAligned(p)
}

// directHandleKey is the key in handles of the descriptor that reads a blob with O_DIRECT. No blob has such a name.
func directHandleKey(name string) string { return name + " (direct)" }

func (d *Drive) readDirect(ctx context.Context, cache *handles, name string, off int64, p []byte) (int, error) {
	open := func() (osfs.File, error) { return d.openBlob(d.fs, name, osfs.DirectIO) }
	h, err := cache.acquire(directHandleKey(name), open, func() bool { return d.handles() == cache })
	if err != nil {
		return 0, err
	}
	defer h.release()
	return readPieces(ctx, h.file, off, p)
}

func readPieces(ctx context.Context, f osfs.File, off int64, p []byte) (int, error) {
	for done := 0; ; {
		n, err := f.ReadAt(p[done:min(done+readPieceBytes, len(p))], off+int64(done))
		done += n
		if err != nil || done == len(p) {
			return done, err
		}
		progress.Add(ctx, n)
	}
}

// readPieceBytes bounds one system call, so that a long read from a slow NAS shows its progress.
const readPieceBytes = 512 << 10

// openBlob opens a committed blob for reading, with further flags.
func (d *Drive) openBlob(fsys osfs.FS, name string, flag int) (osfs.File, error) {
	if d.hidden(name) {
		return nil, fs.ErrNotExist
	}
	f, err := fsys.OpenFile(d.file(name), os.O_RDONLY|flag, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = fs.ErrNotExist
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// lockName keeps the readers of a blob apart from its deletion or replacement, where the file system does not. SMB does neither
// to an open file, and ntfs-3g and rclone remove a name before they rename to it. Only leaf locks are taken under it.
func (d *Drive) lockName(name string, write bool) (unlock func()) {
	s := d.session.Load()
	if s == nil || d.opts.ReadOnly || !d.traits().Shared && d.traits().Type != "fuseblk" {
		return func() {}
	}
	mu := &s.names[uint8(crc32.ChecksumIEEE([]byte(name)))]
	if write {
		mu.Lock()
		return mu.Unlock
	}
	mu.RLock()
	return mu.RUnlock
}

// hidden reports whether name must be treated as missing because it is not known to be durable.
func (d *Drive) hidden(name string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.changes[name]
	return c != nil && c.hidden || d.unsynced[name]
}

// Stat implements drive.Drive.
func (d *Drive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	if err := d.enterBlob(ctx, reading, "stat", name); err != nil {
		return drive.Blob{}, err
	}
	defer d.leave()
	var info fs.FileInfo
	err := d.retry("stat", name, func(bool) (err error) {
		if info, err = d.statBlob(name); err == nil && info.IsDir() {
			return fs.ErrNotExist
		}
		return err
	})
	if err != nil {
		return drive.Blob{}, err
	}
	return blobOf(name, info), nil
}

func (d *Drive) statBlob(name string) (fs.FileInfo, error) {
	if d.hidden(name) {
		return nil, fs.ErrNotExist
	}
	defer d.lockName(name, reading)()
	return d.fs.Stat(d.file(name))
}

// blobOf describes a blob. Its file is immutable, so the mtime is the creation time.
func blobOf(name string, info fs.FileInfo) drive.Blob {
	return drive.Blob{Name: name, Size: info.Size(), Created: info.ModTime()}
}

// List implements drive.Drive. It keeps only one directory per level of the tree in memory.
func (d *Drive) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	d.releaseIfStale(d.session.Load())
	if err := d.enter(ctx, reading, "list", prefix); err != nil {
		return err
	}
	defer d.leave()
	if err := d.checkMounted(); err != nil {
		return d.describe(err, "list", prefix)
	}
	l := lister{d: d, ctx: ctx, prefix: prefix, after: after, fn: fn}
	s := d.session.Load()
	if err := l.walk(""); err != nil && !isEOF(err) {
		return err
	}
	// What an outage has hidden meanwhile must not pass for deleted.
	return d.describe(cmp.Or(d.confirmAbsence(), d.checkUnbroken(s)), "list", prefix)
}

// lister holds the state of one List call.
type lister struct {
	d             *Drive
	ctx           context.Context
	prefix, after string
	fn            func(drive.Blob) error
}

// walk lists the directory base, which is empty or ends in a slash. It stats each entry just before it reports
// it: a directory may have thousands of entries, and the caller's timeout applies to the wait for each blob.
func (l *lister) walk(base string) error {
	names, err := l.names(base)
	if err != nil {
		return l.d.wrapError(err, "list", base)
	}
	for _, name := range names {
		if err := l.ctx.Err(); err != nil {
			return l.d.wrapError(err, "list", base)
		}
		name = strings.TrimSuffix(name, "/")
		info, err := l.d.statBlob(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue // deleted meanwhile
		case err != nil:
			return l.d.wrapError(err, "list", base)
		case info.IsDir() && l.wanted(name+"/"):
			err = l.walk(name + "/")
		case !info.IsDir() && l.wanted(name):
			err = l.fn(blobOf(name, info))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// names returns the entries of a directory that may match, in listing order. A subdirectory sorts as if its
// name ended in a slash, so "a.b" precedes "a/". That matters, and costs a stat, only if a name is a prefix of
// the next.
func (l *lister) names(base string) ([]string, error) {
	all, err := l.d.fs.ReadDir(path.Join(l.d.opts.Path, base))
	if errors.Is(err, fs.ErrNotExist) && base != "" {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var names []string
	for _, entry := range all {
		name := base + entry
		if osfs.Litter(entry) || drive.CheckName(name) != nil {
			l.d.clearIfOldTemp(l.ctx, base, entry)
			continue
		}
		if l.wanted(name) || l.wanted(name+"/") {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for i := 0; i+1 < len(names); i++ {
		if !strings.HasPrefix(names[i+1], names[i]) {
			continue
		}
		info, err := l.d.statBlob(names[i])
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if err == nil && info.IsDir() {
			names[i] += "/"
		}
	}
	slices.Sort(names)
	return names, nil
}

// wanted reports whether a blob matches prefix and after. For a name that ends in a slash, it reports whether
// the directory can contain such a blob.
func (l *lister) wanted(name string) bool {
	if strings.HasSuffix(name, "/") {
		return (strings.HasPrefix(name, l.prefix) || strings.HasPrefix(l.prefix, name)) &&
			(name > l.after || strings.HasPrefix(l.after, name))
	}
	return strings.HasPrefix(name, l.prefix) && name > l.after
}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	if err := d.enterBlob(ctx, writing, "delete", name); err != nil {
		return err
	}
	defer d.leave()
	c, err := d.beginChange(ctx, name)
	if err != nil {
		return d.wrapError(err, "delete", name)
	}
	defer d.endChange(name, c)
	if err := d.verifyOwner(ctx, 0, "delete", name); err != nil {
		return err
	}
	if err = d.remove(name); err == nil {
		err = d.fs.SyncDir(path.Dir(d.file(name)))
	}
	if err != nil {
		return d.wrapError(err, "delete", name)
	}
	return nil
}

// remove unlinks a blob. The caller must sync its directory. REQUIRES beginChange.
func (d *Drive) remove(name string) error {
	info, err := d.statBlob(name)
	switch {
	case err != nil:
		return err
	case info.IsDir():
		return fs.ErrNotExist
	}
	defer d.lockName(name, writing)()
	d.handles().invalidate(name) // close it first, or NFS would silly-rename it
	d.handles().invalidate(writeHandleKey(name))
	err = osfs.RemoveSeen(d.fs, d.file(name))
	d.handles().invalidate(name)
	if err == nil {
		d.used.Add(name, -info.Size())
	}
	return err
}

// DeleteMany implements drive.BatchDeleter: each directory is synced once.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	if err := d.enter(ctx, writing, "delete", "many"); err != nil {
		return err
	}
	defer d.leave()
	if err := d.verifyOwner(ctx, 0, "delete", "many"); err != nil {
		return err
	}
	dirs := map[string]struct{}{}
	for _, name := range names {
		if err := drive.CheckName(name); err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "drive "+d.info.Label()+": delete")
		}
		c, err := d.beginChange(ctx, name)
		if err != nil {
			return d.wrapError(err, "delete", name)
		}
		err = d.remove(name)
		d.endChange(name, c)
		if err != nil && !osfs.Absent(err) {
			return d.wrapError(err, "delete", name)
		}
		if err == nil {
			dirs[path.Dir(d.file(name))] = struct{}{}
		}
	}
	for dir := range dirs {
		if err := d.fs.SyncDir(dir); err != nil {
			return d.wrapError(err, "delete", "many")
		}
	}
	return d.describe(d.confirmAbsence(), "delete", "many") // or the missing ones may be there still
}
