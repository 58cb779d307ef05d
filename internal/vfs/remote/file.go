package remote

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// file is an open file.
type file struct {
	fs     *FS
	i      *inode
	handle uint64
	flags  vfs.OpenFlags
	ticket []byte
	first  fsapi.Attr // when it was opened
	keep   bool       // what is written must be kept
	noWait bool       // fsapi.Cred.NoWait of who opened it
	closed atomic.Bool
	gone   atomic.Pointer[error] // why it can be used no more: a lock was lost, say; nil: it can

	stableAtServer atomic.Bool // see verifyStable

	maker  *fsapi.Cred // who made the file under the directory lease; nil: the server opened it
	making *deferred   // the change that opens it at the server; nil: it is answered; guarded by dirLease.mu
}

var _ vfs.File = (*file)(nil)

// newHandle gives an open file or directory its number.
func (fs *FS) newHandle() uint64 {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.last++
	return fs.last
}

// opened makes the file that the server has opened. i is held, and the file's from then on.
func (fs *FS) opened(i *inode, c *fsapi.Cred, handle uint64, flags vfs.OpenFlags, o *message.Opened) *file {
	f := &file{fs: fs, i: i, handle: handle, flags: flags &^ (vfs.OpenTrunc | vfs.OpenExcl), ticket: o.Ticket, first: o.Attr, keep: o.Keep, noWait: c.NoWait}
	f.stableAtServer.Store(o.Stable)
	i.setPlain(o.Plain)
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		i.setTicket(o.Ticket)
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.files[handle] = f
	return f
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if err := fs.lease.await(ctx, ino); err != nil {
		return nil, err
	}
	if flags&vfs.OpenTrunc != 0 {
		var f vfs.File
		err := fs.holders.recalling(ctx, fs, c, ino, func() (err error) {
			f, err = fs.open(ctx, c, ino, flags, vfs.FirstReadOf(ctx))
			return err
		})
		return f, err
	}
	g, err := fs.peek(ctx, c, ino, flags)
	if err != nil {
		return nil, err
	}
	if g != nil {
		return g, nil
	}
	return fs.open(ctx, c, ino, flags, vfs.FirstReadOf(ctx))
}

// open has the server open a file. first may be nil.
func (fs *FS) open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, first *vfs.FirstRead) (vfs.File, error) {
	if err := ended(ctx); err != nil {
		return nil, err
	}
	i := fs.hold(ino)
	q := &message.Open{Cred: *c, Ino: ino, Flags: flags, Handle: fs.newHandle()}
	var a message.Opened
	var f *file
	o := &outcome{op: message.OpOpen, q: q, a: &a, later: closeLater(fs, q.Handle), noted: func() { f = fs.opened(i, c, q.Handle, flags, &a) }}
	if first != nil {
		q.ReadOff, q.ReadN, o.into = first.Off, int64(len(first.P)), first.P
	}
	var err error
	if flags&vfs.OpenTrunc != 0 {
		err = i.truncated(ctx, o, q, &a)
	} else {
		_, err = fs.try(ctx, o)
	}
	if err != nil {
		i.drop()
		return nil, err
	}
	if first != nil && o.got > 0 {
		first.File, first.N = f, o.got
	}
	return f, nil
}

// truncated has the server open the inode, and empty it.
func (i *inode) truncated(ctx context.Context, o *outcome, q *message.Open, a *message.Opened) error {
	k := cut(0)
	if err := i.begin(ctx, k); err != nil {
		return err
	}
	q.Data, q.Cred.NoWait = k.DataCall, true // see holders.recalling
	opened := o.noted
	o.notedLate = func() {
		i.setTicket(a.Ticket)
		k.At = a.Attr.Mtime
		i.end(k, a.Keep)
	}
	o.noted = func() { opened(); o.notedLate() }
	return i.try(ctx, k, o)
}

// setTicket takes a ticket by which changes are made again.
func (i *inode) setTicket(t []byte) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.ticket = t
}

