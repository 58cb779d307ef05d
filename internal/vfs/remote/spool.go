package remote

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Spool keeps the changes that an FS has acknowledged when its session cannot deliver them (D33). Its methods must be
// safe for concurrent use. Only Deliver may block.
type Spool interface {
	// Adopt takes charge of changes, which the FS then forgets. It must not call the FS.
	Adopt(changes []UnsavedInode, cause error)
	// Pending reports whether any adopted change is undelivered.
	Pending() bool
	// Delays returns nil unless all calls should wait for a delivery. The channel is closed when it is time to ask again.
	Delays() <-chan struct{}
	// Deliver returns when the adopted changes of ino, or all if it is 0, are durable or on record in Losses.
	Deliver(ctx context.Context, ino fsapi.Ino) error
	// Covers reports whether a closed file may be left to it. If not, Flush waits for the server.
	Covers() bool
}

// spooled reports whether the changes outlive the session. They then need the version that they were made against.
func (s *Unsaved) spooled() bool { return s.fs.o.Spool != nil }

// uncovered reports whether this is a mount whose spool cannot keep changes at present. Those that no close follows must
// then be durable when they return.
func (s *Unsaved) uncovered() bool { return s.spooled() && !s.fs.o.Spool.Covers() }

// deliver is Spool.Deliver, if there is a spool.
func (s *Unsaved) deliver(ctx context.Context, ino fsapi.Ino) error {
	if !s.spooled() {
		return nil
	}
	return s.fs.o.Spool.Deliver(ctx, ino)
}

// awaitTurn is awaitLink for a call, which must come after the changes that an earlier session has left.
func (fs *FS) awaitTurn(ctx context.Context, lost *link, d *deadline) (*link, error) {
	for {
		l, err := fs.awaitLink(ctx, lost, d)
		if err != nil || fs.o.Spool == nil || ctx == fs.ctx {
			return l, err
		}
		progress := fs.o.Spool.Delays()
		if progress == nil {
			return l, nil
		}
		if err := fs.waitOrPoll(ctx, progress); err != nil {
			return nil, err
		}
	}
}

// handOver takes the uncommitted writes of some inodes out of the session, and with them the backlog if it builds on
// them or all is set. No batch may be in flight.
func (s *Unsaved) handOver(inodes []*inode, all bool, cause error) {
	d := &s.fs.dirLease
	d.mu.Lock()
	defer d.mu.Unlock()
	buildsOn := slices.ContainsFunc(inodes, func(i *inode) bool { return d.backlog.newest[i.ino] != 0 })
	s.handOverLocked(inodes, all || buildsOn, cause)
}

// handOverLocked gives changes to the spool. The session of a door has none: it has made closed files durable, and
// reports the rest as lost to clients that still have them. REQUIRES dirLease.mu.
func (s *Unsaved) handOverLocked(inodes []*inode, withBacklog bool, cause error) {
	fs := s.fs
	list, writes := s.listLocked(inodes, withBacklog)
	err := fsapi.Errorf(fsapi.Lost, "changes that were not synced did not reach the server: %s", cause.Error())
	// This comes first: a call that finds no write in the session must find it there.
	switch {
	case len(list) == 0:
	case s.spooled():
		fs.o.Spool.Adopt(list, cause)
	default:
		s.recordLost(list, err)
		for i, listed := range writes {
			fs.lossReports.add(i.ino, listed)
			fs.keepAsCopy(i.ino, listed)
		}
	}
	for i, listed := range writes {
		i.forgetWrites(listed)
	}
	if withBacklog {
		fs.dirLease.clearBacklogLocked(err)
	}
}

func (s *Unsaved) recordLost(list []UnsavedInode, err error) {
	isDoor := !s.fs.o.DirLeases && !s.fs.forReplay // a replay learns of its losses by SyncInode
	for _, u := range list {
		s.fs.o.Log.Warn("a file lacks changes that were not synced", "inode", u.Ino, "err", err)
		s.fs.Losses.Record(Loss{Ino: u.Ino, Err: err, Content: len(u.Writes) > 0, Kept: isDoor})
		for _, name := range u.Names {
			s.fs.Losses.Record(Loss{Ino: name.Dir, Err: err})
		}
	}
}

// forgetWrites frees uncommitted writes, given in order, for which the session is no longer responsible.
func (i *inode) forgetWrites(writes []*pendingWrite) {
	i.fs.mu.Lock()
	defer i.fs.mu.Unlock()
	i.mu.Lock()
	i.uncommitted = slices.DeleteFunc(i.uncommitted, func(k *pendingWrite) bool {
		_, listed := searchWrites(writes, k.Seq)
		if listed {
			i.fs.replay.release(int64(len(k.data)))
		}
		return listed
	})
	i.baseKnown, i.handedOver = false, i.fs.Unsaved.spooled()
	i.mu.Unlock()
	i.forgetIfUnusedLocked()
}

// followSpool delays a write until the spool has delivered the earlier ones, and learns the version that they have left.
func (i *inode) followSpool(ctx context.Context) error {
	if err := i.fs.Unsaved.deliver(ctx, i.ino); err != nil {
		return err
	}
	i.mu.Lock()
	handedOver := i.handedOver
	i.mu.Unlock()
	if !handedOver {
		return nil
	}
	a, err := i.fs.Getattr(ctx, i.ino)
	if err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.handedOver {
		i.setBaseLocked(&a)
		i.handedOver = false
	}
	return nil
}

// OpenReplaySession opens a second session with the same volume, for the spool. Calls that wait for the spool hold
// byte ranges and buffer space in the first. The handles of the new session end with it, so that a replay leaves no gap.
func (fs *FS) OpenReplaySession(ctx context.Context) (*FS, error) {
	o := &fs.o
	replay := newFS(Options{
		Dial: o.Dial, IdleTimeout: o.IdleTimeout, Volume: o.Volume, Host: o.Host, Dir: o.Dir + " (unsent files)", Version: o.Version,
		SelectiveNotices: true, LocalUser: o.LocalUser, MemoryScale: o.MemoryScale / 4, Soft: o.Soft, SinceBoot: o.SinceBoot, Clock: o.Clock,
	})
	fs.mu.Lock()
	replay.volumeID, replay.volumeCreated, replay.forReplay = fs.volumeID, fs.volumeCreated, true
	fs.mu.Unlock()
	return replay.start(ctx)
}

var errOutage = fsapi.Errorf(fsapi.Lost, "the connection broke, and other clients may have changed the file meanwhile")

// OpenUntilOutage opens a file for the writes of a replay. Once the connection has broken, the handle fails with
// fsapi.Lost and resends no call, even if the session survives.
func (fs *FS) OpenUntilOutage(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.File, error) {
	connections := fs.Presence.Connections()
	f, _, err := fs.openAtServer(ctx, c, ino, vfs.OpenWrite, firstRead{})
	if err != nil {
		return nil, err
	}
	f.(*file).endsWithLink.Store(true)
	if fs.Presence.Connections() != connections { // the attributes in the reply may be from before the outage
		_ = f.Close()
		return nil, errOutage
	}
	return f, nil
}

// endInterruptedHandlesLocked precedes the first call on a new connection. REQUIRES FS.mu.
func (fs *FS) endInterruptedHandlesLocked() {
	for _, f := range fs.files {
		if f.endsWithLink.Load() {
			f.fatalErr.Store(new(errOutage))
		}
	}
}
