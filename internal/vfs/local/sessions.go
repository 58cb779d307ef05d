package local

import (
	"context"
	"errors"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// A remote client has a session (package door/session). It keeps its writes until they are durable, and replays them
// after a server restart. A replay must not overwrite later writes of other clients:
//
//   - D12: the non-durable bytes of a file belong to one session. Before any other caller reads or changes the file,
//     those bytes become durable, together with a record that stops their replay.

// nextCtime returns the ctime after a buffered change at a time. It never goes back, as a replayed write would have it. While
// the clock is behind, it still moves, since backup programs and NFSv3 clients take an equal ctime for an unchanged file.
func nextCtime(v *volume, ctime, at time.Time) time.Time {
	if at.Before(ctime) && v.now().Before(ctime) {
		return ctime.Add(time.Nanosecond)
	}
	return maxTime(ctime, at)
}

// maxTime returns the later time.
func maxTime(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// replayableWrites identifies the calls on a file that one session may still replay.
type replayableWrites struct {
	session fsapi.SessionID
	applied fsapi.AppliedWrites
}

// errOtherSession reports that the caller must call syncOtherSession first (D12).
var errOtherSession = errors.New("another session's data is not durable yet")

// ownedByOtherLocked reports whether a session other than s may replay writes to n. REQUIRES n.mu.
func (n *node) ownedByOtherLocked(s fsapi.SessionID) bool {
	return n.replayable != nil && n.replayable.session != s
}

// recordAppliedLocked records that a session's call was applied to n. appendOff is negative unless it was an append.
// REQUIRES n.mu, and that no other session owns n.
func (n *node) recordAppliedLocked(c *fsapi.Cred, appendOff int64) {
	d := &c.Call.Write
	if d.Seq == 0 {
		return
	}
	if n.replayable == nil {
		n.replayable = &replayableWrites{session: c.Call.Session}
	}
	l := &n.replayable.applied
	l.Add(d.Seq, d.AckedBelow)
	if appendOff >= 0 {
		l.AppendSeq, l.AppendOff = d.Seq, appendOff
	} else if l.AppendSeq < d.AckedBelow {
		l.AppendSeq = 0
	}
}

// lastAppendInLocked returns the session's last append if pieces may contain part of it, or nil. REQUIRES n.mu.
func (n *node) lastAppendInLocked(pieces []flushPiece) *replayableWrites {
	u := n.replayable
	if u == nil || u.applied.AppendSeq == 0 {
		return nil
	}
	for i := range pieces {
		if pieces[i].end() > u.applied.AppendOff {
			return &replayableWrites{u.session, fsapi.AppliedWrites{AppendSeq: u.applied.AppendSeq, AppendOff: u.applied.AppendOff}}
		}
	}
	return nil
}

// syncOtherSession makes another session's writes to n durable, so that s may read and change it (D12).
func (fs *FS) syncOtherSession(ctx context.Context, n *node, s fsapi.SessionID) error {
	for {
		err := fs.awaitStorage(ctx, syncCall, func(ctx context.Context) error {
			n.io.Lock()
			defer n.io.Unlock()
			return fs.syncOtherSessionLocked(ctx, n, s)
		})
		if !errors.Is(err, vfs.ErrSessionEnding) || fs.closed.Load() {
			return err
		}
		select { // the other session ends after its calls, which may be waiting for n.io
		case <-fs.o.Clock.After(sessionEndPoll):
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the end of another session")
		}
	}
}

// SyncSessionWrites makes the writes of all sessions durable and records them as applied, so that none is replayed.
func (fs *FS) SyncSessionWrites(ctx context.Context) error {
	var all errgroup.Group
	all.SetLimit(sessionSyncConcurrency)
	fs.names.nodes.forEach(func(n *node) {
		n.mu.RLock()
		replayable := n.ownedByOtherLocked(0)
		n.mu.RUnlock()
		if replayable {
			n.pin()
			all.Go(func() error {
				defer n.unpin()
				return fs.syncOtherSession(ctx, n, 0)
			})
		}
	})
	return all.Wait()
}

// sessionSyncConcurrency is how many files SyncSessionWrites syncs at a time: they share syncs of the log.
const sessionSyncConcurrency = 32

// sessionEndPoll is how often syncOtherSession checks whether a closing session has ended.
const sessionEndPoll = 20 * time.Millisecond

// syncOtherSessionLocked is syncOtherSession. REQUIRES n.io, exclusively.
func (fs *FS) syncOtherSessionLocked(ctx context.Context, n *node, s fsapi.SessionID) error {
	n.mu.RLock()
	u := n.replayable
	if !n.ownedByOtherLocked(s) {
		u = nil
	}
	n.mu.RUnlock()
	if u == nil {
		return nil
	}
	err := flushInterruptibly(ctx, &fs.writeback, n)
	if errors.Is(err, fsapi.Lost) { // the writer is lost too: open handles report the error, and others see the earlier content
		err = flushInterruptibly(ctx, &fs.writeback, n)
	}
	if err != nil {
		return err
	}
	if !n.isGone() {
		if err := fs.updateSharedEvenIfFrozen(func(tx *meta.Tx) error { return tx.SetAppliedWrites(u.session, n.ino, u.applied) }); err != nil {
			return err
		}
		if err := fs.o.Meta.Sync(ctx); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.replayable = nil
	return nil
}

// AppliedWrites returns the stored record of which calls of a session an inode already contains.
func (fs *FS) AppliedWrites(ctx context.Context, s fsapi.SessionID, ino fsapi.Ino) (l fsapi.AppliedWrites, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		l, err = tx.AppliedWrites(s, ino)
		return err
	})
	return l, err
}

// ForgetWrites records that a session will not replay its calls on ino with numbers less than below.
func (fs *FS) ForgetWrites(s fsapi.SessionID, ino fsapi.Ino, below uint64) {
	n := fs.names.nodes.pinCached(ino)
	if n == nil {
		return
	}
	defer n.unpin()
	n.mu.Lock()
	defer n.mu.Unlock()
	if u := n.replayable; u != nil && u.session == s && u.applied.AllBelow(below) {
		n.replayable = nil
	}
}

// NeedsReplay reports whether sessions must keep their writes to ino until they are durable. With ack=async they need not.
func (fs *FS) NeedsReplay(ctx context.Context, ino fsapi.Ino) bool {
	if ino >= fsapi.FirstVirtualIno {
		return false
	}
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return true
	}
	defer n.unpin()
	pol, err := fs.inherited.policyOf(ctx, n)
	return err != nil || pol.Ack != policy.AckAsync
}

