package pebble

import (
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/core/osfs"
)

// fsAdapter implements Pebble's vfs.FS on an osfs.FS.
type fsAdapter struct{ fs osfs.FS }

var _ vfs.FS = fsAdapter{}

func (a fsAdapter) open(name string, flag int) (vfs.File, error) {
	f, err := a.fs.OpenFile(name, flag, 0o600)
	if err != nil {
		return nil, err
	}
	if isWAL(name) && flag&os.O_RDWR != 0 {
		return &walFile{file: file{f}, fs: a.fs}, nil
	}
	return file{f}, nil
}

// Create implements vfs.FS. It always creates a new inode, so hard links to an old file are unaffected.
func (a fsAdapter) Create(name string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	if err := a.syncDirIfMarker(name); err != nil {
		return nil, err
	}
	const flags = os.O_RDWR | os.O_CREATE | os.O_EXCL
	f, err := a.open(name, flags)
	if os.IsExist(err) {
		if err := a.fs.Remove(name); err != nil && !os.IsNotExist(err) {
			return nil, err
		}
		return a.open(name, flags)
	}
	return f, err
}

// Link implements vfs.FS.
func (a fsAdapter) Link(from, to string) error { return a.fs.Link(from, to) }

// Open implements vfs.FS.
func (a fsAdapter) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if slices.Contains(opts, vfs.OpenOption(fromDevice{})) {
		f, err := a.open(name, os.O_RDONLY|osfs.NoCache)
		if err != nil {
			return nil, err
		}
		return &deviceFile{File: f}, nil
	}
	f, err := a.open(name, os.O_RDONLY)
	if err == nil {
		for _, o := range opts {
			o.Apply(f)
		}
	}
	return f, err
}

// OpenReadWrite implements vfs.FS.
func (a fsAdapter) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return a.open(name, os.O_RDWR|os.O_CREATE)
}

// OpenDir implements vfs.FS.
func (a fsAdapter) OpenDir(name string) (vfs.File, error) {
	return dirHandle{fs: a.fs, name: name}, nil
}

// Remove implements vfs.FS.
func (a fsAdapter) Remove(name string) error {
	if err := a.syncDirIfMarker(name); err != nil {
		return err
	}
	return a.fs.Remove(name)
}

// syncDirIfMarker syncs the directory before a marker file is created or removed. Pebble creates the marker's target,
// creates the new marker, removes the old one, and only then syncs. If the file system reorders these steps, a power
// cut leaves a dangling marker or none, and Pebble would treat the directory as empty.
func (a fsAdapter) syncDirIfMarker(name string) error {
	if !strings.HasPrefix(path.Base(name), markerPrefix) {
		return nil
	}
	return a.fs.SyncDir(path.Dir(name))
}

// RemoveAll implements vfs.FS.
func (a fsAdapter) RemoveAll(name string) error { return a.fs.RemoveAll(name) }

// Rename implements vfs.FS.
func (a fsAdapter) Rename(from, to string) error { return a.fs.Rename(from, to) }

// ReuseForWrite implements vfs.FS.
func (a fsAdapter) ReuseForWrite(from, to string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	if err := a.fs.Rename(from, to); err != nil {
		return nil, err
	}
	return a.open(to, os.O_RDWR)
}

// MkdirAll implements vfs.FS.
func (a fsAdapter) MkdirAll(name string, perm os.FileMode) error { return a.fs.MkdirAll(name, perm) }

// Lock implements vfs.FS.
func (a fsAdapter) Lock(name string) (io.Closer, error) { return a.fs.Lock(name) }

// List implements vfs.FS.
func (a fsAdapter) List(name string) ([]string, error) { return a.fs.ReadDir(name) }

// Stat implements vfs.FS.
func (a fsAdapter) Stat(name string) (vfs.FileInfo, error) {
	// Pebble looks for its obsolete files in the working directory, which may be in a mount that waits for this server.
	if strings.HasPrefix(name, "MANIFEST-") || strings.HasPrefix(name, "OPTIONS-") {
		return nil, os.ErrNotExist
	}
	return wrapFileInfo(a.fs.Stat(name))
}

// PathBase implements vfs.FS.
func (a fsAdapter) PathBase(p string) string { return path.Base(p) }

// PathJoin implements vfs.FS.
func (a fsAdapter) PathJoin(elem ...string) string { return path.Join(elem...) }

// PathDir implements vfs.FS.
func (a fsAdapter) PathDir(p string) string { return path.Dir(p) }

// GetDiskUsage implements vfs.FS.
func (a fsAdapter) GetDiskUsage(name string) (vfs.DiskUsage, error) {
	c, err := a.fs.StatFS(name)
	return vfs.DiskUsage{AvailBytes: uint64(c.Avail), TotalBytes: uint64(c.Total), UsedBytes: uint64(c.Total - c.Free)}, err
}

// Unwrap implements vfs.FS.
func (a fsAdapter) Unwrap() vfs.FS { return nil }

// file implements Pebble's vfs.File on an osfs.File.
type file struct{ osfs.File }

var _ vfs.File = file{}

// Stat implements vfs.File.
func (f file) Stat() (vfs.FileInfo, error) { return wrapFileInfo(f.File.Stat()) }

// SyncTo implements vfs.File. It starts write-back but does not guarantee durability.
func (f file) SyncTo(n int64) (bool, error) { return false, f.SyncRange(0, n) }

// Prefetch implements vfs.File. It relies on the kernel's read-ahead.
func (f file) Prefetch(int64, int64) error { return nil }

// dirHandle is a directory opened to be synced.
type dirHandle struct {
	vfs.File // nil: a directory is neither read nor written
	fs       osfs.FS
	name     string
}

func (d dirHandle) Sync() error                  { return d.fs.SyncDir(d.name) }
func (d dirHandle) SyncData() error              { return d.Sync() }
func (d dirHandle) SyncTo(int64) (bool, error)   { return false, nil }
func (d dirHandle) Close() error                 { return nil }
func (d dirHandle) Stat() (vfs.FileInfo, error)  { return wrapFileInfo(d.fs.Stat(d.name)) }
func (d dirHandle) Fd() uintptr                  { return vfs.InvalidFd }
func (d dirHandle) Prefetch(int64, int64) error  { return nil }
func (d dirHandle) Preallocate(_, _ int64) error { return nil }

// fileInfo adds a dummy DeviceID, which Pebble uses only for its default file system.
type fileInfo struct{ os.FileInfo }

func (fileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }

func wrapFileInfo(fi os.FileInfo, err error) (vfs.FileInfo, error) {
	if err != nil {
		return nil, err
	}
	return fileInfo{fi}, nil
}
