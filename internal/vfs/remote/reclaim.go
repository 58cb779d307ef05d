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
// the handles, and reports the rest as lost (D6, D13).
func (fs *FS) reclaim(l *link, ended bool) error {
	if ended {
		fs.dirLease.onSessionEnded()
	}
	fs.mu.Lock()
	files, dirs := slices.Collect(maps.Values(fs.files)), slices.Collect(maps.Values(fs.dirs))
	fs.mu.Unlock()
	inodes := fs.allInodes()
	if ended {
		for _, i := range inodes {
			i.discardWrites(files, fsapi.Errorf(fsapi.Lost, "the server ended this mount's session after a timeout: data written to inode %d and not synced is lost", i.ino))
			i.loseLocks()
		}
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
	if err := fs.dirLease.replay(l); err != nil {
		return err
	}
	b.callBestEffort(message.OpReclaimed, &message.Empty{})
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

// discardWrites drops the uncommitted writes. If there are any, the inode's handles among files report err once (D6).
func (i *inode) discardWrites(files []*file, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.uncommitted) == 0 {
		return
	}
	for _, k := range i.uncommitted {
		i.fs.replay.release(int64(len(k.data)))
	}
	i.uncommitted = nil
	i.fs.Unsaved.discards.Add(1)
	for _, f := range files {
		if f.inode == i {
			if i.lost == nil {
				i.lost = map[*file]error{}
			}
			i.lost[f] = err
		}
	}
}

// reclaimer makes calls on a link that is not published yet.
type reclaimer struct {
	l   *link
	mu  sync.Mutex
	err error // the link is broken; guarded by mu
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
		i.onReplayFailed(err)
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

func (i *inode) onReplayFailed(err error) {
	if kind := fsapi.KindOf(err); kind != fsapi.Stale && kind != fsapi.NotExist { // else the file was deleted since
		i.fs.o.Log.Error("written data could not be saved after a restart of the server", "inode", i.ino, "err", err)
	}
	i.fs.mu.Lock()
	files := slices.Collect(maps.Values(i.fs.files))
	i.fs.mu.Unlock()
	i.discardWrites(files, fsapi.Wrap(fsapi.Lost, err, "write again after a restart of the server"))
}
