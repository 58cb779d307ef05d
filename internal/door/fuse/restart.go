package fuse

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Restart configures how a mount passes from one process to the next.
type Restart struct {
	// Timeout is how long programs wait for the next process. With 0 the mount ends with this one, and the other fields
	// are not needed.
	Timeout time.Duration
	// Volume identifies what is mounted, and as whom. A parked mount is resumed only with the same value.
	Volume string
	// Backend is the FS below any decorators.
	Backend Backend
	// Start is 1 more than the meta.Start.Number of a server that mounts its own volume, and 0 for a client. If no other
	// server has served since the last one, that one's locks and unsynced changes are restored.
	Start uint64
	// Exclusive means that every server of the store takes over the mounts, so a start in between has not served.
	Exclusive bool
	// Session is that of a client, and 0 for a server.
	Session fsapi.SessionID
	// LocksKept means that nobody else can have had the locks of a parked mount.
	LocksKept bool
}

// Backend tells which changes a crash of this process would lose. The methods are safe for concurrent use.
type Backend interface {
	// Committed returns nil while an inode has changes that are only buffered. Otherwise its result reports whether the
	// changes up to the call are durable by now. Neither blocks.
	Committed(ino fsapi.Ino) (isDurable func() bool)
	// Commit makes the changes of an inode durable, and leaves errors of write-back for the programs to hear of.
	Commit(ctx context.Context, ino fsapi.Ino) error
	// NeedsReplay returns false for an inode whose fsync makes nothing durable.
	NeedsReplay(ctx context.Context, ino fsapi.Ino) bool
	// Getattr is that of vfs.FS. It is called for every change, unless Options.Shared is set.
	Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error)
}

// VolumeIdentity returns a value for Restart.Volume, from the id of the store, the birth time of the volume's root, and the
// user that the mount acts as, if any.
func VolumeIdentity(store string, created time.Time, user string) string {
	return store + "\x00" + created.UTC().Format(time.RFC3339Nano) + "\x00" + user
}
