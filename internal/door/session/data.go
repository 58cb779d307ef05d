package session

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Those below are the calls of vfs.File, and those that bring files back after a restart.

// numberedBy is a context in which a change of data has its number.
func numberedBy(ctx context.Context, d *vfs.DataCall) context.Context {
	if d.Number == 0 {
		return ctx
	}
	return vfs.WithDataCall(ctx, d)
}

// landed reports whether a change of data is in the file already that a client asks for again.
func (s *session) landed(ctx context.Context, ino fsapi.Ino, repeat bool, d *vfs.DataCall) (bool, error) {
	if d.Number == 0 || !repeat && d.At.IsZero() {
		return false, nil
	}
	l, err := s.vol.Local.Landed(ctx, s.id, ino)
	return l.Has(d.Number), err
}

func openFile(ctx context.Context, s *session, q *message.Open, _ []byte) (message.Message, error) {
	if q.Flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 && s.rec.ReadOnly {
		return nil, fsapi.Errorf(fsapi.ReadOnly, "this client's token is read-only")
	}
	flags := q.Flags
	done, err := s.landed(ctx, q.Ino, q.Repeat, &q.Data)
	if err != nil {
		return nil, err
	}
	if done {
		flags &^= vfs.OpenTrunc
	}
	f, err := s.fs().Open(numberedBy(ctx, &q.Data), s.by(q.Cred, fsapi.Call{}), q.Ino, flags)
	if err != nil {
		return nil, err
	}
	if flags&vfs.OpenTrunc != 0 {
		s.srv.Settle(ctx)
	}
	first := locateFirst(ctx, s, q, f)
	a, err := f.Attr(ctx)
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	o, err := s.openedAs(ctx, q.Handle, f, a, q.Flags, q.Cred)
	if err == nil {
		o.First, o.Stable = first, flags&vfs.OpenStable != 0
	}
	return o, err
}

func reopen(ctx context.Context, s *session, q *message.Reopen) (message.Message, error) {
	t, err := s.tickets.open(q.Ticket)
	if err != nil {
		return nil, err
	}
	if t.Flags&vfs.OpenWrite != 0 && s.rec.ReadOnly {
		return nil, fsapi.Errorf(fsapi.ReadOnly, "this client's token is read-only")
	}
	c := s.by(t.Cred, fsapi.Call{})
	if q.Again && t.Flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		c, t.Flags = s.repeating(&t.Cred), vfs.OpenWrite
	}
	if !t.Dir {
		if f, err := s.file(q.Handle); err == nil && f.Ino() == t.Ino { // the client asks again: to close it would end its flock
			return &message.Empty{}, nil
		}
		f, err := s.reopen(ctx, c, t.Ino, t.Flags, t.Path)
		if err != nil {
			return nil, err
		}
		s.opened(q.Handle, f, t.Flags, c)
		return &message.Empty{}, nil
	}
	c.Checked = true // when it was opened first
	d, err := s.fs().OpenDir(ctx, c, t.Ino)
	if err != nil {
		return nil, err
	}
	s.openedDir(q.Handle, d, t.Ino)
	return &message.Empty{}, nil
}

// repeating is who makes a change again that somebody made before: what it did to setuid bits, say, was done
// then, and may have been undone since.
func (s *session) repeating(c *fsapi.Cred) *fsapi.Cred {
	again := s.by(fsapi.Cred{Checked: true, Door: c.Door, Client: c.Client}, fsapi.Call{})
	again.Unprivileged = false // a view puts a user in its place
	return again
}

func fileAttr(ctx context.Context, s *session, q *message.Range) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	a, err := f.Attr(ctx)
	if err == nil {
		err = s.confirm(ctx, f.Ino())
	}
	return &message.Attr{Attr: a}, err
}

// read answers with the bytes as data.
func read(ctx context.Context, s *session, c *rpc.Call) (rpc.Answer, error) {
	var q message.Range
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	f, err := s.file(q.Handle)
	if err != nil {
		return rpc.Answer{}, err
	}
	return s.read(ctx, c, f, q.Off, q.N)
}

