// Package localmount mounts a vfs.FS at a directory of this machine: by FUSE on Linux, and on macOS, which has no FUSE,
// through an NFS door of its own on a private socket.
//
// The package owns that choice, the lifecycle of the NFS mount, and the list of this process's mounts. It must not
// know where the FS comes from.
// The NFS mount builds on every system, so that tests on Linux cover everything except the macOS kernel.
package localmount

import (
	"context"

	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/door/nfs"
)

// Options of Mount. An NFS mount ignores those that tune FUSE.
type Options struct {
	fuse.Options
	// Owner is set if FS acts as one local user regardless of the caller, as a user's session does. If it is
	// nil, FS checks the permissions of each caller.
	Owner *uint32
	// Volume is the name by which WriteBackVolume selects the mount. It is empty for the mount of a session.
	Volume string
}

// Spool is an optional interface of Options.FS, for a session that can lose its server. An NFS mount needs it, because
// the kernel keeps dirty pages through an outage.
type Spool interface {
	nfs.Spool
	// TrackPageCache is called before the mount. writeBack sends the kernel's dirty pages, and ctx ends with the mount.
	TrackPageCache(ctx context.Context, writeBack func(context.Context) error)
}

// Server is a mounted FS. Its methods behave like those of fuse.Server. It is safe for concurrent use.
type Server interface {
	Restartable
	// Hides reports whether the directory held files before.
	Hides() bool
	// Attached reports whether the FS can be reached at the directory.
	Attached() bool
	// Done is closed when the mount has ended.
	Done() <-chan struct{}
	// Settle waits until the kernel's caches reflect the earlier changes of other doors. It does nothing for NFS.
	Settle(ctx context.Context) error
	// Sync is the mount's barrier (D33). It writes back the kernel's dirty and mapped pages, and then calls
	// vfs.FS.Syncfs. It waits for an unreachable server until ctx ends. It may be called after the mount has ended.
	Sync(ctx context.Context) error
	// WriteBack is the first half of Sync. It gives up if the FS stalls.
	WriteBack(ctx context.Context) error
	// Free unmounts the directory, or returns fsapi.Busy if files are open there.
	Free() error
	// Expire unmounts the directory if it is unused, and reports whether it did.
	Expire() bool
	// Unmount ends the mount and releases everything, also after Free or Expire. Programs that still use it when ctx
	// ends are cut off, after their dirty pages have been passed to the FS. If that fails, the mount ends with
	// fsapi.Lost. The caller makes the data durable, by Sync or by closing the FS.
	Unmount(ctx context.Context) error
}

// Mount prepares o.Dir as Prepare does, mounts o.FS on it, and serves it until Unmount.
func Mount(o Options) (Server, error) {
	s, err := mount(&o)
	if err != nil {
		return nil, err
	}
	return process.add(s, &o), nil
}

// Prepare removes a dead or parked mount from dir, and creates dir if it is missing. It returns
// fsapi.Busy if a live process has mounted a volume there.
func Prepare(dir string) error { return prepare(dir) }
