package access

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// defaultUmask yields the modes that vfs.FS.Batch uses by default.
const defaultUmask = 0o022

// WithUmask sets the permission bits that new files and directories lack when a client names no mode,
// as with S3 and WebDAV. The default is 022. It must leave the owner's bits alone.
func WithUmask(umask uint32) Option { return func(c *Checker) { c.umask = umask } }

// FileMode returns the mode of a new file for which the client specifies none.
func (c *Checker) FileMode() uint32 { return 0o666&^c.umask | vfs.Umasked }

// DirMode returns the mode of a new directory for which the client specifies none.
func (c *Checker) DirMode() uint32 { return 0o777&^c.umask | vfs.Umasked }

// lacksModes reports whether the principal's mount serves Samba. SMB clients name no modes: Samba makes them up, from masks
// that know neither the server's umask nor a default ACL.
func (v *View) lacksModes() bool { return v.who.PreviousVersions }

// withServerMode returns n with the mode of a client that specifies none, if the principal lacks modes.
func (v *View) withServerMode(n vfs.NewNode) vfs.NewNode {
	switch {
	case !v.lacksModes():
	case n.Type == fsapi.TypeDirectory:
		n.Mode, n.Umask = v.checker.DirMode(), 0
	default:
		n.Mode, n.Umask = v.checker.FileMode(), 0
	}
	return n
}

// withUmask wraps fs so that its batches default to FileMode and DirMode.
func (c *Checker) withUmask(fs vfs.FS) vfs.FS {
	if c.umask == defaultUmask {
		return fs
	}
	return &maskedFS{fs, c}
}

type maskedFS struct {
	vfs.FS
	checker *Checker
}

var _ vfs.Combiner = (*maskedFS)(nil)

// LookupXattrs implements vfs.Combiner.
func (m *maskedFS) LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (a fsapi.Attr, x vfs.Xattrs, err error) {
	return vfs.LookupXattrs(ctx, m.FS, c, dir, name, xattrs...)
}

// OpenAndRead implements vfs.Combiner.
func (m *maskedFS) OpenAndRead(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, p []byte, off int64) (f vfs.File, n int, err error) {
	return vfs.OpenAndRead(ctx, m.FS, c, ino, p, off)
}

// Batch implements vfs.FS.
func (m *maskedFS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	a, _, err := m.BatchAndSync(ctx, c, ops, 0)
	return a, err
}

// BatchAndSync implements vfs.Combiner.
func (m *maskedFS) BatchAndSync(ctx context.Context, c *fsapi.Cred, ops []vfs.Op, dir fsapi.Ino) (a []fsapi.Attr, synced bool, err error) {
	ops, dirMode := slices.Clone(ops), m.checker.DirMode()
	for i := range ops {
		op := &ops[i]
		if op.Parents && op.Kind != vfs.OpSetattr {
			op.Set.Mode = &dirMode // see vfs.Op.ParentMode
		}
		switch {
		case op.Mode != 0:
		case op.Kind == vfs.OpMkdir:
			op.Mode = dirMode
		case op.Kind == vfs.OpPut || op.Kind == vfs.OpMknod:
			op.Mode = m.checker.FileMode()
		}
	}
	return vfs.BatchAndSync(ctx, m.FS, c, ops, dir)
}
