package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// reclaim gives a server that has restarted what the one before had. ended says that this
// session has none of it: then the server may have let others have the locks, and change the files.
func (fs *FS) reclaim(l *link, ended bool) error {
	if ended {
		fs.lease.lose()
	}
	fs.mu.Lock()
	files, dirs := make([]*file, 0, len(fs.files)), make([]*dir, 0, len(fs.dirs))
	for _, f := range fs.files {
		files = append(files, f)
	}
	for _, d := range fs.dirs {
		dirs = append(dirs, d)
	}
	fs.mu.Unlock()
	inodes := fs.all()
	if ended {
		for _, i := range inodes {
			i.lose(files)
		}
	}
	b := &reclaimer{l: l}
	fs.holders.resume(b, ended) // first: their locks count as theirs
	fs.holders.evictLost(fs)
	each(files, func(f *file) { b.file(f) })
	each(dirs, func(d *dir) {
		b.ask(message.OpReopen, &message.Reopen{Handle: d.handle, Ticket: d.ticket}) // else it was removed
	})
	each(inodes, func(i *inode) { b.inode(i) })
	if err := b.broken(); err != nil {
		return err
	}
	if err := fs.lease.replay(l); err != nil {
		return err
	}
	b.ask(message.OpReclaimed, &message.Empty{})
	return b.broken()
}

// reclaimers is how many files are brought back at a time.
const reclaimers = 32

func each[T any](list []T, fn func(T)) {
	var wg sync.WaitGroup
	sem := make(chan struct{}, reclaimers)
	for _, x := range list {
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			fn(x)
		})
	}
	wg.Wait()
}

// lose gives up what the server may have given to others.
func (i *inode) lose(files []*file) {
	i.mu.Lock()
	kept := i.kept
	i.kept = nil
	i.mu.Unlock()
	var bytes int64
	for _, k := range kept {
		bytes += int64(len(k.data))
	}
	i.fs.keep.give(bytes)
	if len(kept) > 0 {
		i.failed(files, fsapi.Errorf(fsapi.Lost, "the server ended this mount's session after a timeout: data written to inode %d and not synced is lost", i.ino))
	}
	i.loseLocks()
}

// failed lets every file of the inode report an error once (D6).
func (i *inode) failed(files []*file, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, f := range files {
		if f.i == i {
			if i.lost == nil {
				i.lost = map[*file]error{}
			}
			i.lost[f] = err
		}
	}
}

// reclaimer brings things back over a link that nobody else uses yet.
type reclaimer struct {
	l   *link
	mu  sync.Mutex
	err error // the link is broken; guarded by mu
}

func (b *reclaimer) broken() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

func (b *reclaimer) call(op uint16, q message.Message, data []byte) error {
	if err := b.broken(); err != nil {
		return err
	}
	_, _, err := b.l.of(op).Call(context.Background(), op, message.Marshal(q), data, nil)
	if errors.Is(err, rpc.ErrBroken) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.err = err
	}
	return err
}

func (b *reclaimer) ask(op uint16, q message.Message) { _ = b.call(op, q, nil) }

// file opens a file again. One that cannot be opened any more is of no use: it was removed, say, while the
// server could not know that it was open.
func (b *reclaimer) file(f *file) {
	if f.maker != nil && f.ticket == nil { // the backlog opens it
		return
	}
	f.stableAtServer.Store(false)
	err := b.call(message.OpReopen, &message.Reopen{Handle: f.handle, Ticket: f.ticket}, nil)
	if err != nil && b.broken() == nil {
		err = fsapi.Wrap(fsapi.Stale, err, "open a file again after a restart of the server")
		f.gone.CompareAndSwap(nil, &err)
	}
}

// inode takes the locks of a file again, and repeats what was written to it.
func (b *reclaimer) inode(i *inode) {
	i.mu.Lock()
	locks, kept, ticket := slices.Clone(i.locks.held), slices.Clone(i.kept), i.ticket
	answered := i.answeredLocked()
	i.mu.Unlock()
	for _, h := range locks {
		b.lock(i, h)
	}
	if len(kept) == 0 {
		return
	}
	handle, err := uint64(0), error(nil)
	if ticket != nil {
		handle = i.fs.newHandle()
		err = b.call(message.OpReopen, &message.Reopen{Handle: handle, Ticket: ticket, Again: true}, nil)
		defer b.ask(message.OpClose, &message.Range{Handle: handle})
	}
	for _, k := range kept {
		if err != nil {
			break
		}
		d := k.DataCall
		d.Answered = min(answered, d.Number)
		switch {
		case k.set != nil:
			err = b.call(message.OpSetattr, &message.Setattr{Cred: k.cred, Ino: i.ino, Set: *k.set, Data: d}, nil)
		case k.cut != nil:
			err = b.call(message.OpTruncate, &message.Range{Handle: handle, Off: *k.cut, Data: d}, nil)
		default:
			err = b.call(message.OpWrite, &message.Write{Handle: handle, Off: k.off, Data: d}, k.data)
		}
	}
	if err != nil && b.broken() == nil {
		i.lostWrites(err)
	}
}

// lostWrites gives up what could not be written again.
func (i *inode) lostWrites(err error) {
	if kind := fsapi.KindOf(err); kind != fsapi.Stale && kind != fsapi.NotExist { // else the file was deleted since
		i.fs.o.Log.Error("written data could not be saved after a restart of the server", "inode", i.ino, "err", err)
	}
	i.mu.Lock()
	kept := i.kept
	i.kept = nil
	i.mu.Unlock()
	for _, k := range kept {
		i.fs.keep.give(int64(len(k.data)))
	}
	i.fs.mu.Lock()
	files := slices.Collect(maps.Values(i.fs.files))
	i.fs.mu.Unlock()
	i.failed(files, fsapi.Wrap(fsapi.Lost, err, "write again after a restart of the server"))
}
