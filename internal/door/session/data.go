package session

import (
	"context"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file has the handlers for vfs.File and for reopening files after a restart. Invariant: a numbered data change
// takes effect once, however often the client resends it (D12).

// alreadyApplied reports whether a resent data change is already in the file.
func (s *session) alreadyApplied(ctx context.Context, ino fsapi.Ino, repeat bool, d *fsapi.WriteSeq) (bool, error) {
	if d.Seq == 0 || !repeat && d.AckedAt.IsZero() {
		return false, nil
	}
	l, err := s.vol.Local.AppliedWrites(ctx, s.id, ino)
	return l.Has(d.Seq), err
}

func openFile(ctx context.Context, s *session, req *message.Open, _ []byte) (message.Message, error) {
	if req.Flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 && s.rec.ReadOnly {
		return nil, errReadOnlyToken
	}
	flags := req.Flags
	done, err := s.alreadyApplied(ctx, req.Ino, req.IsRetransmit, &req.Data)
	if err != nil {
		return nil, err
	}
	if done {
		flags &^= vfs.OpenTrunc
	}
	f, err := s.open(ctx, s.localCred(req.Cred, fsapi.Call{Write: req.Data}), req.Ino, flags)
	if err != nil {
		return nil, err
	}
	if flags&vfs.OpenTrunc != 0 {
		s.srv.AwaitInvalidations(ctx)
	}
	first := locateFirstRead(ctx, s, req, f)
	a, err := f.Attr(ctx)
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	o, err := s.openReply(ctx, req.Handle, f, a, req.Flags&^vfs.OpenReclaim, req.Cred)
	if err == nil {
		o.FirstRead, o.Stable = first, flags&vfs.OpenStable != 0
	}
	return o, err
}

func reopen(ctx context.Context, s *session, req *message.Reopen) (message.Message, error) {
	t, err := s.tokens.verify(req.Token)
	if err != nil {
		return nil, err
	}
	if t.Flags&vfs.OpenWrite != 0 && s.rec.ReadOnly {
		return nil, errReadOnlyToken
	}
	c := s.localCred(t.Cred, fsapi.Call{})
	if req.ForReplay && t.Flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		c, t.Flags = s.replayCred(&t.Cred), vfs.OpenWrite
	}
	if !t.IsDir {
		if f, err := s.file(req.Handle); err == nil && f.Ino() == t.Ino { // a retransmission: replacing the handle would release its flock
			return &message.Empty{}, nil
		}
		f, err := s.reopen(ctx, c, t.Ino, t.Flags, t.Path)
		if err != nil {
			return nil, err
		}
		a, err := f.Attr(ctx) // without it the file is reopened, and the client replays, unchecked
		if err == nil && t.Ino < fsapi.FirstVirtualIno && !t.Btime.IsZero() && !a.Btime.Equal(t.Btime) {
			_ = f.Close() // nothing was written
			return nil, fsapi.Errorf(fsapi.Stale, "inode %d is another file now: the store has gone back to an earlier state", t.Ino)
		}
		if s.addFile(req.Handle, f, t.Flags, c); req.ForReplay {
			return &message.Attr{Attr: a}, nil
		}
		return &message.Empty{}, nil
	}
	c.KernelChecked = true // permissions were checked at the first open
	d, err := s.fs().OpenDir(ctx, c, t.Ino)
	if err != nil {
		return nil, err
	}
	s.addDir(req.Handle, d, t.Ino)
	return &message.Empty{}, nil
}

// replayCred returns a privileged credential for replaying a change. Side effects such as clearing set-ID bits happened
// the first time, and may have been undone since.
func (s *session) replayCred(c *fsapi.Cred) *fsapi.Cred {
	root := s.localCred(fsapi.Cred{KernelChecked: true, Door: c.Door, Client: c.Client}, fsapi.Call{})
	root.Unprivileged = false // an access.View substitutes its user
	return root
}

func fileAttr(ctx context.Context, s *session, req *message.Range) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	a, err := f.Attr(ctx)
	if err == nil {
		err = s.awaitDurable(ctx, f.Ino())
	}
	return &message.Attr{Attr: a}, err
}

func read(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
	var req message.Range
	if err := message.Unmarshal(c.Head, &req); err != nil {
		return rpc.Reply{}, err
	}
	f, err := s.file(req.Handle)
	if err != nil {
		return rpc.Reply{}, err
	}
	return s.readReply(ctx, c, f, req.Off, req.N)
}

