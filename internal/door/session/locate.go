package session

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// direct reports whether the session's bytes may bypass this server. Those of a token or a user do not: only a view checks its
// rights, and no node's relay is on its way.
func (r *rights) direct() bool { return r.who == nil }

// locate answers with where bytes are, for a node that reads them from the drives, or with the bytes.
func locate(ctx context.Context, s *session, c *rpc.Call) (rpc.Answer, error) {
	var q message.Locate
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	f, err := s.file(q.Handle)
	if err != nil {
		return rpc.Answer{}, err
	}
	if !s.rights.Load().direct() || f.flags&(vfs.OpenRead|vfs.OpenExec) == 0 || q.N > rpc.MaxData {
		return s.read(ctx, c, f, q.Off, q.N)
	}
	l, ok, err := s.vol.Local.Locate(ctx, f.cred, f.Ino(), f.flags, q.Locating)
	if err != nil || !ok || !locatable(ctx, s, f, f.flags) {
		return s.read(ctx, c, f, q.Off, q.N)
	}
	return rpc.Answer{Head: message.Marshal(&message.Located{Located: l})}, nil
}

// locatable reports whether extents that were just located in an inode are those that its handle f reads.
func locatable(ctx context.Context, s *session, f vfs.File, flags vfs.OpenFlags) bool {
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

// read answers with bytes of a file.
func (s *session) read(ctx context.Context, c *rpc.Call, f *file, off, n int64) (rpc.Answer, error) {
	if n < 0 || n > rpc.MaxData {
		return rpc.Answer{}, fsapi.Errorf(fsapi.Invalid, "a read of %d bytes: the maximum is %d", n, rpc.MaxData)
	}
	p := c.Room(int(n))
	got, err := f.ReadAt(ctx, p, off)
	return rpc.Answer{Data: p[:got]}, err
}
