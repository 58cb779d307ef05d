package session

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// allowsDirectIO reports whether the session's data may bypass this server. That of a token or a user may not: only the
// access.View here checks its rights.
func (r *rights) allowsDirectIO() bool { return r.principal == nil }

// locate serves a read for a node that can reach the drives. It replies with the extents and their drives, and falls
// back to sending the bytes.
func locate(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
	var q message.Locate
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	f, err := s.file(q.Handle)
	if err != nil {
		return rpc.Reply{}, err
	}
	if !s.rights.Load().allowsDirectIO() || f.flags&(vfs.OpenRead|vfs.OpenExec) == 0 || q.N > rpc.MaxData {
		return s.readReply(ctx, c, f, q.Off, q.N)
	}
	l, ok, err := s.vol.Local.Locate(ctx, f.cred, f.Ino(), f.flags, q.LocateRequest)
	if err != nil || !ok || !handleIsCurrent(ctx, s, f, f.flags) {
		return s.readReply(ctx, c, f, q.Off, q.N)
	}
	return rpc.Reply{Head: message.Marshal(&message.Located{Layout: l})}, nil
}

// handleIsCurrent reports whether f reads the inode's current content. A vfs.OpenStable handle may read an older one.
func handleIsCurrent(ctx context.Context, s *session, f vfs.File, flags vfs.OpenFlags) bool {
	if flags&vfs.OpenStable == 0 {
		return true
	}
	opened, err := f.Attr(ctx)
	if err != nil {
		return false
	}
	now, err := s.fs().Getattr(ctx, f.Ino())
	return err == nil && vfs.SameContent(&opened, &now)
}

func (s *session) readReply(ctx context.Context, c *rpc.Call, f *file, off, n int64) (rpc.Reply, error) {
	if n < 0 || n > rpc.MaxData {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "a read of %d bytes: the maximum is %d", n, rpc.MaxData)
	}
	p := c.ReplyBuffer(int(n))
	got, err := f.ReadAt(ctx, p, off)
	return rpc.Reply{Data: p[:got]}, err
}
