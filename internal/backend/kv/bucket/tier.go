package bucket

import (
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tieredFS is the file system below Pebble. New tables are on the local disk until a checkpoint uploads them, and are
// then read through the page cache. Metadata files are in memory, because every manifest includes them and Pebble
// cannot survive a failure to write them.
//
// Lock order: mu, table.mu.
type tieredFS struct {
	vfs.FS // in memory, for metadata files
	disk   vfs.FS

	mu     sync.Mutex
	tables map[string]*table // by base name; guarded by mu
	linked []*table          // pinned by the checkpoint in progress; guarded by mu
}

var _ vfs.FS = (*tieredFS)(nil)

func newTieredFS(memFS, disk vfs.FS, c *pageCache, entries []tableEntry) *tieredFS {
	f := &tieredFS{FS: memFS, disk: disk, tables: map[string]*table{}}
	for _, e := range entries {
		f.tables[e.name] = &table{name: e.name, size: e.size, remote: c.openTable(e.ref, e.size)}
	}
	return f
}

// isTable reports whether name is a file that is uploaded as its own object.
func isTable(name string) bool {
	return strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob")
}

func (f *tieredFS) findTable(name string) *table {
	if !isTable(name) {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.tables[path.Base(name)]
}

// Create implements vfs.FS.
func (f *tieredFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if !isTable(name) {
		return f.FS.Create(name, c)
	}
	file, err := f.disk.Create(name, c)
	if err != nil {
		return nil, err
	}
	t := &table{name: path.Base(name), path: name, fs: f.disk}
	f.mu.Lock()
	f.tables[t.name] = t
	f.mu.Unlock()
	return &tableWriter{File: file, t: t}, nil
}

// Open implements vfs.FS.
func (f *tieredFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if !isTable(name) {
		return f.FS.Open(name, opts...)
	}
	t := f.findTable(name)
	if t == nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: os.ErrNotExist}
	}
	return tableFile{t: t}, nil
}

// Remove implements vfs.FS. A table's object is left to garbage collection.
func (f *tieredFS) Remove(name string) error {
	if !isTable(name) {
		return f.FS.Remove(name)
	}
	f.mu.Lock()
	t := f.tables[path.Base(name)]
	delete(f.tables, path.Base(name))
	f.mu.Unlock()
	if t == nil {
		return &os.PathError{Op: "remove", Path: name, Err: os.ErrNotExist}
	}
	return t.remove()
}

// Link implements vfs.FS. Only checkpoints link tables, so it pins the table instead.
func (f *tieredFS) Link(from, to string) error {
	if !isTable(from) {
		return f.FS.Link(from, to)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.tables[path.Base(from)]
	if t == nil {
		return &os.PathError{Op: "link", Path: from, Err: os.ErrNotExist}
	}
	t.pin()
	f.linked = append(f.linked, t)
	return nil
}

// takeLinked returns and clears the linked tables. The caller must unpin them.
func (f *tieredFS) takeLinked() []*table {
	f.mu.Lock()
	defer f.mu.Unlock()
	linked := f.linked
	f.linked = nil
	return linked
}

// List implements vfs.FS.
func (f *tieredFS) List(dir string) ([]string, error) {
	names, err := f.FS.List(dir)
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, isTable)
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.AppendSeq(names, maps.Keys(f.tables)), nil
}

// Stat implements vfs.FS.
func (f *tieredFS) Stat(name string) (vfs.FileInfo, error) {
	if !isTable(name) {
		return f.FS.Stat(name)
	}
	t := f.findTable(name)
	if t == nil {
		return nil, &os.PathError{Op: "stat", Path: name, Err: os.ErrNotExist}
	}
	return t.info()
}

// Unwrap implements vfs.FS.
func (f *tieredFS) Unwrap() vfs.FS { return f.FS }

// close closes the local table files.
func (f *tieredFS) close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for _, t := range f.tables {
		errs = append(errs, t.close())
	}
	return errors.Join(errs...)
}

