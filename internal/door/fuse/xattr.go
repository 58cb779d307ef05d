//go:build linux

package fuse

import (
	"context"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// GetXAttr implements fuse.RawFileSystem.
func (r *raw) GetXAttr(cancel <-chan struct{}, h *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	c := r.creds.of(h)
	v, err := r.getxattr(r.interruptible(cancel, h), c, ino(h), name)
	if retry(err, h.Pid) {
		v, err = r.getxattr(r.uninterruptible(h), c, ino(h), name)
	}
	if err != nil {
		return 0, r.status("getxattr", h, err)
	}
	if len(v) > len(dest) {
		return uint32(len(v)), fuse.ERANGE
	}
	return uint32(copy(dest, v)), fuse.OK
}

func (r *raw) getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if asked, ok := strings.CutPrefix(name, realName); ok {
		found, err := r.folded.find(ctx, c, ino, asked)
		return append([]byte(found), 0), err // Samba expects a NUL-terminated string
	}
	return r.fs.Getxattr(ctx, c, ino, name)
}

// ListXAttr implements fuse.RawFileSystem: names, each ended by a NUL.
func (r *raw) ListXAttr(cancel <-chan struct{}, h *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	c := r.creds.of(h)
	names, err := r.fs.Listxattr(r.interruptible(cancel, h), c, ino(h))
	if retry(err, h.Pid) {
		names, err = r.fs.Listxattr(r.uninterruptible(h), c, ino(h))
	}
	if err != nil {
		return 0, r.status("listxattr", h, err)
	}
	size := 0
	for i, n := range names {
		if size+len(n)+1 > fsapi.MaxXattrList {
			// An older release allowed more names than the kernel accepts in a list. A truncated list is better
			// than an error, and the other attributes can still be read by name.
			names = names[:i]
			break
		}
		size += len(n) + 1
	}
	if size > len(dest) {
		return uint32(size), fuse.ERANGE
	}
	for _, n := range names {
		dest = dest[copy(dest, n):]
		dest[0] = 0
		dest = dest[1:]
	}
	return uint32(size), fuse.OK
}

// SetXAttr implements fuse.RawFileSystem.
func (r *raw) SetXAttr(_ <-chan struct{}, in *fuse.SetXAttrIn, name string, value []byte) fuse.Status {
	h := &in.InHeader
	c := r.creds.of(h)
	_, err := r.execute(r.uninterruptible(h), h, &change{changeHead{Kind: changeSetxattr, Ino: ino(h), Flags: in.Flags}, name, string(value)})
	if err == nil && in.SetXAttrFlags&fuse.SETXATTR_ACL_KILL_SGID != 0 {
		err = r.killSetgid(h, c)
	}
	return r.publishStatus("setxattr", h, 0, err)
}

// killSetgid clears the set-group-ID bit, as is required when a user outside the file's group sets an ACL
// (posix_acl_update_mode in fs/posix_acl.c).
func (r *raw) killSetgid(h *fuse.InHeader, c *fsapi.Cred) error {
	a, err := r.fs.Getattr(r.uninterruptible(h), ino(h))
	if err != nil || a.Mode&fsapi.ModeSetgid == 0 {
		return err
	}
	mode := a.Mode &^ fsapi.ModeSetgid
	_, err = r.setattr(r.uninterruptible(h), h, c, ino(h), vfs.SetAttr{Mode: &mode})
	return err
}

// RemoveXAttr implements fuse.RawFileSystem.
func (r *raw) RemoveXAttr(_ <-chan struct{}, h *fuse.InHeader, name string) fuse.Status {
	_, err := r.execute(r.uninterruptible(h), h, &change{changeHead{Kind: changeRemovexattr, Ino: ino(h)}, name, ""})
	return r.publishStatus("removexattr", h, 0, err)
}
