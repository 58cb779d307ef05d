package osfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// OS is the file system of the machine.
type OS struct{}

var (
	_ FS   = OS{}
	_ File = (*osFile)(nil)
)

// OpenFile is os.OpenFile. flag may also take DirectIO or NoCache.
func (OS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := openFile(name, flag&^NoCache, perm)
	if err != nil {
		return nil, err
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	file := &osFile{File: f, raw: raw}
	if flag&NoCache != 0 {
		return newUncachedFile(file), nil
	}
	return file, nil
}

// Remove is os.Remove.
func (OS) Remove(name string) error { return os.Remove(name) }

// RemoveAll is os.RemoveAll.
func (OS) RemoveAll(name string) error { return os.RemoveAll(name) }

// Rename is os.Rename.
func (OS) Rename(from, to string) error { return os.Rename(from, to) }

// Link is os.Link.
func (OS) Link(from, to string) error { return os.Link(from, to) }

// MkdirAll is os.MkdirAll.
func (OS) MkdirAll(name string, perm fs.FileMode) error { return mkdirAll(name, perm) }

// Stat is os.Stat.
func (OS) Stat(name string) (fs.FileInfo, error) { return os.Stat(name) }

// ReadDir returns the sorted names in a directory, without a stat of each. It drops duplicates, which a file
// server may return while the directory changes.
func (OS) ReadDir(name string) ([]string, error) {
	d, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	names, err := d.Readdirnames(-1)
	if err = errors.Join(err, d.Close()); err != nil {
		return nil, err
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// SyncDir calls fsync(2) on a directory. Some SMB mounts and shared folders of virtual machines do not support
// that, which is not an error: their server decides when a name is durable.
func (o OS) SyncDir(name string) error {
	for _, branch := range unionBranches(name) { // mergerfs confirms the fsync of a directory, and does nothing
		if err := o.syncDir(branch); err != nil && !Absent(err) && !errors.Is(err, fs.ErrPermission) { // a container may not see it
			return err
		}
	}
	return o.syncDir(name)
}

func (o OS) syncDir(name string) error {
	d, err := o.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	err = d.Sync()
	if Unsupported(err) || errors.Is(err, syscall.EINVAL) {
		err = nil
	}
	return errors.Join(err, d.Close())
}

// Lock creates name where it is missing and takes flock(2) on it. The lock
// belongs to this open file description, so that a second Lock is refused in
// the same process too; it ends with the process however that ends.
func (OS) Lock(name string) (io.Closer, error) {
	f, err := openFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := flockExclusive(f); err != nil {
		return nil, errors.Join(pathError("lock", name, lockError(err)), f.Close())
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, fileLock{f: f}.Close())
	}
	return fileLock{f, info}, nil
}

// fileLock is an open file with a flock on it.
type fileLock struct {
	f    *os.File
	info fs.FileInfo // kept, since a mount that was replaced may hang
}

// Close unlocks the file before it closes it. A child process shares the open file description between its fork and
// its exec, so closing alone could leave the lock held, and the next Lock would be refused.
func (l fileLock) Close() error {
	if raw, err := l.f.SyscallConn(); err == nil {
		_ = raw.Control(flockRelease) // fails only for a closed file, which Close reports
	}
	return l.f.Close()
}

// LockIsStale reports whether the name of a lock no longer leads to the locked file, as after its disk has failed or was
// unmounted. It does not wake a local disk, since the lock keeps the inode in memory. Only the locks of OS become stale.
func LockIsStale(lock io.Closer) bool {
	l, ok := lock.(fileLock)
	if !ok {
		return false
	}
	if named, err := os.Stat(l.f.Name()); err != nil || !os.SameFile(named, l.info) {
		return true
	}
	raw, err := l.f.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { _, err = pread(int(fd), nil, 0) }) // ext4 still answers stat(2) after it has shut down
	}
	return errors.Is(err, syscall.EIO)
}

// StatFS is statfs(2).
func (OS) StatFS(name string) (Capacity, error) {
	c, err := statFS(name)
	return c, pathError("statfs", name, err)
}

// osFile is an *os.File with the calls package os lacks.
type osFile struct {
	*os.File
	raw syscall.RawConn // keeps the descriptor from being reused during a call
}

// SyncRange is sync_file_range(2) with SYNC_FILE_RANGE_WRITE.
func (f *osFile) SyncRange(off, n int64) error {
	return f.control("sync_file_range", func(fd int) error { return syncRange(fd, off, n) })
}

// WillNeed starts loading n bytes at off into the page cache, as POSIX_FADV_WILLNEED does. It is only advice, which files
// other than those of OS, and hosts other than Linux, ignore.
func WillNeed(f File, off, n int64) {
	if f, ok := f.(*osFile); ok {
		_ = f.control("fadvise", func(fd int) error { return willNeed(fd, off, n) })
	}
}

// Preallocate is fallocate(2) with FALLOC_FL_KEEP_SIZE; a file system without
// it is not an error.
func (f *osFile) Preallocate(off, n int64) error {
	err := f.control("fallocate", func(fd int) error { return preallocate(fd, off, n) })
	if Unsupported(err) {
		return nil
	}
	return err
}

// control runs call on the descriptor, and retries after EINTR.
func (f *osFile) control(op string, call func(fd int) error) error {
	var callErr error
	err := f.raw.Control(func(fd uintptr) {
		for callErr = syscall.EINTR; errors.Is(callErr, syscall.EINTR); {
			callErr = call(int(fd))
		}
	})
	if err != nil {
		return pathError(op, f.Name(), fs.ErrClosed)
	}
	return pathError(op, f.Name(), callErr)
}

// pathError names the file in err. A nil err stays nil.
func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}