// closeLater closes what was opened after its caller had given up.
func closeLater(fs *FS, handle uint64) func(made bool) {
	return func(made bool) {
		if made {
			_ = fs.change(fs.ctx, message.OpClose, &message.Range{Handle: handle}, &message.Empty{})
		}
	}
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	if vfs.RequestOf(ctx).Replay {
		return fsapi.Attr{}, nil, vfs.ErrNotCarried
	}
	if a, f, ok := fs.lease.create(ctx, c, dir, name, n, flags); ok {
		return a, f, nil
	}
	q := &message.Make{Cred: *c, Dir: dir, Name: name, Node: n, Flags: flags &^ vfs.OpenTrunc, Handle: fs.newHandle()}
	var a message.Opened
	var f *file
	_, err := fs.try(ctx, &outcome{op: message.OpCreate, q: q, a: &a, later: closeLater(fs, q.Handle), noted: func() {
		f = fs.opened(fs.hold(a.Attr.Ino), c, q.Handle, flags, &a)
	}})
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	if flags&vfs.OpenTrunc == 0 || !a.There {
		return a.Attr, f, nil
	}
	again, err := fs.Open(ctx, c, a.Attr.Ino, flags&^vfs.OpenExcl)
	_ = f.Close()
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	a.Attr, err = again.Attr(ctx)
	return a.Attr, again, err
}

func (f *file) usable() error {
	if f.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.i.ino)
	}
	if err := f.gone.Load(); err != nil {
		return *err
	}
	return nil
}

type throughKey struct{}

// through is a context for a change that is not to be made once the file can be used no more: its lock may be lost
// while the change waits for the server.
func (f *file) through(ctx context.Context) context.Context {
	return context.WithValue(ctx, throughKey{}, f)
}

// Ino implements vfs.File.
func (f *file) Ino() fsapi.Ino { return f.i.ino }

// OpenAttr is how the file was when it was opened.
func (f *file) OpenAttr() fsapi.Attr { return f.first }

// Attr implements vfs.File.
func (f *file) Attr(ctx context.Context) (fsapi.Attr, error) {
	if err := f.usable(); err != nil {
		return fsapi.Attr{}, err
	}
	if f.flags&vfs.OpenStable != 0 || firstRead(ctx, f) != nil {
		return f.first, nil
	}
	if a, ok := f.fs.lease.attr(ctx, f.i.ino); ok {
		return a, nil
	}
	if err := f.fs.lease.await(ctx, f.i.ino); err != nil {
		return fsapi.Attr{}, err
	}
	// Bytes can overtake the notice of their change, and the attributes of a first read must not be older than its bytes.
	if a, ok := f.fs.cache.attr(ctx, f.i.ino); ok && vfs.FirstReadOf(ctx) == nil {
		return a, nil
	}
	var a message.Attr
	err := f.fs.ask(ctx, message.OpFileAttr, &message.Range{Handle: f.handle}, &a)
	return a.Attr, err
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.fs.lease.await(ctx, f.i.ino); err != nil {
		return 0, err
	}
	if r := firstRead(ctx, f); r != nil {
		if off == r.Off && len(p) == len(r.P) && f.usable() == nil {
			f.fs.cache.read(f.i.ino)
			return copy(p, r.P[:r.N]), nil
		}
		r.File = nil // the attributes must be read after this read
	}
	done := 0
	for {
		if err := f.usable(); err != nil {
			return 0, err
		}
		part := p[done:min(len(p), done+rpc.MaxData)]
		n, err := f.fs.read(ctx, message.OpRead, &message.Range{Handle: f.handle, Off: off + int64(done), N: int64(len(part))}, &message.Empty{}, part)
		if err != nil {
			return 0, err
		}
		if gone := f.gone.Load(); gone != nil { // the lock was lost while the call waited
			return 0, *gone
		}
		if done += n; n < len(part) || done == len(p) {
			f.fs.cache.read(f.i.ino)
			if err := f.verifyStable(ctx); err != nil {
				return 0, err
			}
			return done, nil
		}
	}
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	switch {
	case f.flags&vfs.OpenWrite == 0:
		return 0, fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is not open for writing", f.i.ino)
	case off < 0:
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d is negative", off)
	}
	done := 0
	for done < len(p) {
		n, err := f.write(ctx, p[done:min(len(p), done+rpc.MaxData)], off+int64(done))
		done += n
		if err != nil {
			return done, err
		}
	}
	return done, f.usable()
}

