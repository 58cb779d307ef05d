package export

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Open returns the FS for a client that has mounted the directory root: the whole volume, or a view that is
// confined to the exported directory. It returns the same value for as long as the volume's FS and that
// directory stay the same.
func (x *Rule) Open(ctx context.Context, in Volumes, volume fsapi.VolumeID, root fsapi.Ino) (vfs.FS, error) {
	fs, err := in.Numbered(volume)
	if err != nil || x.needsNoView(root) {
		return fs, err
	}
	x.mu.RLock()
	known := cmp.Or(x.views[viewKey{volume: volume}], x.views[viewKey{volume, root}])
	x.mu.RUnlock()
	if known != nil && known.whole == fs {
		return known.served(), nil
	}
	return x.resolveView(ctx, in, fs, volume, root) // after a restart, or a move of the volume
}

// needsNoView reports whether a client that has mounted root can use the volume directly. That is so for a
// mount of a whole volume, and within a snapshot: nothing can be moved out of it, and Lookup stops ".." at
// root.
func (x *Rule) needsNoView(root fsapi.Ino) bool {
	return x.Path == "/" || root == fsapi.RootIno || root >= fsapi.FirstVirtualIno
}

// resolveView resolves the export's path again, and returns the view of the directory that is there now.
func (x *Rule) resolveView(ctx context.Context, in Volumes, fs vfs.FS, volume fsapi.VolumeID, root fsapi.Ino) (vfs.FS, error) {
	id, top, err := Walk(ctx, in, x.Path)
	if err != nil && !isPathError(err) {
		return nil, err
	}
	if now, _ := in.Numbered(id); err != nil || now != fs { // the export was renamed: confine the client to the directory it mounted
		return x.confine(viewKey{volume, root}, fs, root), nil
	}
	return x.confine(viewKey{volume: volume}, fs, top.Ino), nil
}

// MayChangeXattr returns fsapi.NotPermitted if who, a result of Rule.As, is unprivileged and the attribute is
// an export's mark or controls access to an S3 bucket. Tokens have the same restriction for buckets: a right
// granted there would reach beyond the export, and outlive it.
func MayChangeXattr(who *fsapi.Cred, name string) error {
	if who.Unprivileged && strings.HasPrefix(name, markPrefix) {
		return fsapi.Errorf(fsapi.NotPermitted, "only an administrator changes the attribute %s", name)
	}
	if who.Unprivileged && (name == access.PolicyXattr || name == access.BucketXattr) {
		return fsapi.Errorf(fsapi.NotPermitted, "only an administrator changes the attribute %s: use S3 to change the settings of a bucket", name)
	}
	return nil
}

// viewKey identifies a view of an export. root is 0, or the mounted directory if the export's path no longer
// resolves.
type viewKey struct {
	volume fsapi.VolumeID
	root   fsapi.Ino
}

// confine returns the view of the directory top, and caches it under key.
func (x *Rule) confine(key viewKey, fs vfs.FS, top fsapi.Ino) vfs.FS {
	x.mu.Lock()
	defer x.mu.Unlock()
	c := x.views[key]
	if c == nil || c.whole != fs || c.top != top {
		// The grant serves only to confine the view. Rule.As determines the user, and makes a client's root
		// unprivileged.
		who := &access.Principal{Credential: access.Fixed(access.Grant{Role: access.RoleAdmin, Dir: top})}
		c = &confined{View: access.StandaloneView(who, fs, ""), whole: fs, top: top}
		x.views[key] = c
	}
	return c.served()
}

// confined is the view of an exported directory. access.View authorizes by path, but these clients refer to
// files by handles, which outlive names. confined adds the cases of hard links, unlinked open files and
// retransmitted calls.
type confined struct {
	*access.View
	whole vfs.FS
	top   fsapi.Ino
}

func (c *confined) served() vfs.FS {
	if c.top == fsapi.RootIno { // the export's path is that of a volume, or a link to its root
		return c.whole
	}
	return c
}

// Getattr implements vfs.FS. A file without a name in the export is fsapi.Stale.
func (c *confined) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	a, err := c.View.Getattr(ctx, ino)
	if !errors.Is(err, fsapi.Access) {
		return a, err
	}
	if l, ok := c.whole.(vfs.LinkLister); ok {
		links, _ := l.HardLinks(ctx, ino) // without them, the client looks the name up again
		for _, link := range links {
			if a, err := c.Lookup(ctx, fsapi.Root, link.Dir, link.Name); err == nil && a.Ino == ino {
				return a, nil // the lookup makes the view authorize the file by this name from now on
			}
		}
	}
	return fsapi.Attr{}, fsapi.Errorf(fsapi.Stale, "inode %d is not in the exported directory", ino)
}

// deleted reports whether the view refused an inode only because it is unlinked. Such access is allowed: the
// client got the handle while the file had a name, and may still have the file open.
func (c *confined) deleted(ctx context.Context, ino fsapi.Ino, refusal error) bool {
	if !errors.Is(refusal, fsapi.Stale) {
		return false
	}
	a, err := c.whole.Getattr(ctx, ino)
	return err == nil && a.Nlink == 0
}

// Open implements vfs.FS.
func (c *confined) Open(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := c.View.Open(ctx, who, ino, flags)
	if c.deleted(ctx, ino, err) {
		return c.whole.Open(ctx, who, ino, flags)
	}
	return f, err
}

// Setattr implements vfs.FS.
func (c *confined) Setattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	a, err := c.View.Setattr(ctx, who, ino, s)
	if c.deleted(ctx, ino, err) {
		return c.whole.Setattr(ctx, who, ino, s)
	}
	return c.orCachedResult(ctx, who, a, err)
}