func write(ctx context.Context, s *session, req *message.Write, data []byte) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	var m message.Message
	err = s.withLease(req.WantLease, func(grant func(...fsapi.Ino)) (err error) {
		grant(f.Ino())
		m, err = s.writeTo(ctx, f, req, data)
		return err
	})
	return m, err
}

func (s *session) writeTo(ctx context.Context, f *file, req *message.Write, data []byte) (_ message.Message, err error) {
	to, off := f.File, req.Off
	if !req.Append {
		if to, err = f.withoutAppend(ctx, s); err != nil {
			return nil, err
		}
	}
	if req.Data.Seq != 0 && (req.IsRetransmit || !req.Data.AckedAt.IsZero()) {
		l, err := s.vol.Local.AppliedWrites(ctx, s.id, f.Ino())
		if err != nil {
			return nil, err
		}
		if l.Has(req.Data.Seq) {
			return s.writeReply(ctx, f, len(data), off)
		}
		if req.Append && l.AppendSeq == req.Data.Seq { // some of it was stored
			if to, err = f.withoutAppend(ctx, s); err != nil {
				return nil, err
			}
			off = l.AppendOff
		}
	}
	n, off, err := vfs.Mutate(ctx, to, &vfs.Mutation{Kind: vfs.MutateWrite, Call: fsapi.Call{Write: req.Data}, Data: data, Off: off})
	if err != nil && n == 0 {
		return nil, err
	}
	return s.writeReply(ctx, f, n, off)
}

func (s *session) writeReply(ctx context.Context, f *file, n int, off int64) (message.Message, error) {
	a, err := f.Attr(ctx)
	return &message.Written{N: int64(n), Off: off, Mtime: a.Mtime, Attr: a}, err
}

func truncate(ctx context.Context, s *session, req *message.Range, _ []byte) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	done, err := s.alreadyApplied(ctx, f.Ino(), req.IsRetransmit, &req.Data)
	if err == nil && !done {
		_, _, err = vfs.Mutate(ctx, f.File, &vfs.Mutation{Kind: vfs.MutateTruncate, Call: fsapi.Call{Write: req.Data}, Off: req.Off})
	}
	if err != nil {
		return nil, err
	}
	return s.writeReply(ctx, f, 0, req.Off)
}

func flush(ctx context.Context, s *session, req *message.Flush, _ []byte) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	o := s.localOwner(req.Owner)
	s.mu.Lock()
	delete(s.lockOwners, inodeLockOwner{f.Ino(), o})
	s.mu.Unlock()
	return &message.Empty{}, f.Flush(ctx, o)
}

func syncFile(ctx context.Context, s *session, req *message.Sync, _ []byte) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err == nil {
		err = f.Sync(ctx, req.DataOnly)
	}
	return &message.Empty{}, err
}

// commit makes a file's writes durable, and returns its attributes if it still exists.
func commit(ctx context.Context, s *session, req *message.Inode) (message.Message, error) {
	if err := s.vol.Local.Commit(ctx, req.Ino); err != nil {
		return nil, err
	}
	var m message.Attr
	_ = s.withLease(req.WantLease, func(grant func(...fsapi.Ino)) (err error) {
		grant(req.Ino)
		m.Attr, err = s.fs().Getattr(ctx, req.Ino)
		return err
	})
	return &m, nil
}

// allocate commits at once, because the client keeps nothing from which to replay it.
func allocate(ctx context.Context, s *session, req *message.Allocate, _ []byte) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	_, done, err := s.alreadyExecuted(ctx, &req.Head)
	if err == nil && !done {
		_, _, err = vfs.Mutate(ctx, f.File, &vfs.Mutation{Kind: vfs.MutateAllocate, Call: fsapi.Call{Slot: req.Slot, Seq: req.Seq}, Mode: req.Mode, Off: req.Off, N: req.N})
	}
	if err == nil {
		err = s.vol.Local.Commit(ctx, f.Ino())
	}
	return &message.Empty{}, err
}

func seek(ctx context.Context, s *session, req *message.Range) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	off, err := f.Seek(ctx, req.Off, req.Hole)
	return &message.Number{N: off}, err
}