// table is an immutable Pebble table, local or uploaded. It stays readable until Pebble has removed it and no
// checkpoint pins it.
type table struct {
	name string
	path string // of the local file, if any
	fs   vfs.FS // of path

	mu      sync.RWMutex
	size    int64        // bytes; 0 while it is written; guarded by mu
	local   vfs.File     // open for reading, or nil; guarded by mu
	remote  *remoteTable // nil: not in the bucket yet; guarded by mu
	pins    int          // checkpoints that need it; guarded by mu
	removed bool         // Pebble removed it; guarded by mu
}

// openLocal opens a completely written table for reading.
func (t *table) openLocal() error {
	f, err := t.fs.Open(t.path, vfs.RandomReadsOption)
	if err != nil {
		return err
	}
	fi, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.local, t.size = f, fi.Size()
	return nil
}

func (t *table) readAt(p []byte, off int64) (int, error) {
	t.mu.RLock()
	if t.local != nil {
		defer t.mu.RUnlock()
		return t.local.ReadAt(p, off)
	}
	r := t.remote
	t.mu.RUnlock()
	if r == nil {
		return 0, &os.PathError{Op: "read", Path: t.name, Err: os.ErrClosed}
	}
	return r.readAt(p, off)
}

// switchToRemote directs reads to the uploaded object and removes the local file.
func (t *table) switchToRemote(r *remoteTable) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remote = r
	if t.removed { // unpin will clean up
		return nil
	}
	return t.removeLocalLocked()
}

// manifestEntry returns false if the table has not been uploaded.
func (t *table) manifestEntry() (e tableEntry, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.remote == nil {
		return e, false
	}
	return tableEntry{t.name, t.size, t.remote.ref}, true
}

// removeLocalLocked removes the local file. REQUIRES: mu held.
func (t *table) removeLocalLocked() error {
	if t.local == nil {
		return nil
	}
	err := t.local.Close()
	t.local = nil
	return errors.Join(err, t.fs.Remove(t.path))
}

func (t *table) pin() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pins++
}

func (t *table) unpin() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pins--
	return t.freeLocked()
}

func (t *table) remove() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removed = true
	return t.freeLocked()
}

// freeLocked deletes the local file and cached pages if the table is removed and unpinned. REQUIRES: mu held.
func (t *table) freeLocked() error {
	if !t.removed || t.pins > 0 {
		return nil
	}
	if t.remote != nil {
		t.remote.evict()
	}
	if t.local == nil && t.remote == nil { // never completely written
		return t.fs.Remove(t.path)
	}
	return t.removeLocalLocked()
}

func (t *table) close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.local == nil {
		return nil
	}
	return t.local.Close()
}

func (t *table) info() (vfs.FileInfo, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return tableInfo{t.name, t.size}, nil
}

// tableWriter is a table being written.
type tableWriter struct {
	vfs.File
	t *table
}

// Close implements vfs.File.
func (w *tableWriter) Close() error { return errors.Join(w.File.Close(), w.t.openLocal()) }

// tableFile is a table open for reading.
type tableFile struct {
	vfs.File // nil: Pebble only reads tables at offsets
	t        *table
}

// Close implements vfs.File.
func (f tableFile) Close() error { return nil }

// Read implements vfs.File; Pebble reads tables at offsets.
func (f tableFile) Read([]byte) (int, error) {
	return 0, &os.PathError{Op: "read", Path: f.t.name, Err: errors.ErrUnsupported}
}

// ReadAt implements vfs.File.
func (f tableFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.t.readAt(p, off)
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, err
}

// Stat implements vfs.File.
func (f tableFile) Stat() (vfs.FileInfo, error) { return f.t.info() }

// Prefetch implements vfs.File. remoteTable does its own read-ahead.
func (f tableFile) Prefetch(int64, int64) error { return nil }

// Fd implements vfs.File.
func (f tableFile) Fd() uintptr { return vfs.InvalidFd }

// Sync implements vfs.File.
func (f tableFile) Sync() error { return nil }

// tableInfo implements vfs.FileInfo.
type tableInfo struct {
	name string
	size int64
}

func (i tableInfo) Name() string           { return i.name }
func (i tableInfo) Size() int64            { return i.size }
func (i tableInfo) Mode() os.FileMode      { return 0o400 }
func (i tableInfo) ModTime() time.Time     { return time.Time{} }
func (i tableInfo) IsDir() bool            { return false }
func (i tableInfo) Sys() any               { return nil }
func (i tableInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
