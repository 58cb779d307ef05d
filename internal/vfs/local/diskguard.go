package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// A guest caches the blocks of its disk, and reconnects by the disk's name. So no door but NBD may delete, rename, replace
// or shrink an attached disk, or write to an exclusive one (D19).

// diskChange is what a call would do to a disk.
type diskChange uint8

const (
	diskWrite   diskChange = iota // change some bytes in place
	diskReplace                   // take away its name or its content
)

// A client's disconnect returns before the server has seen it, so a refused call is repeated for a moment.
const (
	detachPolls    = 10
	detachInterval = 50 * time.Millisecond
)

// attachedError refuses a change of an attached disk. Its kind is fsapi.NotPermitted, as for a swap file: NFS and S3
// clients would retry fsapi.Busy for as long as the guest runs.
type attachedError struct{ error }

func (e attachedError) Unwrap() error { return e.error }

// describeUse completes a sentence about a disk that s uses.
func describeUse(s *disk.State) string {
	if s.Connected {
		return fmt.Sprintf("is in use by %v: detach it first ('strake nbd list' shows the disks in use)", s.Client)
	}
	return fmt.Sprintf("is in use by %v, which may reconnect: wait a minute, or run 'strake nbd release' for it", s.Client)
}

// check returns an attachedError if an attachment forbids c the change. The caller must not hold a node.mu.
func (t *diskTable) check(c *fsapi.Cred, ino fsapi.Ino, change diskChange) error {
	if !t.used.Load() || disk.IsDoor(c) || c.Call.Write.IsReplay() { // the previous server has admitted a replayed change
		return nil
	}
	for _, s := range t.users(ino) {
		if change == diskReplace || s.Exclusive {
			return attachedError{fsapi.Errorf(fsapi.NotPermitted, "an attached NBD disk cannot be changed, and this one %s", describeUse(&s))}
		}
	}
	return nil
}

// retryWhileAttached calls try until it returns no attachedError, for at most half a second.
func retryWhileAttached(ctx context.Context, try func() error) error {
	for polls := 0; ; polls++ {
		err := try()
		_, refused := errors.AsType[attachedError](err)
		if !refused || polls == detachPolls || clock.Sleep(ctx, clock.Real, detachInterval) != nil {
			return err
		}
	}
}

// checkContentChange returns an error unless c may change the content of n in this way.
func (fs *FS) checkContentChange(ctx context.Context, c *fsapi.Cred, n *node, change diskChange) error {
	if err := fs.checkMutable(ctx, n); err != nil {
		return err
	}
	return fs.disks.check(c, n.ino, change)
}

// checkDisks refuses a transaction that has taken the name or the content of an attached disk. It judges the result, so it
// covers every operation, including those of S3 versioning and the trash.
func (m *mutation) checkDisks() error {
	if !m.fs.disks.used.Load() {
		return nil
	}
	for _, u := range m.uses {
		if u.in == nil || u.created || u.nlink == 0 { // it had no name to lose
			continue
		}
		var err error
		switch {
		case !m.tookName(u) && !u.overwritten && !u.shrunk:
		case u.isDiskDir():
			err = m.checkDiskDir()
		default:
			err = m.fs.disks.check(m.c, u.ino, diskReplace)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isDiskDir reports whether the inode was disk.Dir when the transaction began.
func (u *inodeUse) isDiskDir() bool { return u.parent == fsapi.RootIno && u.name == disk.Dir }

// tookName reports whether the transaction has removed or renamed a name of an inode.
func (m *mutation) tookName(u *inodeUse) bool {
	switch in := u.in; {
	case in.Nlink == 0 || in.Parent != u.parent || in.Name != u.name:
		return true
	case in.Type != fsapi.TypeRegular || u.nlink == 1:
		return false
	}
	// The inode records only one of its hard links.
	return slices.ContainsFunc(m.x.tx.Changes(), func(c fsapi.Change) bool {
		return c.Ino == u.ino && (c.Kind == fsapi.ChangeRemove || c.Kind == fsapi.ChangeRename)
	})
}

// checkDiskDir returns an attachedError if a disk in disk.Dir is in use.
func (m *mutation) checkDiskDir() error {
	for _, ino := range m.fs.disks.inodes() {
		refusal := m.fs.disks.check(m.c, ino, diskReplace)
		if refusal == nil {
			continue
		}
		switch in, err := m.x.tx.Inode(ino); {
		case errors.Is(err, fsapi.Stale), err == nil && in.Nlink == 0: // it was removed by force
		case err != nil:
			return err
		default:
			return refusal
		}
	}
	return nil
}