func (f *file) write(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.usable(); err != nil {
		return 0, err
	}
	if f.fs.lease.write(ctx, f, p, off) {
		return len(p), nil
	}
	ctx = f.through(ctx)
	k := &kept{off: off, end: off + int64(len(p))}
	q := &message.Write{Handle: f.handle, Off: off, Append: f.flags&vfs.OpenAppend != 0}
	if q.Append {
		k.off, k.end = 0, math.MaxInt64
	}
	var a message.Written
	if !f.keep {
		if err := f.i.begin(ctx, k); err != nil {
			return 0, err
		}
		noted := func() { f.i.end(k, false) }
		if err := f.i.try(ctx, k, &outcome{op: message.OpWrite, q: q, a: &a, data: p, noted: noted, notedLate: noted}); err != nil {
			return 0, err
		}
		return int(a.N), nil
	}
	if err := f.fs.keep.take(ctx, int64(len(p))); err != nil {
		return 0, err
	}
	k.data = append(make([]byte, 0, len(p)), p...)
	if err := f.i.begin(ctx, k); err != nil {
		f.fs.keep.give(int64(len(p)))
		return 0, err
	}
	q.Data, q.Lease = k.DataCall, k.lease
	noted := func() {
		unwritten := len(k.data) - int(a.N) // there was no room for more
		f.i.mu.Lock()                       // k is still in out, where other changes look at it
		k.attr = a.Attr
		k.off, k.end, k.At = a.Off, a.Off+a.N, a.Mtime
		k.data = k.data[:min(len(k.data), int(a.N))]
		f.i.mu.Unlock()
		if unwritten > 0 {
			f.fs.keep.give(int64(unwritten))
		}
		f.i.end(k, true)
	}
	if err := f.i.try(ctx, k, &outcome{op: message.OpWrite, q: q, a: &a, data: k.data, noted: noted, notedLate: noted}); err != nil {
		return 0, err
	}
	return int(a.N), nil
}

// cut is a change of a file's size.
func cut(size int64) *kept { return &kept{end: math.MaxInt64, cut: &size} }

// Truncate implements vfs.File.
func (f *file) Truncate(ctx context.Context, size int64) error {
	if err := f.usable(); err != nil {
		return err
	}
	k := cut(size)
	if err := f.i.begin(ctx, k); err != nil {
		return err
	}
	q := &message.Range{Handle: f.handle, Off: size, Data: k.DataCall}
	if !f.keep {
		q.Data.Number = 0
	}
	var a message.Written
	noted := func() {
		k.At = a.Mtime
		f.i.end(k, f.keep)
	}
	return f.i.try(f.through(ctx), k, &outcome{op: message.OpTruncate, q: q, a: &a, noted: noted, notedLate: noted})
}

// Flush implements vfs.File. The server has what was written, and took it for something that has room. Only locks need a
// call; what cannot be stored all the same, fsync says.
func (f *file) Flush(ctx context.Context, owner vfs.LockOwner) error {
	if f.closed.Load() {
		return f.usable()
	}
	var err error
	if f.i.unlocked(owner) {
		err = f.fs.change(ctx, message.OpFlush, &message.Flush{Handle: f.handle, Owner: owner}, &message.Empty{})
	}
	if lost := f.report(); lost != nil {
		return lost
	}
	return err
}

// report is the loss that this file has not reported yet (D6).
func (f *file) report() error {
	if err := f.usable(); err != nil {
		return err
	}
	deferred := f.fs.lease.report(f.i.ino)
	f.i.mu.Lock()
	defer f.i.mu.Unlock()
	err := f.i.lost[f]
	delete(f.i.lost, f)
	return cmp.Or(err, deferred)
}

