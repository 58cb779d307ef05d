package local

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// MakeAll creates many inodes in one transaction, which also records call. It is a fast path for the holder of a
// directory lease, under which no quota, retention or default ACL applies (L3). An entry may lie in a directory that an
// earlier one creates. If it returns false, nothing was done: the caller falls back to Mknod, which reports the error.
func (fs *FS) MakeAll(ctx context.Context, call fsapi.Call, list []vfs.NewEntry) bool {
	dirs := map[fsapi.Ino]*node{}
	defer func() {
		for _, d := range dirs {
			d.unpin()
		}
	}()
	if !fs.pinParents(ctx, list, dirs) {
		return false
	}
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	var locked []*node
	defer func() {
		for _, d := range locked {
			d.ns.Unlock()
		}
	}()
	for _, d := range dirs {
		if !d.ns.TryLock() { // not in lock order; only the lease holder can contend
			return false
		}
		locked = append(locked, d)
	}
	parents, created := make([]*meta.Inode, len(list)), make([]*meta.Inode, len(list))
	seq, err := fs.update(func(tx *meta.Tx) (err error) {
		for i := range list {
			if parents[i], created[i], err = fs.createLeased(ctx, tx, &list[i]); err != nil {
				return err
			}
		}
		tx.SetCaller(&fsapi.Cred{Call: call})
		return nil
	})
	if err != nil {
		return false
	}
	for i, in := range created {
		e := &list[i]
		if n := fs.installCreated(dirs[e.Dir], parents[i], in, e.Name, seq); n.isDir() {
			n.ns.Lock()
			dirs[n.ino], locked = n, append(locked, n)
		} else {
			n.unpin()
		}
		fs.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: e.Dir, Name: e.Name, Type: in.Type, Door: e.Cred.Door.Name})
	}
	return true
}

// pinParents reports whether all entries qualify for MakeAll. It pins their existing parent directories and adds them to dirs.
func (fs *FS) pinParents(ctx context.Context, list []vfs.NewEntry, dirs map[fsapi.Ino]*node) bool {
	holder, created := vfs.LeaseHolderOf(ctx), map[fsapi.Ino]bool{}
	for i := range list {
		e := &list[i]
		if e.Ino == 0 || !e.Cred.Checked && e.Cred.Uid != 0 || cmp.Or(checkNewNode(&e.Node), checkName(e.Name)) != nil {
			return false
		}
		known := created[e.Dir] || dirs[e.Dir] != nil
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
		dirs[e.Dir] = d
	}
	return true
}

// createLeased creates one entry of MakeAll.
func (fs *FS) createLeased(ctx context.Context, tx *meta.Tx, e *vfs.NewEntry) (dir, in *meta.Inode, err error) {
	tx.SetCaller(e.Cred)
	tx.SetTime(e.At)
	if err := fs.checkPreset(ctx, tx, e.Ino); err != nil {
		return nil, nil, err
	}
	if dir, err = tx.Inode(e.Dir); err != nil {
		return nil, nil, err
	}
	spec, _, _ := newInode(e.Cred, dir.Attr, &e.Node, nil)
	spec.Ino, spec.Mode, spec.Uid, spec.Gid = e.Ino, *cmp.Or(e.Mode, &spec.Mode), *cmp.Or(e.Uid, &spec.Uid), *cmp.Or(e.Gid, &spec.Gid)
	in, err = tx.Create(dir, e.Name, spec)
	return dir, in, err
}
