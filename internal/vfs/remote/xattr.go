package remote

import (
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// noXattrs are the extended attributes of a new inode.
var noXattrs = &message.Xattrs{}

func errNoXattr(ino fsapi.Ino, name string) error {
	return fsapi.Errorf(fsapi.NoAttr, "inode %d has no %s", ino, name)
}

// isStoredXattr reports whether a name is valid, and listxattr(2) shows if an inode has it. The server computes some others.
func isStoredXattr(name string) bool {
	space, rest, _ := strings.Cut(name, ".")
	plain := (space == "user" || space == "security") && rest != "" && !strings.HasPrefix(rest, "strake.")
	return name == accessACL || name == defaultACL || plain && len(name) <= fsapi.MaxXattrName && !strings.Contains(name, "\x00")
}

// knownXattrs returns the extended attributes of an inode from the directory lease or the cache, which it fills for a mount. It
// returns nil if the caller must ask the server.
func (fs *FS) knownXattrs(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (x *message.Xattrs, err error) {
	if x = fs.dirLease.xattrs(ctx, ino); x != nil && skipsPermissionCheck(c) {
		return x, nil
	}
	if err := fs.dirLease.flushInode(ctx, ino); err != nil || !isMount(c) || ino >= fsapi.FirstVirtualIno || !fs.has(message.FeatureListings) {
		return nil, err
	}
	if fs.cache.underLease(ctx, func() bool {
		if x = nil; fs.cache.entries[ino] != nil {
			x = fs.cache.entries[ino].xattrs
		}
		return x != nil
	}) {
		return x, nil
	}
	startSeq, wantLease := fs.cache.beginFillOf(leasePermissions, ino)
	if !wantLease {
		return nil, nil
	}
	x = &message.Xattrs{}
	if err := fs.call(ctx, message.OpXattrs, &message.Inode{Ino: ino, WantPermissionLease: true}, x); fsapi.KindOf(err) == fsapi.NotSupported {
		return nil, nil // an older server has taken over
	} else if err != nil {
		return nil, err
	}
	fs.cache.fillPart(startSeq, leasePermissions, ino, func(entry *cacheEntry) { entry.xattrs = x })
	return x, nil
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name == vfs.CapabilityXattr && hasNoXattrs(fs, ino) { // the kernel asks before each write
		return nil, errNoXattr(ino, name)
	}
	if isStoredXattr(name) {
		x, err := fs.knownXattrs(ctx, c, ino)
		if err != nil {
			return nil, err
		}
		if x != nil {
			switch i := slices.Index(x.Names, name); {
			case i < 0:
				return nil, errNoXattr(ino, name)
			case i < len(x.Values) && x.Values[i] != nil:
				return fs.idMap.Load().mapACL(name, append([]byte{}, *x.Values[i]...), false), nil
			}
		}
	}
	if err := fs.dirLease.flushInode(ctx, ino); err != nil {
		return nil, err
	}
	a := message.Octets{}
	if err := fs.call(ctx, message.OpGetxattr, &message.Xattr{Cred: *c, Ino: ino, Name: name}, &a); err != nil {
		return nil, err
	}
	if a.Value == nil {
		a.Value = []byte{}
	}
	return fs.idMap.Load().mapACL(name, a.Value, false), nil
}

// Setxattr implements vfs.FS.
func (fs *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	if name == accessACL && flags == 0 && fs.dirLease.setModeByACL(ctx, c, ino, value) {
		return nil
	}
	i := fs.acquireInode(ino)
	defer i.release()
	defer i.setNoXattrs(false)
	fs.cache.invalidate(ctx, ino, beforeChange)
	defer fs.cache.invalidate(ctx, ino, afterChange)
	return fs.callOnce(ctx, message.OpSetxattr, &message.Xattr{Cred: *c, Ino: ino, Name: name, Value: fs.idMap.Load().mapACL(name, value, true), Flags: flags, Request: message.EncodeRequestID(c.Call.Request)}, &message.Empty{})
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	x, err := fs.knownXattrs(ctx, c, ino)
	if err != nil {
		return nil, err
	}
	if x != nil {
		return slices.DeleteFunc(slices.Clone(x.Names), func(name string) bool { return c.Uid != 0 && strings.HasPrefix(name, "trusted.") }), nil
	}
	var a message.Texts
	err = fs.call(ctx, message.OpListxattr, &message.Xattr{Cred: *c, Ino: ino}, &a)
	return a.List, err
}

// Removexattr implements vfs.FS.
func (fs *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	fs.cache.invalidate(ctx, ino, beforeChange)
	defer fs.cache.invalidate(ctx, ino, afterChange)
	return fs.callOnce(ctx, message.OpRemovexattr, &message.Xattr{Cred: *c, Ino: ino, Name: name, Request: message.EncodeRequestID(c.Call.Request)}, &message.Empty{})
}
