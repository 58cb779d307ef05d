package session

import (
	"context"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file has the handlers for vfs.FS. Each waits until the state that its reply depends on is durable
// (D9). A mutation that an earlier server executed is not executed again.

func (s *session) awaitDurable(ctx context.Context, inos ...fsapi.Ino) error {
	if s.srv.o.ConfirmLeadership != nil {
		return nil // handler.tryCall waits for all state
	}
	return s.vol.Local.AwaitDurable(ctx, inos...)
}

// alreadyExecuted reports whether an earlier server executed a retransmitted call, and which inode it created.
func (s *session) alreadyExecuted(ctx context.Context, h *message.Head) (created fsapi.Ino, ok bool, err error) {
	if !h.IsRetransmit {
		return 0, false, nil
	}
	return s.srv.o.Records.WasExecuted(ctx, fsapi.Call{Session: s.id, Slot: h.Slot, Seq: h.Seq})
}

func (s *session) attrReply(ctx context.Context, ino fsapi.Ino) (message.Message, error) {
	a, err := s.fs().Getattr(ctx, ino)
	if err == nil {
		err = s.awaitDurable(ctx, ino)
	}
	return &message.Attr{Attr: a}, err
}

func lookup(ctx context.Context, s *session, req *message.Named) (message.Message, error) {
	var a fsapi.Attr
	err := s.withLease(req.WantLease, func(grant func(...fsapi.Ino)) (err error) {
		a, err = s.fs().Lookup(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Dir, req.Name)
		grant(req.Dir, a.Ino)
		return err
	})
	if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
		return nil, err
	}
	found := &message.LookupReply{Attr: a}
	if err == nil {
		found.XattrValues = prefetchXattrs(ctx, s, a.Ino, req.Xattrs)
	}
	if err == nil && req.Ahead != nil {
		found.Prefetched = resolveAhead(ctx, s, a, req.Ahead)
	}
	if cerr := s.vol.Local.AwaitLookup(ctx, req.Dir, a.Ino); cerr != nil {
		return nil, cerr
	}
	return found, err
}

func getattr(ctx context.Context, s *session, req *message.Inode) (message.Message, error) {
	var a message.Attr
	err := s.withLeaseOf(scopeOf(req), func(grant func(...fsapi.Ino)) (err error) {
		grant(req.Ino)
		a.Attr, err = s.fs().Getattr(ctx, req.Ino)
		return err
	})
	if err == nil {
		err = s.vol.Local.AwaitDurable(ctx, req.Ino)
	}
	return &a, err
}

// readSmallFile returns a file's attributes and, if it is small, its content, under a cache lease and without leaving
// it open. The client reports actual reads with message.NoticeRead.
func readSmallFile(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
	var req message.ReadSmall
	if err := message.Unmarshal(c.Head, &req); err != nil {
		return rpc.Reply{}, err
	}
	if req.Flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 || req.MaxSize > rpc.MaxData {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "a read without open must be read-only and at most %d bytes", rpc.MaxData)
	}
	if req.Prefetch {
		ctx = vfs.WithRecallMode(ctx, vfs.RecallNothing)
	}
	var m message.SmallFile
	var p []byte
	err := s.withLease(true, func(grant func(...fsapi.Ino)) error {
		grant(req.Ino)
		f, err := s.fs().Open(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Ino, req.Flags|vfs.OpenNoAtime)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if m.Attr, err = f.Attr(ctx); err != nil || m.Attr.Size > int64(req.MaxSize) {
			return err
		}
		p = c.ReplyBuffer(int(m.Attr.Size) + 1)
		n, err := f.ReadAt(ctx, p, 0)
		if err != nil {
			return err
		}
		was := m.Attr.Change
		m.Attr, err = f.Attr(ctx)
		p, m.HasData = p[:n], m.Attr.Change == was && m.Attr.Size == int64(n)
		return err
	})
	if err == nil {
		err = s.awaitDurable(ctx, req.Ino)
	}
	if err != nil || !m.HasData {
		p = nil
	}
	return rpc.Reply{Head: message.Marshal(&m), Data: p}, err
}

