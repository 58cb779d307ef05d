package local

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Clients on other machines have sessions (package vfs/session). What such a client wrote it keeps
// until it knows that it is durable, and writes again after a restart of the server. That must
// not undo what others wrote meanwhile:
//
//   - D12: bytes of a file that are not durable yet belong to one session. They become durable, and it is
//     stored that they are, before anybody else reads or changes the file.

// latest is the later of two times: what is written again does not take a ctime back.
func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// unsettled is what a session may write again to a file.
type unsettled struct {
	session fsapi.SessionID
	landed  fsapi.Landed
}

// errForeign says that another session's data must be settled first.
var errForeign = errors.New("another session's data is not durable yet")

// foreignLocked reports whether another session than s may write to n again. REQUIRES n.mu.
func (n *node) foreignLocked(s fsapi.SessionID) bool {
	return n.unsettled != nil && n.unsettled.session != s
}

// landedLocked notes a change of a session. at is where an append began; negative: it was none. REQUIRES
// n.mu, and that n is not foreign.
func (n *node) landedLocked(c *fsapi.Cred, d *vfs.DataCall, at int64) {
	if d == nil || d.Number == 0 {
		return
	}
	if n.unsettled == nil {
		n.unsettled = &unsettled{session: c.Call.Session}
	}
	l := &n.unsettled.landed
	l.Add(d.Number, d.Answered)
	if at >= 0 {
		l.Append, l.At = d.Number, at
	} else if l.Append < d.Answered {
		l.Append = 0
	}
}

// appendedLocked is the append that a leg may carry the beginning of. REQUIRES n.mu.
func (n *node) appendedLocked(pieces []piece) *unsettled {
	u := n.unsettled
	if u == nil || u.landed.Append == 0 {
		return nil
	}
	for i := range pieces {
		if pieces[i].end() > u.landed.At {
			return &unsettled{u.session, fsapi.Landed{Append: u.landed.Append, At: u.landed.At}}
		}
	}
	return nil
}

// handOver lets s read and change n: what another session wrote is made durable (D12).
func (fs *FS) handOver(ctx context.Context, n *node, s fsapi.SessionID) error {
	for {
		n.io.Lock()
		err := fs.handOverLocked(ctx, n, s)
		n.io.Unlock()
		if !errors.Is(err, vfs.ErrHolderEnds) || fs.closed.Load() {
			return err
		}
		select { // the other session ends when its calls have, which may wait for n.io
		case <-fs.o.Clock.After(endsSoon):
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the end of another session")
		}
	}
}

// HandOverAll makes durable what sessions wrote, and stores that it is: none of it is written twice when they repeat it.
func (fs *FS) HandOverAll(ctx context.Context) error {
	var all errgroup.Group
	all.SetLimit(handOvers)
	fs.names.nodes.each(func(n *node) {
		n.mu.RLock()
		foreign := n.foreignLocked(0)
		n.mu.RUnlock()
		if foreign {
			n.hold()
			all.Go(func() error {
				defer n.release()
				return fs.handOver(ctx, n, 0)
			})
		}
	})
	return all.Wait()
}

// handOvers is how many files are handed over at a time: they share flushes of the log.
const handOvers = 32

// endsSoon is how often it is looked whether a session has ended.
const endsSoon = 20 * time.Millisecond

// handOverLocked is handOver. REQUIRES n.io, exclusively.
func (fs *FS) handOverLocked(ctx context.Context, n *node, s fsapi.SessionID) error {
	n.mu.RLock()
	u := n.unsettled
	if !n.foreignLocked(s) {
		u = nil
	}
	n.mu.RUnlock()
	if u == nil {
		return nil
	}
	err := fs.writeback.flushNode(n)
	if errors.Is(err, fsapi.Lost) { // with who wrote it: its handles hear of that, and others find what there was before
		err = fs.writeback.flushNode(n)
	}
	if err != nil {
		return err
	}
	if !n.isGone() {
		if err := fs.saveShared(func(tx *meta.Tx) error { return tx.SetLanded(u.session, n.ino, u.landed) }); err != nil {
			return err
		}
		if err := fs.o.Meta.Sync(ctx); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unsettled = nil
	return nil
}

// Landed is what an inode holds of a session's changes, as stored.
func (fs *FS) Landed(ctx context.Context, s fsapi.SessionID, ino fsapi.Ino) (l fsapi.Landed, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		l, err = tx.Landed(s, ino)
		return err
	})
	return l, err
}