// Sync implements vfs.File.
func (f *file) Sync(ctx context.Context, dataOnly bool) error {
	f.fs.lease.share(f.i.ino)
	if err := f.fs.lease.drain(ctx); err != nil {
		return err
	}
	if err := f.report(); err != nil {
		return err
	}
	err := f.i.commit(func() error {
		return f.fs.change(ctx, message.OpSync, &message.Sync{Handle: f.handle, DataOnly: dataOnly}, &message.Empty{})
	})
	f.fs.cache.outdate(f.i.ino)                   // it may use less space now
	if err == nil || errors.Is(err, fsapi.Lost) { // the session may have ended meanwhile: once is enough
		if lost := f.report(); lost != nil {
			err = lost
		}
	}
	return err
}

// alone makes a change that the server carries out and makes durable at once: what was written before
// must not be repeated after it.
func (f *file) alone(ctx context.Context, do func() error) error {
	if err := f.usable(); err != nil {
		return err
	}
	k := &kept{end: math.MaxInt64}
	if err := f.i.begin(ctx, k); err != nil {
		return err
	}
	defer f.i.end(k, false)
	if !f.i.oldest().IsZero() {
		if err := f.i.save(ctx); err != nil {
			return err
		}
	}
	return do()
}

// Allocate implements vfs.File.
func (f *file) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	return f.alone(ctx, func() error {
		return f.fs.change(f.through(ctx), message.OpAllocate, &message.Allocate{Handle: f.handle, Mode: mode, Off: off, N: n}, &message.Empty{})
	})
}

// Seek implements vfs.File.
func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	if err := f.usable(); err != nil {
		return 0, err
	}
	var a message.Number
	err := f.fs.ask(ctx, message.OpSeek, &message.Range{Handle: f.handle, Off: off, Hole: hole}, &a)
	return a.N, cmp.Or(f.verifyStable(ctx), err)
}

// CopyRange implements vfs.File.
func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	if g, ok := dst.(*cachedOpen); ok && g.fs == f.fs {
		return 0, g.readOnly()
	}
	d, ok := dst.(*file)
	if !ok || d.fs != f.fs {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "the files to copy between are of two volumes")
	}
	if err := f.usable(); err != nil {
		return 0, err
	}
	var a message.Number
	err := d.alone(ctx, func() error {
		return f.fs.change(d.through(ctx), message.OpCopyRange, &message.CopyRange{From: f.handle, To: d.handle, Off: off, ToOff: dstOff, Nr: n}, &a)
	})
	if err == nil {
		err = f.verifyStable(ctx)
	}
	return a.N, err
}

// GetLock implements vfs.File.
func (f *file) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	if err := f.usable(); err != nil {
		return vfs.Lock{}, err
	}
	var a message.Lock
	err := f.fs.ask(ctx, message.OpGetLock, &message.Lock{Handle: f.handle, Lock: l}, &a)
	return a.Lock, err
}

// Close implements vfs.File.
func (f *file) Close() error {
	if f.closed.Swap(true) {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.i.ino)
	}
	f.fs.mu.Lock()
	delete(f.fs.files, f.handle)
	f.fs.mu.Unlock()
	locked := f.i.unlockedBy(f)
	f.i.mu.Lock()
	delete(f.i.lost, f)
	f.i.mu.Unlock()
	f.i.drop()
	if f.fs.lease.close(f) {
		return nil
	}
	return f.fs.release(f.handle, locked)
}

// release closes a handle. Nobody waits for the answer unless somebody may wait for a lock.
func (fs *FS) release(handle uint64, wait bool) error {
	do := func() error {
		return fs.change(fs.ctx, message.OpClose, &message.Range{Handle: handle}, &message.Empty{})
	}
	if wait {
		return do()
	}
	sent := make(chan struct{})
	fs.mu.Lock()
	fs.closing[handle] = sent
	fs.mu.Unlock()
	fs.running.Go(func() {
		_ = do() // it fails where the server has no such handle any more
		fs.mu.Lock()
		delete(fs.closing, handle)
		fs.mu.Unlock()
		close(sent)
	})
	return nil
}

// settle waits for the handles that are being closed. A file that loses its last name would else outlive it, as one that is
// still open.
func (fs *FS) settle(ctx context.Context) error {
	fs.mu.Lock()
	closing := slices.Collect(maps.Values(fs.closing))
	fs.mu.Unlock()
	for _, sent := range closing {
		select {
		case <-sent:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