func setattr(ctx context.Context, s *session, req *message.Setattr, _ []byte) (message.Message, error) {
	if done, err := s.alreadyApplied(ctx, req.Ino, req.IsRetransmit, &req.Data); err != nil || done {
		return s.duplicateReply(ctx, req.Ino, err)
	}
	c, set := s.mutationCred(req.Cred, &req.Head, req.Request), s.fs().Setattr
	switch {
	case !req.Data.AckedAt.IsZero():
		c = s.replayCred(&req.Cred)
		if v := s.rights.Load().view; v != nil {
			set = func(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, to vfs.SetAttr) (fsapi.Attr, error) {
				return v.SetattrAgain(ctx, c, ino, to, s.findOpen)
			}
		}
	case req.Data.Seq != 0: // size and times are buffered, so the call must not be recorded as executed
		c.Call.Seq = 0
	default:
		if _, done, err := s.alreadyExecuted(ctx, &req.Head); err != nil || done {
			return s.duplicateReply(ctx, req.Ino, err)
		}
	}
	c.Call.Write = req.Data
	a, err := set(ctx, c, req.Ino, req.Set)
	if err == nil {
		err = s.awaitDurable(ctx, req.Ino)
	}
	return &message.Attr{Attr: a}, err
}

// duplicateReply replies to an already executed change with the current attributes.
func (s *session) duplicateReply(ctx context.Context, ino fsapi.Ino, err error) (message.Message, error) {
	if err != nil {
		return nil, err
	}
	return s.attrReply(ctx, ino)
}

func mayAccess(ctx context.Context, s *session, req *message.Access) (message.Message, error) {
	return &message.Empty{}, s.fs().Access(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Ino, req.Want)
}

func readlink(ctx context.Context, s *session, req *message.Inode) (message.Message, error) {
	t, err := s.fs().Readlink(ctx, req.Ino)
	return &message.Text{Text: t}, err
}

func mknod(ctx context.Context, s *session, req *message.Make, _ []byte) (message.Message, error) {
	if created, done, err := s.alreadyExecuted(ctx, &req.Head); err != nil || done {
		return s.duplicateReply(ctx, created, err)
	}
	var m message.MknodReply
	err := s.withLease(req.WantLease, func(grant func(...fsapi.Ino)) (err error) {
		m, err = s.dirLease.mknod(ctx, req)
		grant(m.Attr.Ino)
		return err
	})
	if err == nil {
		err = s.awaitDurable(ctx, req.Dir, m.Attr.Ino)
	}
	return &m, err
}

func create(ctx context.Context, s *session, req *message.Make, _ []byte) (message.Message, error) {
	c := s.mutationCred(req.Cred, &req.Head, req.Request)
	created, done, err := s.alreadyExecuted(ctx, &req.Head)
	if err != nil {
		return nil, err
	}
	var a fsapi.Attr
	var f vfs.File
	existed := false
	if done {
		if f, err = s.reopenCreated(ctx, c, created, req.Flags); err == nil {
			a, err = f.Attr(ctx)
		}
	} else {
		a, f, existed, err = s.createOrOpen(ctx, c, req)
	}
	if err != nil {
		return nil, err
	}
	o, err := s.openReply(ctx, req.Handle, f, a, req.Flags, req.Cred, req.Dir)
	if err == nil {
		o.Existed = existed
	}
	return o, err
}

// reopenCreated opens the file that an earlier server created for a retransmitted Create.
func (s *session) reopenCreated(ctx context.Context, c *fsapi.Cred, created fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	// The call need not be the one that it claims to repeat: a confined client must own the file, or may open it anyway.
	if r := s.rights.Load(); r.confined {
		if a, err := r.fs.Getattr(ctx, created); err != nil || a.Nlink == 0 || r.grant.User != nil && a.Uid != r.grant.User.Cred.Uid {
			return r.fs.Open(ctx, c, created, flags&^(vfs.OpenTrunc|vfs.OpenExcl))
		}
	}
	return s.reopen(ctx, c, created, flags, "")
}

