package remote

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Succession passes a mount's session from one process to the next. Safe for concurrent use.
type Succession struct{ fs *FS }

// The states of FS.succession until Succession.End.
const (
	successionPending = iota + 1
	successionBroken  // the server has stopped keeping the locks, so others may have had them
)

// Succession returns that of the FS.
func (fs *FS) Succession() Succession { return Succession{fs} }

// Session returns the session's id, for the next Options.Predecessor, and the birth time of its volume's root. Both are zero
// before the first connection. It makes no call.
func (s Succession) Session() (id fsapi.SessionID, volumeCreated time.Time) {
	s.fs.mu.Lock()
	defer s.fs.mu.Unlock()
	return s.fs.session, s.fs.volumeCreated
}

// Pending reports whether the server keeps the locks and unlinked files of Options.Predecessor. The caller must then open
// those files with vfs.OpenReclaim, take the locks with vfs.Lock.Reclaim, and call End, within seconds. Other clients may be
// waiting meanwhile, and no change may be made.
func (s Succession) Pending() bool { return s.fs.succession.Load() == successionPending }

// End lets the server release what was not reclaimed.
func (s Succession) End(ctx context.Context) error {
	if s.fs.succession.Swap(0) == 0 {
		return nil
	}
	return s.fs.call(ctx, message.OpReclaimed, &message.Empty{}, &message.Empty{})
}

// check refuses a lock that the server has granted, if it was to continue one that was not kept until then (D13).
func (s Succession) check(l *vfs.Lock) error {
	if l.Reclaim && s.fs.succession.Load() == successionBroken {
		return fsapi.Errorf(fsapi.Lost, "the server has not kept the locks of the mount's last process")
	}
	return nil
}

// HasOpenFiles reports whether a successor would have files to reclaim.
func (s Succession) HasOpenFiles() bool {
	s.fs.mu.Lock()
	defer s.fs.mu.Unlock()
	return len(s.fs.files) > 0
}

// Expect makes Close leave the session at the server, with its files and locks, for a successor.
func (s Succession) Expect() { s.fs.expectsSuccessor.Store(true) }

// noteLockLoss calls Options.OnLockLoss.
func (fs *FS) noteLockLoss(session fsapi.SessionID) {
	if fs.o.OnLockLoss != nil {
		fs.o.OnLockLoss(session)
	}
}

// Holds reports whether the FS has changes of an inode that the server may not have made durable.
func (s *Unsaved) Holds(ino fsapi.Ino) bool {
	d := &s.fs.dirLease
	d.mu.Lock()
	defer d.mu.Unlock()
	i := findInode(s.fs, ino)
	return d.backlog.newest[ino] != 0 || i != nil && !i.oldestUncommitted().IsZero()
}
