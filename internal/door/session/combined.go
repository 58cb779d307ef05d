package session

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// maxLookupXattrs is how many extended attributes one lookup brings.
const maxLookupXattrs = 4

// xattrsOf reads the extended attributes that a lookup wants, up to the first that fails: the client asks for that
// one itself, and hears why.
func xattrsOf(ctx context.Context, s *session, ino fsapi.Ino, names []string) (values []*[]byte) {
	for _, name := range names[:min(len(names), maxLookupXattrs)] {
		switch v, err := s.fs().Getxattr(ctx, s.by(*fsapi.Root, fsapi.Call{}), ino, name); {
		case err == nil:
			values = append(values, &v)
		case errors.Is(err, fsapi.NoAttr):
			values = append(values, nil)
		default:
			return values
		}
	}
	return values
}

// synced syncs a directory after a batch, if one is named. After a failure the client asks for it alone.
func synced(ctx context.Context, s *session, dir fsapi.Ino) bool {
	return dir != 0 && vfs.SyncDir(ctx, s.fs(), s.by(*fsapi.Root, fsapi.Call{}), dir) == nil
}

// lookBelow resolves the names that a client will look up below a directory, without leases. It stops at the first
// error: the client asks for that name itself, and hears why.
func lookBelow(ctx context.Context, s *session, at fsapi.Attr, p *message.PathAhead) (below []message.Resolved) {
	c := s.by(p.Cred, fsapi.Call{})
	for i, name := range p.Names[:min(len(p.Names), vfs.MaxLookahead)] {
		if at.Type != fsapi.TypeDirectory {
			break
		}
		next, err := s.fs().Lookup(ctx, c, at.Ino, name)
		var found message.Resolved
		if err == nil {
			found.Attr = next
		} else if !errors.Is(err, fsapi.NotExist) {
			break
		}
		if err == nil && i == len(p.Names)-1 {
			found.Values = xattrsOf(ctx, s, next.Ino, p.Xattrs)
		}
		if s.confirm(ctx, at.Ino, found.Attr.Ino) != nil {
			break
		}
		below, at = append(below, found), found.Attr
	}
	return below
}

// maxFirstExtents bounds the answer to an open, which travels over the control connection.
const maxFirstExtents = 256

// locateFirst says where the bytes are that a client will read first of a file that it opens; nil: it must ask.
func locateFirst(ctx context.Context, s *session, q *message.Open, f vfs.File) *message.Located {
	if q.ReadN <= 0 || q.ReadN > rpc.MaxData || q.Flags&^vfs.OpenStable != vfs.OpenRead || !s.rights.Load().direct() {
		return nil
	}
	l, ok, err := s.vol.Local.Locate(ctx, s.by(q.Cred, fsapi.Call{}), q.Ino, q.Flags, vfs.Locating{Off: q.ReadOff, N: q.ReadN})
	if err != nil || !ok || len(l.Extents) > maxFirstExtents || !locatable(ctx, s, f, q.Flags) {
		return nil
	}
	return &message.Located{Located: l}
}