// createOrOpen is vfs.FS.Create that also reports whether the file existed.
func (s *session) createOrOpen(ctx context.Context, c *fsapi.Cred, req *message.Make) (a fsapi.Attr, f vfs.File, existed bool, err error) {
	for {
		a, f, err = s.fs().Create(ctx, c, req.Dir, req.Name, req.Node, req.Flags|vfs.OpenExcl)
		if req.Flags&vfs.OpenExcl != 0 || err == nil || fsapi.KindOf(err) != fsapi.Exist {
			return a, f, false, err
		}
		if a, err = s.fs().Lookup(ctx, c, req.Dir, req.Name); err == nil {
			if a.Type == fsapi.TypeDirectory {
				return a, nil, true, fsapi.Errorf(fsapi.IsDir, "%q is a directory", req.Name)
			}
			f, err = s.fs().Open(ctx, c, a.Ino, req.Flags)
		}
		if err == nil {
			return a, f, true, nil
		}
		if k := fsapi.KindOf(err); k != fsapi.NotExist && k != fsapi.Stale {
			return a, nil, true, err
		} // else it was removed meanwhile
	}
}

// openReply registers an open file and builds the reply with its reopen token. It closes f on error.
func (s *session) openReply(ctx context.Context, handle uint64, f vfs.File, a fsapi.Attr, flags vfs.OpenFlags, c fsapi.Cred, dependsOn ...fsapi.Ino) (*message.Opened, error) {
	if err := s.awaitDurable(ctx, append(dependsOn, a.Ino)...); err != nil {
		_ = f.Close()
		return nil, err
	}
	s.addFile(handle, f, flags, s.localCred(c, fsapi.Call{}))
	list, err := s.fs().Listxattr(ctx, fsapi.Root, a.Ino)
	return &message.Opened{
		Attr: a, NeedsReplay: s.vol.Local.NeedsReplay(ctx, a.Ino), NoXattrs: err == nil && len(list) == 0,
		Token: s.tokens.sign(&message.ReopenToken{Ino: a.Ino, Flags: flags, Cred: c, Path: access.LastPath(f), Btime: a.Btime}),
	}, nil
}

func link(ctx context.Context, s *session, req *message.Link, _ []byte) (message.Message, error) {
	if _, done, err := s.alreadyExecuted(ctx, &req.Head); err != nil || done {
		return s.duplicateReply(ctx, req.Ino, err)
	}
	a, err := s.fs().Link(ctx, s.mutationCred(req.Cred, &req.Head, req.Request), req.Ino, req.Dir, req.Name)
	if err == nil {
		err = s.awaitDurable(ctx, req.Dir, req.Ino)
	}
	return &message.Attr{Attr: a}, err
}

// mutateOnce runs a mutation that has no result, unless an earlier server executed it.
func (s *session) mutateOnce(ctx context.Context, h *message.Head, do func() error, dirs ...fsapi.Ino) (message.Message, error) {
	_, done, err := s.alreadyExecuted(ctx, h)
	if err == nil && !done {
		err = do()
	}
	if err == nil {
		err = s.awaitDurable(ctx, dirs...)
	}
	return &message.Empty{}, err
}

func unlink(ctx context.Context, s *session, req *message.Named, _ []byte) (message.Message, error) {
	return s.mutateOnce(ctx, &req.Head, func() error {
		return s.fs().Unlink(ctx, s.mutationCred(req.Cred, &req.Head, req.Request), req.Dir, req.Name)
	}, req.Dir)
}

