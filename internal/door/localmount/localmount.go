// Package localmount mounts a vfs.FS at a directory of this machine: by FUSE on Linux, and on macOS, which has no FUSE,
// through an NFS door of its own on a private socket.
//
// It owns: that choice, and the life of such an NFS mount. It must not know where the FS comes from. The NFS mount
// builds on every system, so that tests on Linux cover all of it but the kernel.
package localmount

import (
	"context"

	"github.com/strakefs/strake/internal/door/fuse"
)

// Options of Mount. An NFS mount ignores those that tune FUSE.
type Options struct {
	fuse.Options
	// Owner is the local user for whom FS acts whoever calls, as a user's session does; nil: FS checks each caller.
	Owner *uint32
}

// Server is a mounted FS. The methods are as those of fuse.Server. Safe for concurrent use.
type Server interface {
	// Hides reports whether the directory held files before.
	Hides() bool
	// Attached reports whether the FS can be reached at the directory.
	Attached() bool
	// Done is closed when the mount has ended.
	Done() <-chan struct{}
	// Settle returns when the kernel has been told of what other doors did before the call, where it can be told.
	Settle(ctx context.Context) error
	// Free unmounts, unless files are open there: fsapi.Busy.
	Free() error
	// Expire unmounts if nobody uses the mount, and reports whether it did.
	Expire() bool
	// Unmount ends the mount and releases everything, also after Free or Expire. Programs that still use it when ctx
	// ends are cut off.
	Unmount(ctx context.Context) error
}

// Mount mounts o.FS on o.Dir and serves it until Unmount. What a dead process left mounted there is unmounted first.
// fsapi.Busy where a live one has mounted it.
func Mount(o Options) (Server, error) { return mount(&o) }

// Prepare does what Mount does first: it unmounts what a dead process left on a directory, and makes one that is
// missing. fsapi.Busy where a live one has mounted it.
func Prepare(dir string) error { return prepare(dir) }
