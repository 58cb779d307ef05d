package session

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file has the handlers for vfs.Dir, and the extended attributes that come with a listing.

func openDir(ctx context.Context, s *session, req *message.Open, _ []byte) (message.Message, error) {
	d, err := s.fs().OpenDir(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Ino)
	if err != nil {
		return nil, err
	}
	s.addDir(req.Handle, d, req.Ino)
	return &message.Opened{Token: s.tokens.sign(&message.ReopenToken{Ino: req.Ino, IsDir: true, Cred: req.Cred})}, nil
}

// Limits of one page of a directory listing.
const (
	pageEntries = 4096
	pageBytes   = 512 << 10
	entryBytes  = 96 // of an entry besides its name
)

func readDir(ctx context.Context, s *session, req *message.ReadDir) (_ message.Message, err error) {
	if req.Prefetch {
		ctx, req.Cred.NoAtime = vfs.WithRecallMode(ctx, vfs.RecallNothing), true
		if v := s.rights.Load().view; v != nil && !v.MayListAll(ctx, req.Dir) { // an entry whose check meets a lease would be left out
			return nil, fsapi.Errorf(fsapi.Busy, "directory %d is listed only on demand", req.Dir)
		}
	}
	var d vfs.Dir
	if req.Dir == 0 {
		d, err = s.dir(req.Handle)
	} else if d, err = s.fs().OpenDir(ctx, s.localCred(req.Cred, fsapi.Call{}), req.Dir); err == nil {
		defer func() { _ = d.Close() }()
	}
	if err != nil {
		return nil, err
	}
	out, size, inos := &message.Entries{End: true}, 0, []fsapi.Ino{}
	err = s.withLease(req.WantLease, func(grant func(...fsapi.Ino)) error {
		err := d.Read(ctx, req.Cookie, req.Attrs, func(e fsapi.Dirent) bool {
			if len(out.List) >= min(int(req.Limit), pageEntries) || size >= pageBytes {
				out.End = false
				return false
			}
			if !req.Attrs { // they may be stale, and the client would cache them
				e.Attr = fsapi.Attr{}
			}
			size += len(e.Name) + entryBytes
			out.List = append(out.List, e)
			inos = append(inos, e.Ino)
			return true
		})
		if req.Dir != 0 && req.WantLease && err == nil { // a handle may have buffered its entries before the lease
			out.Xattrs, inos = xattrsOfEntries(ctx, s, out.List, req.SkipXattrs), append(inos, req.Dir)
			out.Unannounced = s.vol.Local.InHistory(ctx, req.Dir)
		}
		grant(inos...) // "." is the directory
		return err
	})
	if err == nil {
		err = s.awaitDurable(ctx, inos...)
	}
	return out, err
}

func readNames(ctx context.Context, s *session, req *message.ReadDir) (message.Message, error) {
	d, err := s.dir(req.Handle)
	if err != nil {
		return nil, err
	}
	out, size, inos := &message.Entries{End: true}, 0, []fsapi.Ino{}
	limit := min(int(req.Limit), pageEntries)
	err = d.ReadNames(vfs.WithNamesWanted(ctx, limit+1), req.After, req.Xattr, func(e fsapi.Dirent, value []byte) bool {
		if len(out.List) >= limit || size >= pageBytes {
			out.End = false
			return false
		}
		size += len(e.Name) + len(value) + entryBytes
		out.List = append(out.List, e)
		inos = append(inos, e.Ino)
		var v *[]byte
		if value != nil {
			v = &value
		}
		out.Values = append(out.Values, v)
		return true
	})
	if err == nil {
		err = s.awaitDurable(ctx, inos...)
	}
	return out, err
}

func syncDir(ctx context.Context, s *session, req *message.Sync, _ []byte) (message.Message, error) {
	d, err := s.dir(req.Handle)
	if err == nil {
		err = d.Sync(ctx)
	}
	return &message.Empty{}, err
}

// Limits of the values in message.Xattrs. They hold the ACLs and Samba's attributes of an ordinary file.
const (
	maxXattrValues     = 8
	maxXattrValueBytes = 1 << 10
)

func xattrs(ctx context.Context, s *session, req *message.Inode) (x message.Message, err error) {
	err = s.withLeaseOf(scopeOf(req), func(grant func(...fsapi.Ino)) (err error) {
		grant(req.Ino)
		x, err = readXattrs(ctx, s, req.Ino)
		return err
	})
	if err != nil {
		return nil, err
	}
	return x, s.awaitDurable(ctx, req.Ino)
}

// readXattrs reads the extended attributes of an inode, for a client whose kernel checks who may see them.
func readXattrs(ctx context.Context, s *session, ino fsapi.Ino) (*message.Xattrs, error) {
	c := s.localCred(*fsapi.Root, fsapi.Call{})
	names, err := s.fs().Listxattr(ctx, c, ino)
	if err != nil {
		return nil, err
	}
	x := &message.Xattrs{Names: names, Values: make([]*[]byte, min(len(names), maxXattrValues))}
	for i := range x.Values {
		if strings.HasPrefix(names[i], "trusted.") {
			continue
		}
		if v, err := s.fs().Getxattr(ctx, c, ino, names[i]); err == nil && len(v) <= maxXattrValueBytes {
			x.Values[i] = &v
		}
	}
	return x, nil
}

// xattrsOfEntries returns message.Entries.Xattrs for the entries that have attributes, up to pageBytes. The entries must have been
// read under the same withLease. With skip, it only says which have none.
func xattrsOfEntries(ctx context.Context, s *session, list []fsapi.Dirent, skip bool) []*message.Xattrs {
	all, none, size := make([]*message.Xattrs, len(list)), &message.Xattrs{}, 0
	for i := range list {
		switch e := &list[i]; {
		case e.Attr.Ino != e.Ino || e.Name == "..":
		case e.NoXattrs:
			all[i] = none
		case !skip && size < pageBytes:
			if x, err := readXattrs(ctx, s, e.Ino); err == nil {
				all[i], size = x, size+len(message.Marshal(x))
			}
		}
	}
	return all
}
