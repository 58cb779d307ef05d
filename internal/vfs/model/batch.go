package model

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The limits on a batch's data, in bytes, as documented at vfs.Op.
const (
	maxOpData    = 1 << 20
	maxBatchData = 8 << 20
)

// Batch implements vfs.FS. It is atomic because it saves the state of the whole volume first, and restores it
// if an operation fails. Watchers are notified only after all operations have succeeded.
func (f *FS) Batch(_ context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	if err := checkBatch(ops); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	saved := f.save()
	f.inBatch = true
	attrs, err := f.batch(c, ops)
	f.inBatch = false
	changes := f.pending
	f.pending = nil
	if err != nil {
		f.restore(saved)
		return nil, err
	}
	for _, ch := range changes {
		f.notify(ch)
	}
	return attrs, nil
}

func checkBatch(ops []vfs.Op) error {
	total := 0
	for i, op := range ops {
		total += len(op.Data)
		if len(op.Data) > maxOpData || total > maxBatchData {
			return fsapi.Errorf(fsapi.TooBig, "operation %d of the batch has too much data", i)
		}
	}
	return nil
}

func (f *FS) batch(c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	attrs := make([]fsapi.Attr, len(ops))
	for i, op := range ops {
		n, err := f.apply(c, op)
		if err != nil {
			return nil, fsapi.Wrap(fsapi.KindOf(err), err, op.Path)
		}
		if n != nil {
			attrs[i] = n.stat()
		}
	}
	return attrs, nil
}

// apply executes one operation. It returns the inode that it created or changed, or nil for OpRemove.
func (f *FS) apply(c *fsapi.Cred, op vfs.Op) (*node, error) {
	if op.Path == "" || strings.Trim(op.Path, "/") == "" {
		if op.Kind != vfs.OpSetattr {
			return nil, fsapi.Errorf(fsapi.Invalid, "the root cannot be made, moved or removed")
		}
	}
	d, name, err := f.resolve(c, op.Path, op.Parents, op.ParentMode())
	if err != nil {
		return nil, err
	}
	var n *node
	if name == "" {
		n = d
	} else if e := d.entries[name]; e != nil {
		n = e.node
	}
	if err := f.checkPreconditions(n, op); err != nil {
		return nil, err
	}
	if op.Kind == vfs.OpMkdir || op.Kind == vfs.OpPut || op.Kind == vfs.OpSymlink || op.Kind == vfs.OpMknod {
		return f.applyCreate(c, d, name, n, op)
	}
	if n == nil {
		return nil, notExist(op.Path)
	}
	switch op.Kind {
	case vfs.OpRemove:
		return nil, f.applyRemove(c, d, name, n)
	case vfs.OpSetattr:
		return n, f.setattr(c, n, op.Set)
	case vfs.OpXattr:
		return n, f.applyXattr(c, n, op)
	case vfs.OpRename, vfs.OpLink:
		td, to, err := f.resolve(c, op.To, op.Parents, op.ParentMode())
		if err != nil {
			return nil, err
		}
		if op.Kind == vfs.OpLink {
			return n, f.link(c, n, td.attr.Ino, to)
		}
		return n, f.rename(c, d.attr.Ino, name, td.attr.Ino, to, 0)
	}
	return nil, fsapi.Errorf(fsapi.Invalid, "%d is not an operation", op.Kind)
}

// checkPreconditions checks IfAbsent, IfChange and IfIno against n, which is nil if the path does not exist.
func (f *FS) checkPreconditions(n *node, op vfs.Op) error {
	present := op.IfAbsent && n != nil
	changed := op.IfChange != 0 && (n == nil || n.attr.Change != op.IfChange)
	other := op.IfIno != 0 && (n == nil || n.attr.Ino != op.IfIno)
	if present || changed || other {
		return fsapi.Errorf(fsapi.Precondition, "%q is not as the request expects", op.Path)
	}
	return nil
}

// resolve returns the parent directory and the last component of path, or the root and "" for the root
// itself. It does not follow symlinks. If parents is set, it creates missing directories.
func (f *FS) resolve(c *fsapi.Cred, path string, parents bool, parentMode uint32) (*node, string, error) {
	d := f.nodes[fsapi.RootIno]
	parts := strings.Split(strings.Trim(path, "/"), "/")
	if parts[0] == "" {
		return d, "", nil
	}
	for i, name := range parts {
		if err := checkName(name); err != nil {
			return nil, "", err
		}
		if d.attr.Type != fsapi.TypeDirectory {
			return nil, "", fsapi.Errorf(fsapi.NotDir, "%q is not a directory", strings.Join(parts[:i], "/"))
		}
		if err := f.checkAccess(c, d, execute); err != nil {
			return nil, "", err
		}
		if i == len(parts)-1 {
			break
		}
		e := d.entries[name]
		if e == nil && !parents {
			return nil, "", notExist(name)
		}
		if e == nil {
			n, err := f.createIn(c, d, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: parentMode})
			if err != nil {
				return nil, "", err
			}
			d = n
			continue
		}
		d = e.node
	}
	return d, parts[len(parts)-1], nil
}

func (f *FS) createIn(c *fsapi.Cred, d *node, name string, w vfs.NewNode) (*node, error) {
	if err := checkNew(w); err != nil {
		return nil, err
	}
	if _, err := f.dirForCreate(c, d.attr.Ino, name); err != nil {
		return nil, err
	}
	return f.createNode(c, d, name, w)
}

