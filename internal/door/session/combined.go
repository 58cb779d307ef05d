package session

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file has the optional second steps that a call can request to save a round trip. A failed step is left out of
// the reply; the client then makes that call itself and gets the error.
//
// maxLookupXattrs limits the extended attributes that one lookup returns.
const maxLookupXattrs = 4

// prefetchXattrs reads extended attributes, up to the first error. A missing attribute is nil.
func prefetchXattrs(ctx context.Context, s *session, ino fsapi.Ino, names []string) (values []*[]byte) {
	for _, name := range names[:min(len(names), maxLookupXattrs)] {
		switch v, err := s.fs().Getxattr(ctx, s.localCred(*fsapi.Root, fsapi.Call{}), ino, name); {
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

// syncAfterBatch syncs dir unless it is 0, and reports whether it did.
func syncAfterBatch(ctx context.Context, s *session, dir fsapi.Ino) bool {
	return dir != 0 && vfs.SyncDir(ctx, s.fs(), s.localCred(*fsapi.Root, fsapi.Call{}), dir) == nil
}

// resolveAhead resolves the rest of a path below a directory, up to the first error. It grants no cache leases.
func resolveAhead(ctx context.Context, s *session, at fsapi.Attr, p *message.PathAhead) (below []message.Resolved) {
	c := s.localCred(p.Cred, fsapi.Call{})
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
			found.XattrValues = prefetchXattrs(ctx, s, next.Ino, p.Xattrs)
		}
		if s.awaitDurable(ctx, at.Ino, found.Attr.Ino) != nil {
			break
		}
		below, at = append(below, found), found.Attr
	}
	return below
}

// maxFirstExtents bounds the reply to an open, which uses the control connection.
const maxFirstExtents = 256

// locateFirstRead returns the location of the range that the client will read first, or nil if it must make that call itself.
func locateFirstRead(ctx context.Context, s *session, q *message.Open, f vfs.File) *message.Located {
	if q.ReadN <= 0 || q.ReadN > rpc.MaxData || q.Flags&^vfs.OpenStable != vfs.OpenRead || !s.rights.Load().allowsDirectIO() {
		return nil
	}
	l, ok, err := s.vol.Local.Locate(ctx, s.localCred(q.Cred, fsapi.Call{}), q.Ino, q.Flags, vfs.LocateRequest{Off: q.ReadOff, N: q.ReadN})
	if err != nil || !ok || len(l.Extents) > maxFirstExtents || !handleIsCurrent(ctx, s, f, q.Flags) {
		return nil
	}
	return &message.Located{Layout: l}
}
