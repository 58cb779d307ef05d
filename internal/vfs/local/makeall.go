package local

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// MakeAll is Mknod of many inodes in one transaction, which remembers call. It is for the holder of a directory lease, where no rule
// applies to a new inode (L3). An entry may be in a directory that an earlier one makes. false: nothing was done, and Mknod
// can tell why.
func (fs *FS) MakeAll(ctx context.Context, call fsapi.Call, list []vfs.NewEntry) bool {
	dirs := map[fsapi.Ino]*node{}
	defer func() {
		for _, d := range dirs {
			d.release()
		}
	}()
	if !fs.holdParents(ctx, list, dirs) {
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
		if !d.ns.TryLock() { // they are in no order, and only the holder can be in the way
			return false
		}
		locked = append(locked, d)
	}
	parents, made := make([]*meta.Inode, len(list)), make([]*meta.Inode, len(list))
	seq, err := fs.update(func(tx *meta.Tx) (err error) {
		for i := range list {
			if parents[i], made[i], err = fs.makeIn(ctx, tx, &list[i]); err != nil {
				return err
			}
		}
		tx.By(&fsapi.Cred{Call: call})
		return nil
	})
	if err != nil {
		return false
	}
	for i, in := range made {
		e := &list[i]
		if n := fs.born(dirs[e.Dir], parents[i], in, e.Name, seq); n.isDir() {
			n.ns.Lock()
			dirs[n.ino], locked = n, append(locked, n)
		} else {
			n.release()
		}
		fs.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: e.Dir, Name: e.Name, Type: in.Type, Door: e.Cred.Door})
	}
	return true
}

// holdParents reports whether MakeAll can make some inodes. It adds the directories that exist already to dirs, held.
func (fs *FS) holdParents(ctx context.Context, list []vfs.NewEntry, dirs map[fsapi.Ino]*node) bool {
	holder, made := vfs.LeaseHolderOf(ctx), map[fsapi.Ino]bool{}
	for i := range list {
		e := &list[i]
		if e.Ino == 0 || !e.Cred.Checked && e.Cred.Uid != 0 || cmp.Or(checkNewNode(&e.Node), checkName(e.Name)) != nil {
			return false
		}
		known := made[e.Dir] || dirs[e.Dir] != nil
		if made[e.Ino] = true; known {
			continue
		}
		if holder == nil || fs.leases.holder(e.Dir) != holder || !fs.MayLease(ctx, e.Dir) {
			return false
		}
		d, err := fs.names.dir(ctx, e.Dir)
		if err != nil {
			return false
		}
		dirs[e.Dir] = d
	}
	return true
}

// makeIn is one entry of MakeAll.
func (fs *FS) makeIn(ctx context.Context, tx *meta.Tx, e *vfs.NewEntry) (dir, in *meta.Inode, err error) {
	tx.By(e.Cred)
	tx.Stamp(e.At)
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