// applyCreate executes OpMkdir, OpPut, OpSymlink or OpMknod. n is the inode that has the name now, or nil.
func (f *FS) applyCreate(c *fsapi.Cred, d *node, name string, n *node, op vfs.Op) (*node, error) {
	switch {
	case op.Kind == vfs.OpMkdir && op.Parents && n != nil && n.attr.Type == fsapi.TypeDirectory:
		return n, nil
	case op.Kind == vfs.OpMkdir:
		return f.createIn(c, d, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: op.NewMode()})
	case op.Kind == vfs.OpMknod && (op.Type == fsapi.TypeRegular || op.Type == fsapi.TypeDirectory || op.Type == fsapi.TypeSymlink || op.Type == 0):
		return nil, fsapi.Errorf(fsapi.Invalid, "%s: mknod of type %v", op.Path, op.Type)
	case op.Kind == vfs.OpMknod:
		return f.createIn(c, d, name, vfs.NewNode{Type: op.Type, Mode: op.NewMode(), Rdev: op.Rdev})
	case op.Kind == vfs.OpSymlink:
		return f.createIn(c, d, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: op.Target})
	}
	if n == nil {
		made, err := f.createIn(c, d, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: op.NewMode()})
		if err != nil {
			return nil, err
		}
		n = made
	} else {
		// A locked file with one name is overwritten in place, so that it keeps its locks (D18).
		inPlace := n.attr.Nlink == 1 && len(n.locks)+len(n.flocks) > 0
		flags := vfs.OpenWrite
		if inPlace {
			flags |= vfs.OpenTrunc
		}
		if _, err := f.open(c, n, flags); err != nil {
			return nil, err
		}
		n.handles-- // the handle itself is not needed
		if !inPlace {
			n = replaceFile(f, c, d, name, n)
		}
	}
	if f.used+int64(len(op.Data)) > f.o.Capacity {
		return nil, fsapi.Errorf(fsapi.NoSpace, "the volume is full")
	}
	f.edit(n, func(d *content) { d.write(op.Data, 0) })
	f.markWritten(c, n)
	f.notifyContent(c, n, 0, -1)
	return n, nil
}

// replaceFile points name at a new, empty file with the owner, mode and extended attributes of old. File
// capabilities are dropped, as by any write.
func replaceFile(f *FS, c *fsapi.Cred, d *node, name string, old *node) *node {
	n := f.newNode(fsapi.TypeRegular, old.attr.Mode, old.attr.Uid, old.attr.Gid)
	n.attr.Nlink = 1
	n.attr.Mtime, n.attr.Skew = old.attr.Mtime, old.attr.Skew
	n.xattrs = maps.Clone(old.xattrs)
	n.accessACL = slices.Clone(old.accessACL)
	delete(n.xattrs, vfs.CapabilityXattr)
	f.remove(c, d, name, old)
	d.addEntry(name, n)
	f.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: n.attr.Ino, Dir: d.attr.Ino, Name: name, Type: n.attr.Type, Door: c.Door.Name})
	return n
}

// applyXattr executes OpXattr.
func (f *FS) applyXattr(c *fsapi.Cred, n *node, op vfs.Op) error {
	if !strings.HasPrefix(op.To, "user.") || op.To == vfs.PolicyXattr || op.To == vfs.RetentionXattr {
		return fsapi.Errorf(fsapi.Invalid, "a batch does not set %q", op.To)
	}
	if err := f.mayWriteXattr(c, n, op.To); err != nil {
		return err
	}
	value := op.Data
	if op.WithContentStamp {
		value = fmt.Appendf(nil, "%d %s", n.attr.ContentStamp(), op.Data)
	}
	if err := n.setXattr(c, op.To, value); err != nil {
		return err
	}
	f.xattrChanged(c, n)
	return nil
}

// applyRemove executes OpRemove.
func (f *FS) applyRemove(c *fsapi.Cred, d *node, name string, n *node) error {
	if err := f.mayRemove(c, d, n); err != nil {
		return err
	}
	if len(n.entries) > 0 {
		return fsapi.Errorf(fsapi.NotEmpty, "directory %q is not empty", name)
	}
	f.remove(c, d, name, n)
	return nil
}

// savepoint is the state to which a failed batch rolls back. Nodes are restored in place, because open
// handles and directory entries point to them.
type savepoint struct {
	nodes   map[fsapi.Ino]*node // the inode table
	values  map[*node]node      // a copy of each node
	lastIno fsapi.Ino
	used    int64
}

func (f *FS) save() savepoint {
	s := savepoint{nodes: maps.Clone(f.nodes), values: map[*node]node{}, lastIno: f.lastIno, used: f.used}
	for _, n := range f.nodes {
		s.values[n] = n.clone()
	}
	return s
}

func (f *FS) restore(s savepoint) {
	f.nodes, f.lastIno, f.used = s.nodes, s.lastIno, s.used
	for n, was := range s.values {
		*n = was
	}
}

// clone returns a copy of n with its own maps and lists. The bytes of the content are shared, which is safe
// because a span's bytes are never overwritten in place.
func (n *node) clone() node {
	d := *n
	d.entries = maps.Clone(n.entries)
	d.xattrs = maps.Clone(n.xattrs)
	d.data.ranges = slices.Clone(n.data.ranges)
	d.accessACL = slices.Clone(n.accessACL)
	d.defaultACL = slices.Clone(n.defaultACL)
	d.locks = slices.Clone(n.locks)
	d.flocks = slices.Clone(n.flocks)
	return d
}
