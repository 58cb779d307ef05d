package osfstest

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// memFile is an open file of a Mem.
type memFile struct {
	m      *Mem
	node   *node
	name   string
	flag   int
	closed atomic.Bool

	mu  sync.Mutex
	pos int64 // guarded by mu
}

// check fails a read or write if the handle is closed, was not opened for that access, or is a directory.
func (f *memFile) check(op string, write bool) error {
	mode := f.flag & (os.O_RDONLY | os.O_WRONLY | os.O_RDWR)
	var err error
	switch {
	case f.closed.Load():
		err = fs.ErrClosed
	case write && mode == os.O_RDONLY, !write && mode == os.O_WRONLY:
		err = syscall.EBADF
	case f.node.dir != nil:
		err = syscall.EISDIR
	}
	return pathError(op, f.name, err)
}

// checkDirect requires the offset and length of direct I/O to be multiples of osfs.DirectAlign, which is
// stricter than open(2). It does not check the alignment of the buffer.
func (f *memFile) checkDirect(op string, n int, off int64) error {
	if f.flag&osfs.DirectIO != 0 && (off%osfs.DirectAlign != 0 || n%osfs.DirectAlign != 0) {
		return pathError(op, f.name, syscall.EINVAL)
	}
	return nil
}

// Name returns the name that was passed to OpenFile.
func (f *memFile) Name() string { return f.name }

// Fd returns an invalid descriptor.
func (f *memFile) Fd() uintptr { return ^uintptr(0) }

// Read reads at the file offset, which it shares with Write.
func (f *memFile) Read(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.ReadAt(p, f.pos)
	f.pos += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// ReadAt behaves like os.File.ReadAt.
func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.check("read", false); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, pathError("readat", f.name, syscall.EINVAL)
	}
	if len(p) == 0 {
		return 0, nil
	}
	if err := f.checkDirect("read", len(p), off); err != nil {
		return 0, err
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.node.mu.RLock()
	defer f.node.mu.RUnlock()
	c := &f.node.data
	n := min(int64(len(p)), max(c.size-off, 0))
	c.live.read(p[:n], off)
	if n < int64(len(p)) {
		return int(n), io.EOF
	}
	return int(n), nil
}

// Write writes at the file offset, or at the end with O_APPEND.
func (f *memFile) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.check("write", true); err != nil {
		return 0, err
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	if f.flag&os.O_APPEND != 0 {
		f.pos = f.node.data.size
	}
	n, err := f.writeLocked(p, f.pos)
	f.pos += int64(n)
	return n, err
}

// WriteAt behaves like os.File.WriteAt.
func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	err := f.check("write", true)
	switch {
	case err != nil:
		return 0, err
	case off < 0:
		return 0, pathError("writeat", f.name, syscall.EINVAL)
	case f.flag&os.O_APPEND != 0:
		return 0, errors.New("osfs: WriteAt on a file opened with O_APPEND")
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	return f.writeLocked(p, off)
}

// writeLocked writes as much of p as fits, and returns ENOSPC if that is not all. The caller must hold Mem.mu
// and node.mu.
func (f *memFile) writeLocked(p []byte, off int64) (int, error) {
	if err := f.checkDirect("write", len(p), off); err != nil {
		return 0, err
	}
	c := &f.node.data
	want := c.blocksNeeded(off, int64(len(p)))
	got := f.m.reserve(want)
	var err error
	if got < want {
		p, err = c.fittingPrefix(p, off, got), pathError("write", f.name, errNoSpace)
		f.m.used.Add(c.blocksNeeded(off, int64(len(p))) - got)
	}
	c.write(p, off)
	f.node.mtime = f.m.opts.Now()
	return len(p), err
}

