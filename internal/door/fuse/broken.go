//go:build linux

package fuse

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// brokenFile replaces the file of a handle whose program relies on writes or locks that a restart has lost. It fails
// until the program opens the file again. Failing one fsync would not do: a database would read the older content
// meanwhile, or afterwards, and build on it.
type brokenFile struct {
	ino        fsapi.Ino
	file       vfs.File // nil: it is gone
	takesPages bool     // the kernel's dirty pages are still written to file (D33)
	err        error
}

var (
	errWritesLost = fsapi.Errorf(fsapi.Lost, "changes that had not been synced were lost in a crash: open the file again, and check it")
	errLocksLost  = fsapi.Errorf(fsapi.Lost, "the mount lost a lock during a restart, which another client may have had since: open the file again")
)

// breakOff replaces the file of f, which must not be in use. traits has mountstate.HandleBroken or HandleFenced.
func (f *fileHandle) breakOff(traits uint32) {
	b := brokenFile{ino: f.ino, file: f.file, takesPages: true, err: errWritesLost}
	if earlier, ok := f.file.(brokenFile); ok {
		b = earlier
	}
	if traits&mountstate.HandleFenced != 0 {
		b.takesPages, b.err = false, errLocksLost
	}
	if f.file = b; f.slot != nil {
		f.slot.Value.Traits.Or(traits)
	}
}

// failure returns the error of a broken handle, and otherwise nil.
func (f *fileHandle) failure() error {
	b, _ := f.file.(brokenFile)
	return b.err
}

// pageFile returns the file to which the kernel's dirty pages are written.
func (f *fileHandle) pageFile() vfs.File {
	if b, ok := f.file.(brokenFile); ok && b.takesPages {
		return b.file
	}
	return f.file
}

// Ino implements vfs.File.
func (b brokenFile) Ino() fsapi.Ino { return b.ino }

// Attr implements vfs.File.
func (b brokenFile) Attr(ctx context.Context) (fsapi.Attr, error) {
	if b.file == nil {
		return fsapi.Attr{}, b.err
	}
	return b.file.Attr(ctx)
}

// ReadAt implements vfs.File.
func (b brokenFile) ReadAt(context.Context, []byte, int64) (int, error) { return 0, b.err }

// WriteAt implements vfs.File.
func (b brokenFile) WriteAt(context.Context, []byte, int64) (int, error) { return 0, b.err }

// Truncate implements vfs.File.
func (b brokenFile) Truncate(context.Context, int64) error { return b.err }

// Flush implements vfs.File.
func (b brokenFile) Flush(ctx context.Context, owner vfs.LockOwner) error {
	if b.file != nil {
		_ = b.file.Flush(ctx, owner) // it releases the locks, and b.err matters more
	}
	return b.err
}

// Sync implements vfs.File.
func (b brokenFile) Sync(context.Context, bool) error { return b.err }

// Allocate implements vfs.File.
func (b brokenFile) Allocate(context.Context, vfs.AllocMode, int64, int64) error { return b.err }

// Seek implements vfs.File.
func (b brokenFile) Seek(context.Context, int64, bool) (int64, error) { return 0, b.err }

// CopyRange implements vfs.File.
func (b brokenFile) CopyRange(context.Context, int64, vfs.File, int64, int64) (int64, error) {
	return 0, b.err
}

// GetLock implements vfs.File.
func (b brokenFile) GetLock(context.Context, vfs.Lock) (vfs.Lock, error) { return vfs.Lock{}, b.err }

// SetLock implements vfs.File. It only releases locks, and reclaims those that the program has had.
func (b brokenFile) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	if b.file == nil || l.Type != vfs.LockNone && !l.Reclaim {
		return b.err
	}
	return b.file.SetLock(ctx, l, wait)
}

// Close implements vfs.File.
func (b brokenFile) Close() error {
	if b.file == nil {
		return nil
	}
	return b.file.Close()
}