func write(ctx context.Context, s *session, q *message.Write, data []byte) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	var m message.Message
	err = s.lease(q.Lease, func(on func(...fsapi.Ino)) (err error) {
		on(f.Ino())
		m, err = s.writeTo(ctx, f, q, data)
		return err
	})
	return m, err
}

func (s *session) writeTo(ctx context.Context, f *file, q *message.Write, data []byte) (_ message.Message, err error) {
	to, off := f.File, q.Off
	if !q.Append {
		if to, err = f.at(ctx, s); err != nil {
			return nil, err
		}
	}
	if q.Data.Number != 0 && (q.Repeat || !q.Data.At.IsZero()) {
		l, err := s.vol.Local.Landed(ctx, s.id, f.Ino())
		if err != nil {
			return nil, err
		}
		if l.Has(q.Data.Number) {
			return s.written(ctx, f, len(data), off)
		}
		if q.Append && l.Append == q.Data.Number { // some of it was stored
			if to, err = f.at(ctx, s); err != nil {
				return nil, err
			}
			off = l.At
		}
	}
	n, err := to.WriteAt(numberedBy(ctx, &q.Data), data, off)
	if err != nil && n == 0 {
		return nil, err
	}
	if q.Data.Number != 0 {
		off = q.Data.Offset
	}
	return s.written(ctx, f, n, off)
}

// written answers a write.
func (s *session) written(ctx context.Context, f *file, n int, off int64) (message.Message, error) {
	a, err := f.Attr(ctx)
	return &message.Written{N: int64(n), Off: off, Mtime: a.Mtime, Attr: a}, err
}

func truncate(ctx context.Context, s *session, q *message.Range, _ []byte) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	done, err := s.landed(ctx, f.Ino(), q.Repeat, &q.Data)
	if err == nil && !done {
		err = f.Truncate(numberedBy(ctx, &q.Data), q.Off)
	}
	if err != nil {
		return nil, err
	}
	return s.written(ctx, f, 0, q.Off)
}

func flush(ctx context.Context, s *session, q *message.Flush, _ []byte) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	o := s.owner(q.Owner)
	s.mu.Lock()
	delete(s.owned, owned{f.Ino(), o})
	s.mu.Unlock()
	return &message.Empty{}, f.Flush(ctx, o)
}

func syncFile(ctx context.Context, s *session, q *message.Sync, _ []byte) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err == nil {
		err = s.store(ctx, func() error { return f.Sync(ctx, q.DataOnly) })
	}
	return &message.Empty{}, err
}

// commit answers with how the file is then, if it is there.
func commit(ctx context.Context, s *session, q *message.Node) (message.Message, error) {
	if err := s.store(ctx, func() error { return s.vol.Local.Commit(ctx, q.Ino) }); err != nil {
		return nil, err
	}
	var m message.Attr
	_ = s.lease(q.Lease, func(on func(...fsapi.Ino)) (err error) {
		on(q.Ino)
		m.Attr, err = s.fs().Getattr(ctx, q.Ino)
		return err
	})
	return &m, nil
}

// allocate makes durable what it did: the client keeps nothing that could be repeated.
func allocate(ctx context.Context, s *session, q *message.Allocate, _ []byte) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	_, done, err := s.carried(ctx, &q.Head)
	if err == nil && !done {
		err = f.Allocate(vfs.WithCall(ctx, fsapi.Call{Session: s.id, Slot: q.Slot, Number: q.Number}), q.Mode, q.Off, q.N)
	}
	if err == nil {
		err = s.vol.Local.Commit(ctx, f.Ino())
	}
	return &message.Empty{}, err
}

func seek(ctx context.Context, s *session, q *message.Range) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	off, err := f.Seek(ctx, q.Off, q.Hole)
	return &message.Number{N: off}, err
}