// Commit makes all earlier writes to ino locally durable, whatever its ack policy. It succeeds for a deleted inode.
func (fs *FS) Commit(ctx context.Context, ino fsapi.Ino) error {
	if n := fs.names.nodes.pinCached(ino); n != nil {
		defer n.unpin()
		var local policy.Policy
		if pol := cachedPolicy(n); pol != nil {
			local.Copies = pol.Copies
		}
		return awaitSync(ctx, &fs.volume, &local, func(ctx context.Context) error { return fs.writeback.syncLocal(ctx, n) })
	}
	return syncMetadata(ctx, &fs.volume)
}

// Committed returns nil while ino has changes that are only buffered. Otherwise its result reports whether the changes up
// to the call are durable by now. Neither blocks.
func (fs *FS) Committed(ino fsapi.Ino) (isDurable func() bool) {
	if n := fs.names.nodes.pinCached(ino); n != nil {
		defer n.unpin()
		n.mu.RLock()
		defer n.mu.RUnlock()
		if !n.gone && n.isModifiedLocked() {
			return nil
		}
	}
	seq := fs.o.Meta.LastSeq()
	return func() bool { return fs.o.Meta.IsDurable(seq) }
}

// AwaitDurable blocks until earlier changes to the names and attributes of inos are durable. Call it before replying
// with them, so that a failover cannot take the reply back (D9). A store in a full bucket replies anyway, or nothing could be deleted.
func (fs *FS) AwaitDurable(ctx context.Context, inos ...fsapi.Ino) error {
	if fs.o.ReadOnly || fs.o.Meta.IsDurable(fs.o.Meta.LastSeq()) {
		return nil
	}
	for _, ino := range inos {
		if ino >= fsapi.FirstVirtualIno || ino == 0 {
			continue
		}
		n := fs.names.nodes.pinCached(ino)
		if n == nil { // evicted, so its last change is unknown
			return meta.IgnoreQueued(syncMetadata(ctx, &fs.volume))
		}
		n.mu.RLock()
		seq, pol := n.seq, n.policy
		n.mu.RUnlock()
		n.unpin()
		if !fs.o.Meta.IsDurable(seq) && (pol == nil || pol.Ack != policy.AckAsync) {
			return meta.IgnoreQueued(syncMetadata(ctx, &fs.volume))
		}
	}
	return nil
}

