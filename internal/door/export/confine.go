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

// Open is a volume as the clients of the export may use it: all of it, or a view of the exported
// directory. root is what the client has mounted. The result is the same value for as long as the
// volume's FS and the exported directory are.
func (x *Rule) Open(ctx context.Context, in Volumes, volume fsapi.VolumeID, root fsapi.Ino) (vfs.FS, error) {
	fs, err := in.Numbered(volume)
	if err != nil || x.whole(root) {
		return fs, err
	}
	x.mu.RLock()
	known := cmp.Or(x.views[viewKey{volume: volume}], x.views[viewKey{volume, root}])
	x.mu.RUnlock()
	if known != nil && known.whole == fs {
		return known.served(), nil
	}
	return x.lookAgain(ctx, in, fs, volume, root) // after a restart, or a move of the volume
}

// whole reports whether a client that has mounted root needs no view. Nothing can be moved out of a
// snapshot, and Lookup stops at root.
func (x *Rule) whole(root fsapi.Ino) bool {
	return x.Path == "/" || root == fsapi.RootIno || root >= fsapi.FirstVirtualIno
}

// lookAgain is Open by what is at the export's path now.
func (x *Rule) lookAgain(ctx context.Context, in Volumes, fs vfs.FS, volume fsapi.VolumeID, root fsapi.Ino) (vfs.FS, error) {
	id, top, err := Walk(ctx, in, x.Path)
	if err != nil && !leadsNowhere(err) {
		return nil, err
	}
	if now, _ := in.Numbered(id); err != nil || now != fs { // it was renamed: the client keeps what it mounted
		return x.confine(viewKey{volume, root}, fs, root), nil
	}
	return x.confine(viewKey{volume: volume}, fs, top.Ino), nil
}

// MayChangeXattr refuses a user of Rule.As the attributes that say who may use a bucket, as for a token: a right given there
// would reach beyond the export, and outlive it. So it does with the marks of exports. fsapi.NotPermitted.
func MayChangeXattr(who *fsapi.Cred, name string) error {
	if who.Unprivileged && strings.HasPrefix(name, markPrefix) {
		return fsapi.Errorf(fsapi.NotPermitted, "only an administrator changes the attribute %s", name)
	}
	if who.Unprivileged && (name == access.PolicyXattr || name == access.BucketXattr) {
		return fsapi.Errorf(fsapi.NotPermitted, "only an administrator changes the attribute %s: use S3 to change the settings of a bucket", name)
	}
	return nil
}

// viewKey finds the view of an export. root is 0 unless the export's path leads nowhere.
type viewKey struct {
	volume fsapi.VolumeID
	root   fsapi.Ino
}

// confine is the view of the directory top, which it remembers.
func (x *Rule) confine(key viewKey, fs vfs.FS, top fsapi.Ino) vfs.FS {
	x.mu.Lock()
	defer x.mu.Unlock()
	c := x.views[key]
	if c == nil || c.whole != fs || c.top != top {
		// The grant only confines. Who the client's users are, and that its root is unprivileged, says Rule.As.
		who := &access.Principal{Credential: access.Fixed(access.Grant{Role: access.RoleAdmin, Dir: top})}
		c = &confined{View: access.Alone(who, fs, ""), whole: fs, top: top}
		x.views[key] = c
	}
	return c.served()
}

// confined is an exported directory. Its clients name files by handles that outlive names, which a
// view alone does not allow for.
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
				return a, nil // the view judges it by this name from now on
			}
		}
	}
	return fsapi.Attr{}, fsapi.Errorf(fsapi.Stale, "inode %d is not in the exported directory", ino)
}

// deleted reports whether the view has refused an inode because it has no name. A client that has its
// handle got that while it had one, and may have it open.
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
	return c.unlessRepeat(ctx, who, a, err)
}