// Forget says that a session will not repeat its changes of an inode with numbers below one.
func (fs *FS) Forget(s fsapi.SessionID, ino fsapi.Ino, below uint64) {
	n := fs.names.nodes.peek(ino)
	if n == nil {
		return
	}
	defer n.release()
	n.mu.Lock()
	defer n.mu.Unlock()
	if u := n.unsettled; u != nil && u.session == s && u.landed.Within(below) {
		n.unsettled = nil
	}
}

// Keeps reports whether sessions must keep what they write to an inode until it is durable: not
// where its acknowledgement class promises nothing.
func (fs *FS) Keeps(ctx context.Context, ino fsapi.Ino) bool {
	if ino >= fsapi.VirtualIno {
		return false
	}
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return true
	}
	defer n.release()
	class, err := fs.inherited.effective(ctx, n)
	return err != nil || class.Ack != policy.AckAsync
}

// Commit makes everything durable that was written to an inode before the call, on this machine,
// whatever the class of the inode waits for besides. What is gone needs nothing.
func (fs *FS) Commit(ctx context.Context, ino fsapi.Ino) error {
	if n := fs.names.nodes.peek(ino); n != nil {
		defer n.release()
		return fs.writeback.syncHere(ctx, n)
	}
	return fs.o.Meta.Sync(ctx)
}

// Confirm returns when the changes of names and attributes are durable that answers about some
// inodes rest on (D9).
func (fs *FS) Confirm(ctx context.Context, inos ...fsapi.Ino) error {
	if fs.o.ReadOnly || fs.o.Meta.Durable(fs.o.Meta.LastSeq()) {
		return nil
	}
	for _, ino := range inos {
		if ino >= fsapi.VirtualIno || ino == 0 {
			continue
		}
		n := fs.names.nodes.peek(ino)
		if n == nil { // it was changed, and is in memory no more
			return fs.o.Meta.Sync(ctx)
		}
		n.mu.RLock()
		seq, pol := n.seq, n.pol
		n.mu.RUnlock()
		n.release()
		if !fs.o.Meta.Durable(seq) && (pol == nil || pol.Ack != policy.AckAsync) {
			return fs.o.Meta.Sync(ctx)
		}
	}
	return nil
}

// Durable reports whether the changes of an inode's names and attributes are durable, as far as that can be told at once.
func (fs *FS) Durable(ino fsapi.Ino) bool {
	n := fs.names.nodes.peek(ino)
	if n == nil {
		return false
	}
	defer n.release()
	n.mu.RLock()
	defer n.mu.RUnlock()
	return fs.o.Meta.Durable(n.seq) || n.pol != nil && n.pol.Ack == policy.AckAsync
}

// Reopen opens a file that a session had open when the server ended: nobody's permission is
// asked again, and it may have no name any more.
func (fs *FS) Reopen(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	flags &^= vfs.OpenTrunc | vfs.OpenExcl
	if ino >= fsapi.VirtualIno {
		return fs.Open(ctx, c, ino, flags)
	}
	n, err := fs.names.node(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.release()
	if n.typ != fsapi.TypeRegular {
		return nil, fsapi.Errorf(fsapi.Stale, "inode %d is not a regular file", ino)
	}
	n.ns.RLock()
	defer n.ns.RUnlock()
	if n.isGone() {
		return nil, errGone(ino)
	}
	f := fs.openNode(c, n, flags)
	fs.claims.warn(c, n, use{access: accessOf(flags)})
	n.mu.Lock()
	defer n.mu.Unlock()
	return f.handle(), nil
}

// RevokeLocks releases every lock of an inode that owners hold whose doors begin with a prefix.
func (fs *FS) RevokeLocks(ino fsapi.Ino, doors string) {
	if n := fs.names.nodes.peek(ino); n != nil { // else it has no locks, which hold it
		defer n.release()
		fs.locks.revoke(n, doors)
	}
}

// LockAwaited reports whether anybody waits for a lock of an inode now.
func (fs *FS) LockAwaited(ino fsapi.Ino) bool { return fs.locks.awaited(ino) }

// WasRead says that somebody read an inode whose bytes a session knows.
func (fs *FS) WasRead(ino fsapi.Ino) {
	if n := fs.names.nodes.peek(ino); n != nil {
		defer n.release()
		fs.writeback.accessed(n)
	}
}

// EndReclaim says that no session will open what it had open before (Options.Reclaim): files
// without names that nobody has open are released.
func (fs *FS) EndReclaim() error {
	if !fs.reclaiming.Swap(false) {
		return nil
	}
	fs.holders.restartGraces()
	if fs.readOnly() { // Thaw releases those of a frozen volume
		return nil
	}
	return fs.reclaimer.dropOrphans()
}