// AwaitLookup is AwaitDurable for the result of a lookup in dir, which is found, or 0 for a missing name. It does not wait for
// the creation of other names.
func (fs *FS) AwaitLookup(ctx context.Context, dir, found fsapi.Ino) error {
	if d := fs.names.nodes.pinCached(dir); d != nil {
		d.mu.RLock()
		onlyGrew := d.seq == d.grownTo && fs.o.Meta.IsDurable(d.grownFrom)
		d.mu.RUnlock()
		if d.unpin(); onlyGrew {
			return fs.AwaitDurable(ctx, found)
		}
	}
	return fs.AwaitDurable(ctx, dir, found)
}

// IsDurable reports, without blocking, whether AwaitDurable is known to be unnecessary for ino.
func (fs *FS) IsDurable(ino fsapi.Ino) bool {
	n := fs.names.nodes.pinCached(ino)
	if n == nil {
		return false
	}
	defer n.unpin()
	n.mu.RLock()
	defer n.mu.RUnlock()
	return fs.o.Meta.IsDurable(n.seq) || n.policy != nil && n.policy.Ack == policy.AckAsync
}

// Reopen opens a file that a session had open at the previous server. It checks no permissions, and the file may be unlinked.
func (fs *FS) Reopen(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	flags &^= vfs.OpenTrunc | vfs.OpenExcl
	if ino >= fsapi.FirstVirtualIno {
		return fs.Open(ctx, c, ino, flags)
	}
	n, err := fs.names.pinNode(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	if n.typ != fsapi.TypeRegular {
		return nil, fsapi.Errorf(fsapi.Stale, "inode %d is not a regular file", ino)
	}
	n.ns.RLock()
	defer n.ns.RUnlock()
	if n.isGone() {
		return nil, errGone(ino)
	}
	f := fs.openNode(c, n, flags)
	fs.claims.recallNoWait(c, n, fileUse{access: shareAccess(flags)})
	n.mu.Lock()
	defer n.mu.Unlock()
	return f.wrapIfStable(), nil
}

// RevokeLocks releases every lock on ino whose LockOwner.Door begins with doorPrefix.
func (fs *FS) RevokeLocks(ino fsapi.Ino, doorPrefix string) {
	fs.locks.revoke(ino, func(door string) bool { return strings.HasPrefix(door, doorPrefix) })
}

// HasLockWaiters reports whether a request is waiting for a lock on ino.
func (fs *FS) HasLockWaiters(ino fsapi.Ino) bool { return fs.locks.hasWaiters(ino) }

// TouchAtime updates the access time after a client has read ino from its cache.
func (fs *FS) TouchAtime(ino fsapi.Ino) {
	if n := fs.names.nodes.pinCached(ino); n != nil {
		defer n.unpin()
		fs.writeback.touchAtime(n)
	}
}

// EndGrace ends the period in which sessions reopen their files (Options.StartInGrace), and deletes the unlinked files
// that none has reopened.
func (fs *FS) EndGrace() error {
	if !fs.reclaiming.Swap(false) {
		return nil
	}
	fs.nfsClients.restartGracePeriods()
	if fs.readOnly() { // Thaw releases those of a frozen volume
		return nil
	}
	return fs.reclaimer.dropOrphans()
}