func rmdir(ctx context.Context, s *session, req *message.Named, _ []byte) (message.Message, error) {
	return s.mutateOnce(ctx, &req.Head, func() error {
		return s.fs().Rmdir(ctx, s.mutationCred(req.Cred, &req.Head, req.Request), req.Dir, req.Name)
	}, req.Dir)
}

func rename(ctx context.Context, s *session, req *message.Rename, _ []byte) (message.Message, error) {
	return s.mutateOnce(ctx, &req.Head, func() error {
		return s.fs().Rename(ctx, s.mutationCred(req.Cred, &req.Head, req.Request), req.FromDir, req.From, req.ToDir, req.To, req.Flags)
	}, req.FromDir, req.ToDir)
}

func setxattr(ctx context.Context, s *session, req *message.Xattr, _ []byte) (message.Message, error) {
	return s.mutateOnce(ctx, &req.Head, func() error {
		return s.fs().Setxattr(ctx, s.mutationCred(req.Cred, &req.Head, req.Request), req.Ino, req.Name, req.Value, req.Flags)
	}, req.Ino)
}

func removexattr(ctx context.Context, s *session, req *message.Xattr, _ []byte) (message.Message, error) {
	return s.mutateOnce(ctx, &req.Head, func() error {
		return s.fs().Removexattr(ctx, s.mutationCred(req.Cred, &req.Head, req.Request), req.Ino, req.Name)
	}, req.Ino)
}

func getxattr(ctx context.Context, s *session, req *message.Xattr) (message.Message, error) {
	v, err := s.fs().Getxattr(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Ino, req.Name)
	if err == nil {
		err = s.awaitDurable(ctx, req.Ino)
	}
	return &message.Octets{Value: v}, err
}

func listxattr(ctx context.Context, s *session, req *message.Xattr) (message.Message, error) {
	list, err := s.fs().Listxattr(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Ino)
	if err == nil {
		err = s.awaitDurable(ctx, req.Ino)
	}
	return &message.Texts{List: list}, err
}

func statfs(ctx context.Context, s *session, req *message.Inode) (message.Message, error) {
	st, err := s.fs().Statfs(ctx, req.Ino)
	return &message.StatFS{StatFS: st}, err
}

// batch runs a batch. If an earlier server executed it, the reply has the current attributes at its paths.
func batch(ctx context.Context, s *session, req *message.Batch, _ []byte) (message.Message, error) {
	c := s.mutationCred(req.Cred, &req.Head, "")
	_, done, err := s.alreadyExecuted(ctx, &req.Head)
	if err != nil {
		return nil, err
	}
	var attrs []fsapi.Attr
	if done {
		attrs = make([]fsapi.Attr, len(req.Ops))
		for i := range req.Ops {
			path := req.Ops[i].Path
			if req.Ops[i].Kind == vfs.OpRename {
				path = req.Ops[i].To
			}
			if a, err := vfs.Walk(ctx, s.fs(), c, path, false); err == nil {
				attrs[i] = a
			}
		}
	} else if attrs, err = s.fs().Batch(ctx, c, req.Ops); err != nil {
		return nil, err
	}
	for _, a := range attrs {
		if err := s.awaitDurable(ctx, a.Ino); err != nil {
			return nil, err
		}
	}
	return &message.BatchReply{List: attrs, Synced: syncAfterBatch(ctx, s, req.SyncDir)}, nil
}

func syncfs(ctx context.Context, s *session, _ *message.Empty) (message.Message, error) {
	return &message.Empty{}, s.fs().Syncfs(ctx)
}

func parent(ctx context.Context, s *session, req *message.Inode) (message.Message, error) {
	var dir fsapi.Ino
	var name string
	err := s.withLease(req.WantLease, func(grant func(...fsapi.Ino)) (err error) {
		grant(req.Ino)
		dir, name, err = s.fs().Parent(ctx, req.Ino)
		return err
	})
	if err == nil {
		err = s.awaitDurable(ctx, req.Ino)
	}
	return &message.DirName{Dir: dir, Name: name}, err
}
