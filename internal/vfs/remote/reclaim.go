package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// reclaim restores the FS's state at a restarted server: NFSv4 clients, handles, locks, uncommitted writes and deferred
// changes. If the old session has ended, others may have taken the locks and changed the files. Then it only reopens
// the handles, and hands the changes over to the spool, as it does with writes that the server refuses (D13, D33).
func (fs *FS) reclaim(l *link, ended bool) error {
	fs.mu.Lock()
	files, dirs := slices.Collect(maps.Values(fs.files)), slices.Collect(maps.Values(fs.dirs))
	fs.mu.Unlock()
	inodes := fs.allInodes()
	if ended {
		fs.onSessionEnded(inodes)
	}
	b := &reclaimer{l: l}
	fs.nfsClients.resume(b, ended) // first, so that reclaimed locks are attributed to them
	fs.nfsClients.evictLost(fs)
	forEachParallel(files, func(f *file) { b.reopenFile(f) })
	forEachParallel(dirs, func(d *dir) {
		b.callBestEffort(message.OpReopen, &message.Reopen{Handle: d.handle, Token: d.token}) // else it was removed
	})
	forEachParallel(inodes, func(i *inode) { b.reclaimInode(i) })
	if err := b.linkError(); err != nil {
		return err
	}
	if len(b.refused) > 0 {
		fs.Unsaved.handOver(b.refused, false, b.refusal)
	}
	b.reportLosses(fs)
	if err := fs.dirLease.replay(l); err != nil {
		return err
	}
	if !fs.Succession().Pending() { // else there is more to reclaim, until Succession.End
		b.callBestEffort(message.OpReclaimed, &message.Empty{})
	}
	return b.linkError()
}

// maxParallelCalls is how many files are reclaimed or committed at a time.
const maxParallelCalls = 32

func forEachParallel[T any](list []T, fn func(T)) {
	var wg sync.WaitGroup
	sem := make(chan struct{}, maxParallelCalls)
	for _, x := range list {
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			fn(x)
		})
	}
	wg.Wait()
}

func (fs *FS) onSessionEnded(inodes []*inode) {
	cause := fsapi.Errorf(fsapi.Lost, "the server ended this mount's session after a timeout")
	fs.dirLease.onSessionEnded()
	fs.Unsaved.handOver(inodes, true, cause) // while it is known which writes were made under locks
	for _, i := range inodes {
		i.loseLocks()
		if fs.forReplay {
			fs.Losses.FailHandles(i.ino, cause)
		}
	}
	fs.fenceDependents(everyInode)
	fs.lockHolders.reset()
}

// reclaimer makes calls on a link that is not published yet.
type reclaimer struct {
	l   *link
	mu  sync.Mutex
	err error // the link is broken; guarded by mu

	refused []*inode // whose writes could not be replayed; guarded by mu
	refusal error    // of one of them; guarded by mu
}

func (r *reclaimer) linkError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *reclaimer) call(op uint16, q message.Message, data []byte) error {
	_, err := r.ask(op, q, data)
	return err
}

// ask is call, and returns the reply.
func (r *reclaimer) ask(op uint16, q message.Message, data []byte) ([]byte, error) {
	if err := r.linkError(); err != nil {
		return nil, err
	}
	reply, _, err := r.l.connFor(op).Call(context.Background(), op, message.Marshal(q), data, nil)
	if errors.Is(err, rpc.ErrBroken) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.err = err
	}
	return reply, err
}

func (r *reclaimer) callBestEffort(op uint16, q message.Message) { _ = r.call(op, q, nil) }

// reopenFile reopens a handle by its token. If that fails, for example because the file was removed, the handle becomes
// fsapi.Stale.
func (r *reclaimer) reopenFile(f *file) {
	if f.creator != nil && f.token == nil { // the backlog opens it
		return
	}
	f.stableAtServer.Store(false)
	err := r.call(message.OpReopen, &message.Reopen{Handle: f.handle, Token: f.token}, nil)
	if err != nil && r.linkError() == nil {
		err = fsapi.Wrap(fsapi.Stale, err, "open a file again after a restart of the server")
		f.fatalErr.CompareAndSwap(nil, &err)
	}
}

// reclaimInode reclaims a file's locks, and replays its uncommitted writes in order.
func (r *reclaimer) reclaimInode(i *inode) {
	i.mu.Lock()
	locks, writes, token := slices.Clone(i.locks.held), slices.Clone(i.uncommitted), i.token
	acked := i.ackedBelowLocked()
	i.resentAt = i.nextSeq
	i.mu.Unlock()
	for _, h := range locks {
		r.reclaimLock(i, h)
	}
	if len(writes) == 0 {
		return
	}
	handle, err := uint64(0), error(nil)
	if token != nil {
		handle = i.fs.newHandle()
		err = r.reopenForReplay(i, handle, token)
		defer r.callBestEffort(message.OpClose, &message.Range{Handle: handle})
	}
	for _, k := range writes {
		if err != nil {
			break
		}
		d := k.WriteSeq
		d.AckedBelow = min(acked, d.Seq)
		switch {
		case k.set != nil:
			err = r.call(message.OpSetattr, &message.Setattr{Cred: k.cred, Ino: i.ino, Set: *k.set, Data: d}, nil)
		case k.truncateTo != nil:
			err = r.call(message.OpTruncate, &message.Range{Handle: handle, Off: *k.truncateTo, Data: d}, nil)
		default:
			err = r.call(message.OpWrite, &message.Write{Handle: handle, Off: k.off, Data: d}, k.data)
		}
	}
	if err != nil && r.linkError() == nil {
		r.onReplayFailed(i, writes, err)
	}
}

// reopenForReplay opens a file for the replay of its writes. A recovery restores the session too, but perhaps with an
// older file than they were made against. It then fails if the writes are spooled, so that both versions are kept.
func (r *reclaimer) reopenForReplay(i *inode, handle uint64, token []byte) error {
	reply, err := r.ask(message.OpReopen, &message.Reopen{Handle: handle, Token: token, ForReplay: true}, nil)
	var now message.Attr
	if err != nil || !i.fs.Unsaved.spooled() || message.Unmarshal(reply, &now) != nil || now.Attr.Ino == 0 { // 0 from an older server
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if l := (vfs.Lineage{Base: i.base}); l.WentBack(&now.Attr) {
		return fsapi.Errorf(fsapi.Conflict, "the server has gone back to an earlier version of inode %d", i.ino)
	}
	return nil
}

func (r *reclaimer) onReplayFailed(i *inode, writes []*pendingWrite, err error) {
	deleted := errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist)
	if deleted && !i.fs.Unsaved.spooled() && !i.fs.forReplay { // only its handles can still ask for the writes
		i.fs.Losses.FailHandles(i.ino, fsapi.Wrap(fsapi.Stale, err, "write a file again after a restart of the server"))
		i.forgetWrites(writes)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused, r.refusal = append(r.refused, i), err
}
