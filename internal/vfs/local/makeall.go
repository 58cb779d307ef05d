package local

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// MakeAll creates many inodes in one transaction, which also records call. It is a fast path for the holder of a
// directory lease, under which no retention or default ACL applies (L3 in lease.go). An entry may lie in a directory that an
// earlier one creates. If it returns false, nothing was done: the caller falls back to Mknod, which reports the error.
func (fs *FS) MakeAll(ctx context.Context, call fsapi.Call, list []vfs.NewEntry) bool {
	m := fs.newMutation(ctx, &fsapi.Cred{Call: call}, vfs.OpMknod)
	defer m.close()
	return m.prepareLeased(list) && m.run(func(x *txOp) error {
		for i := range list {
			if err := x.createLeased(&list[i]); err != nil {
				return err
			}
		}
		x.tx.SetCaller(m.c)
		return nil
	}) == nil
}

// createLeased creates one entry, with the mode and owner that its client has given it since.
func (x *txOp) createLeased(e *vfs.NewEntry) error {
	x.c = e.Cred
	x.tx.SetCaller(e.Cred)
	in, err := x.createPreset(e.Dir, e.Name, e.Node, fsapi.Preset{Ino: e.Ino, At: e.At})
	if err != nil || e.Mode == nil && e.Uid == nil && e.Gid == nil {
		return err
	}
	in.Mode, in.Uid, in.Gid = *cmp.Or(e.Mode, &in.Mode), *cmp.Or(e.Uid, &in.Uid), *cmp.Or(e.Gid, &in.Gid)
	in.Change-- // SetInode adds 1, but this is part of the creation
	return x.tx.SetInode(in)
}

// prepareLeased reports whether all entries qualify for MakeAll, and declares their existing parent directories.
func (m *mutation) prepareLeased(list []vfs.NewEntry) bool {
	fs, ctx := m.fs, m.ctx
	holder, created := vfs.LeaseHolderOf(ctx), map[fsapi.Ino]bool{}
	for i := range list {
		e := &list[i]
		if e.Ino == 0 || !e.Cred.KernelChecked && e.Cred.Uid != 0 || checkName(e.Name) != nil {
			return false
		}
		known := created[e.Dir] || m.findUse(e.Dir) != nil
		if created[e.Ino] = true; known {
			continue
		}
		if holder == nil || fs.leases.holder(e.Dir) != holder || !fs.MayLease(ctx, e.Dir) {
			return false
		}
		d, err := fs.names.pinDir(ctx, e.Dir)
		if err != nil {
			return false
		}
		m.willChange(d)
		d.unpin()
	}
	return true
}