// copyRange makes durable what it copied, as allocate does. One that comes again after a restart copies again.
func copyRange(ctx context.Context, s *session, q *message.CopyRange, _ []byte) (message.Message, error) {
	from, err := s.file(q.From)
	if err != nil {
		return nil, err
	}
	to, err := s.file(q.To)
	if err != nil {
		return nil, err
	}
	n, err := from.CopyRange(ctx, q.Off, to.File, q.ToOff, q.Nr)
	if err == nil || n > 0 {
		err = s.vol.Local.Commit(ctx, to.Ino())
	}
	return &message.Number{N: n}, err
}

func getLock(ctx context.Context, s *session, q *message.Lock) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	q.Lock.Owner = s.owner(q.Lock.Owner)
	l, err := f.GetLock(ctx, q.Lock)
	l.Owner.Door = strings.TrimPrefix(l.Owner.Door, s.door)
	return &message.Lock{Lock: l}, err
}

func setLock(ctx context.Context, s *session, q *message.Lock, _ []byte) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	q.Lock.Owner = s.owner(q.Lock.Owner)
	for {
		before := s.locks.revocations()
		if !q.Lock.Flock && q.Lock.Type != vfs.LockNone {
			s.mu.Lock()
			s.owned[owned{f.Ino(), q.Lock.Owner}] = true
			s.mu.Unlock()
		}
		if err := f.SetLock(ctx, q.Lock, q.Wait); err != nil || q.Lock.Type == vfs.LockNone {
			return &message.Empty{}, err
		}
		if s.took(q.Slot, f.Ino(), before) {
			return &message.Empty{}, nil
		}
	}
}

func closeHandle(_ context.Context, s *session, q *message.Range, _ []byte) (message.Message, error) {
	s.mu.Lock()
	f, d := s.files[q.Handle], s.dirs[q.Handle]
	delete(s.files, q.Handle)
	delete(s.dirs, q.Handle)
	s.mu.Unlock()
	if f != nil {
		f.close()
	}
	if d.Dir != nil {
		_ = d.Close()
	}
	return &message.Empty{}, nil
}

// commitAtOnce is how many files are made durable at a time: they share flushes of the log.
const commitAtOnce = 16

// commits leaves out of its answer what could not be made durable: the client asks for it alone, and hears why.
func commits(ctx context.Context, s *session, q *message.Nodes) (message.Message, error) {
	attrs := make([]fsapi.Attr, len(q.Inos))
	var wg sync.WaitGroup
	room := make(chan struct{}, commitAtOnce)
	for i, ino := range q.Inos {
		room <- struct{}{}
		wg.Go(func() {
			defer func() { <-room }()
			if m, err := commit(ctx, s, &message.Node{Ino: ino, Lease: true}); err == nil {
				attrs[i] = m.(*message.Attr).Attr
			}
		})
	}
	wg.Wait()
	return &message.Attrs{List: slices.DeleteFunc(attrs, func(a fsapi.Attr) bool { return a.Ino == 0 })}, nil
}

// tidy keeps what is stored of the session small. All of it must travel while a volume is frozen for a move.
func tidy(ctx context.Context, s *session, q *message.Number) (message.Message, error) {
	if s.rec.ReadOnly || q.N <= 0 {
		return &message.Empty{}, nil
	}
	return &message.Empty{}, s.srv.o.Records.TidySession(ctx, s.id, uint64(q.N))
}

// renew lets the client go on believing what it knows, by its answer.
func renew(context.Context, *session, *message.Empty) (message.Message, error) {
	return &message.Empty{}, nil
}

func reclaimed(_ context.Context, s *session, _ *message.Empty) (message.Message, error) {
	s.setBack()
	return &message.Empty{}, nil
}

// bye ends the session, after the answer.
func bye(_ context.Context, s *session, _ *message.Empty) (message.Message, error) {
	s.srv.running.Go(func() { s.srv.end(s, 0) })
	return &message.Empty{}, nil
}
