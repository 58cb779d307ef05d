package mount

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/vfs/offline"
)

// mountedFS is the FS that the kernel's mount serves.
type mountedFS struct{ *offline.FS }

var _ localmount.Spool = mountedFS{}

// onlyPagesKey marks the context of a localmount.Server.Sync that must not call the server's Syncfs.
type onlyPagesKey struct{}

// Syncfs implements vfs.FS.
func (fs mountedFS) Syncfs(ctx context.Context) error {
	if ctx.Value(onlyPagesKey{}) != nil {
		return nil
	}
	return fs.FS.Syncfs(ctx)
}

// CheckIntact implements fuse.LossRecord.
func (fs mountedFS) CheckIntact(ctx context.Context) error {
	if ctx.Value(onlyPagesKey{}) != nil { // Commit reports the loss, after it has saved the other files
		return nil
	}
	return fs.CheckPages()
}

// barrier writes the kernel's pages back, and makes all changes of the mount durable. The session must be open. It
// ends with Commit instead of Syncfs, which would need the server even if everything is saved, and would consume the
// error that a program's fsync must get.
func (m *remoteMount) barrier(ctx context.Context) error {
	if err := m.server.Sync(context.WithValue(ctx, onlyPagesKey{}, true)); err != nil {
		return err
	}
	if err := m.fs.Commit(ctx); err != nil {
		return err
	}
	return m.orphans.flush(ctx)
}

// sync calls barrier. If the mount is ending, it returns the result of that instead.
func (m *remoteMount) sync(ctx context.Context) error {
	if err := m.syncUnlessClosing(ctx); m.closing.Err() == nil {
		return err
	}
	select {
	case <-m.ended:
		return m.err
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the end of the mount")
	}
}

func (m *remoteMount) syncUnlessClosing(ctx context.Context) error {
	m.syncs.RLock()
	defer m.syncs.RUnlock()
	if m.syncs.closed {
		return fsapi.Closed
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.closing, cancel)()
	return m.barrier(ctx)
}