// fittingPrefix returns the longest prefix of p that can be written at off with the given number of new blocks.
func (c *content) fittingPrefix(p []byte, off, blocks int64) []byte {
	end := off
	for i := off / blockSize; end < off+int64(len(p)); i++ {
		if c.live.get(i) == nil {
			if blocks == 0 {
				break
			}
			blocks--
		}
		end = (i + 1) * blockSize
	}
	return p[:min(int64(len(p)), end-off)]
}

// Truncate sets the size; growing leaves a hole.
func (f *memFile) Truncate(size int64) error {
	if err := f.check("truncate", true); err != nil {
		return err
	}
	if size < 0 {
		return pathError("truncate", f.name, syscall.EINVAL)
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.m.truncate(f.node, size)
	return nil
}

// truncate sets the size of n. The caller must hold Mem.mu, shared or exclusively.
func (m *Mem) truncate(n *node, size int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	before := n.data.live.alloc
	n.data.truncate(size)
	m.used.Add(n.data.live.alloc - before)
	n.mtime = m.opts.Now()
}

// Sync makes the content and the size durable, but not the name. On a directory it is equivalent to SyncDir.
func (f *memFile) Sync() error {
	if f.closed.Load() {
		return pathError("sync", f.name, fs.ErrClosed)
	}
	if f.node.dir != nil {
		f.m.mu.Lock()
		defer f.m.mu.Unlock()
		f.m.syncDirLocked(f.node)
		return nil
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.node.mu.Lock()
	defer f.node.mu.Unlock()
	f.node.data.sync()
	return nil
}

// SyncData is equivalent to Sync.
func (f *memFile) SyncData() error { return f.Sync() }

// SyncRange does nothing, because sync_file_range(2) does not guarantee durability.
func (f *memFile) SyncRange(_, _ int64) error { return f.checkOpen("sync_file_range") }

// Preallocate returns ENOSPC if the range does not fit. It reserves no space.
func (f *memFile) Preallocate(off, n int64) error {
	if err := f.check("fallocate", true); err != nil {
		return err
	}
	if f.m.opts.Capacity == 0 {
		return nil
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.node.mu.RLock()
	defer f.node.mu.RUnlock()
	if f.m.used.Load()+f.node.data.blocksNeeded(off, n) > f.m.opts.Capacity/blockSize {
		return pathError("fallocate", f.name, errNoSpace)
	}
	return nil
}

func (f *memFile) checkOpen(op string) error {
	if f.closed.Load() {
		return pathError(op, f.name, fs.ErrClosed)
	}
	return nil
}

// Stat describes the file.
func (f *memFile) Stat() (fs.FileInfo, error) {
	if err := f.checkOpen("stat"); err != nil {
		return nil, err
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	return f.node.info(path.Base(clean(f.name))), nil
}

// Close closes the handle without syncing.
func (f *memFile) Close() error {
	if f.closed.Swap(true) {
		return pathError("close", f.name, fs.ErrClosed)
	}
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.node.opens--
	f.m.release(f.node)
	return nil
}

// memInfo is a fs.FileInfo; Sys is nil.
type memInfo struct {
	name  string
	size  int64
	mode  fs.FileMode
	mtime time.Time
	node  *node // the file's identity, for SameFile
}

// info describes n. The caller must hold Mem.mu, shared or exclusively.
func (n *node) info(name string) fs.FileInfo {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return memInfo{name: name, size: n.data.size, mode: n.mode, mtime: n.mtime, node: n}
}

func (i memInfo) Name() string       { return i.name }
func (i memInfo) Size() int64        { return i.size }
func (i memInfo) Mode() fs.FileMode  { return i.mode }
func (i memInfo) ModTime() time.Time { return i.mtime }
func (i memInfo) IsDir() bool        { return i.mode.IsDir() }
func (i memInfo) Sys() any           { return nil }

// SameFile supports osfs.SameFile.
func (i memInfo) SameFile(other fs.FileInfo) bool {
	o, ok := other.(memInfo)
	return ok && i.node == o.node
}

// pathError wraps err in an fs.PathError. It returns nil if err is nil.
func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}