// copyRange commits at once, as allocate does. A retransmission after a restart copies again.
func copyRange(ctx context.Context, s *session, req *message.CopyRange, _ []byte) (message.Message, error) {
	from, err := s.file(req.From)
	if err != nil {
		return nil, err
	}
	to, err := s.file(req.To)
	if err != nil {
		return nil, err
	}
	n, err := from.CopyRange(ctx, req.Off, to.File, req.ToOff, req.N)
	if err == nil || n > 0 {
		err = s.vol.Local.Commit(ctx, to.Ino())
	}
	return &message.Number{N: n}, err
}

func getLock(ctx context.Context, s *session, req *message.Lock) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	req.Lock.Owner = s.localOwner(req.Lock.Owner)
	l, err := f.GetLock(ctx, req.Lock)
	l.Owner.Door = strings.TrimPrefix(l.Owner.Door, s.doorPrefix)
	return &message.Lock{Lock: l}, err
}

func setLock(ctx context.Context, s *session, req *message.Lock, _ []byte) (message.Message, error) {
	f, err := s.file(req.Handle)
	if err != nil {
		return nil, err
	}
	req.Lock.Owner = s.localOwner(req.Lock.Owner)
	for {
		before := s.locks.revocations()
		if !req.Lock.Flock && req.Lock.Type != vfs.LockNone {
			s.mu.Lock()
			s.lockOwners[inodeLockOwner{f.Ino(), req.Lock.Owner}] = true
			s.mu.Unlock()
		}
		if err := f.SetLock(ctx, req.Lock, req.Wait); err != nil || req.Lock.Type == vfs.LockNone {
			return &message.Empty{}, err
		}
		if f.wasLocked.Store(true); s.recordLock(req.Slot, f.Ino(), before) {
			return &message.Empty{}, nil
		}
	}
}

func closeHandle(_ context.Context, s *session, req *message.Range, _ []byte) (message.Message, error) {
	for _, handle := range append(req.AlsoClose, req.Handle) {
		s.mu.Lock()
		f, d := s.files[handle], s.dirs[handle]
		delete(s.files, handle)
		delete(s.dirs, handle)
		s.mu.Unlock()
		if f != nil {
			f.close()
		}
		if d.Dir != nil {
			_ = d.Close()
		}
	}
	return &message.Empty{}, nil
}

// commitConcurrency is how many files are committed in parallel, so that they share log syncs.
const commitConcurrency = 16

// commitFiles omits failed files from its reply. The client commits those singly to get the error.
func commitFiles(ctx context.Context, s *session, req *message.Inodes) (message.Message, error) {
	attrs := make([]fsapi.Attr, len(req.Inos))
	var g errgroup.Group
	g.SetLimit(commitConcurrency)
	for i, ino := range req.Inos {
		g.Go(func() error {
			if m, err := commit(ctx, s, &message.Inode{Ino: ino, WantLease: true}); err == nil {
				attrs[i] = m.(*message.Attr).Attr
			}
			return nil
		})
	}
	_ = g.Wait() // no function fails
	return &message.Attrs{List: slices.DeleteFunc(attrs, func(a fsapi.Attr) bool { return a.Ino == 0 })}, nil
}

// trimWriteRecords deletes the records of writes that the client will not replay. A move copies the rest while the
// volume is frozen.
func trimWriteRecords(ctx context.Context, s *session, req *message.Number) (message.Message, error) {
	if s.rec.ReadOnly || req.N <= 0 {
		return &message.Empty{}, nil
	}
	return &message.Empty{}, s.srv.o.Records.TrimSession(ctx, s.id, uint64(req.N))
}

// renew does nothing: any reply on the control connection renews the cache leases.
func renew(context.Context, *session, *message.Empty) (message.Message, error) {
	return &message.Empty{}, nil
}

func finishReclaim(_ context.Context, s *session, _ *message.Empty) (message.Message, error) {
	s.setReclaimed()
	return &message.Empty{}, nil
}

// bye ends the session in the background, since that waits for this call.
func bye(_ context.Context, s *session, _ *message.Empty) (message.Message, error) {
	s.srv.running.Go(func() { s.srv.endSession(s, 0) })
	return &message.Empty{}, nil
}

func reportLoss(ctx context.Context, s *session, q *message.Loss) (message.Message, error) {
	if !isNode(s) {
		return nil, errNotNode
	}
	ranges := make([]vfs.StagedRange, len(q.Ranges))
	for i, r := range q.Ranges {
		ranges[i] = vfs.StagedRange{Off: r.Off, N: r.N}
	}
	return &message.Empty{}, s.vol.Local.ReportLoss(ctx, q.Ino, q.Last, q.Since, ranges)
}
