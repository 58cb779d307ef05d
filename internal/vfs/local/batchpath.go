package local

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Limits on path resolution in one batch, which holds locks while it runs.
const (
	maxBatchLookups = 250_000 // directory lookups, excluding the prefix shared with the previous path
	maxBatchParents = 30_000  // missing parent directories, which may be created
)

// checkPaths rejects paths that are too deep, before anything is locked.
func checkPaths(ops []vfs.Op) error {
	for i := range ops {
		depth := strings.Count(strings.Trim(ops[i].Path, "/"), "/") + 1
		if depth > maxBatchLookups || ops[i].Kind == vfs.OpMkdir {
			if err := fsapi.CheckDepth(depth); err != nil {
				return err
			}
		}
	}
	return nil
}

// pathCache holds the directories of the last path that a batch resolved. Operations mostly come in tree order, so only
// the part after the common prefix is looked up.
type pathCache struct {
	dirs                    []*meta.Inode // by level
	steps, lookups, missing int
}

// checkCancelled counts a step, and periodically checks the caller's context.
func (c *pathCache) checkCancelled(ctx context.Context) error {
	if c.steps++; c.steps%vfs.CancelCheckSteps != 0 {
		return nil
	}
	return vfs.Interrupted(ctx)
}

// lookupComponent is a cached lookup for one component of a path. Level 0 is an entry of the root.
func (x *txOp) lookupComponent(level int, dir *meta.Inode, name string) (*meta.Inode, error) {
	t := &x.m.paths
	if err := t.checkCancelled(x.m.ctx); err != nil {
		return nil, err
	}
	if level < len(t.dirs) { // a transaction changes inodes in place, so a move or removal shows
		if in := t.dirs[level]; in.Nlink > 0 && in.Parent == dir.Ino && in.Name == name {
			return in, nil
		}
		t.dirs = t.dirs[:level]
	}
	in, err := x.lookup(dir, name)
	switch {
	case err != nil:
		return nil, err
	case in == nil:
		t.missing++
	case in.Type == fsapi.TypeDirectory && level == len(t.dirs):
		t.dirs = append(t.dirs, in)
	}
	if t.lookups++; t.lookups > maxBatchLookups || t.missing > maxBatchParents {
		return nil, fsapi.Errorf(fsapi.TooBig, "a batch looks up at most %d directories and creates at most %d missing parents: sort its operations by path, or split it", maxBatchLookups, maxBatchParents)
	}
	return in, nil
}

// resolvePath returns the parent directory and the last component of a path; that of the root is "". It checks search
// permission, follows no symlinks, and creates missing directories if the operation has Parents.
func (x *txOp) resolvePath(path string) (*meta.Inode, string, error) {
	dir, err := x.loadInode(fsapi.RootIno)
	if err != nil {
		return nil, "", err
	}
	x.deletedDirs = nil
	path = strings.Trim(path, "/")
	if path == "" {
		return dir, "", nil
	}
	names := strings.Split(path, "/")
	for i, name := range names {
		if err := checkName(name); err != nil {
			return nil, "", err
		}
		if dir.Type != fsapi.TypeDirectory {
			return nil, "", fsapi.Errorf(fsapi.NotDir, "%s is not a directory", strings.Join(names[:i], "/"))
		}
		if err := x.checkAccess(dir, mayExec); err != nil {
			return nil, "", err
		}
		if i == 0 && name == vfs.VirtualName {
			return nil, "", fsapi.Errorf(fsapi.NotPermitted, "the name %s is reserved by Strake", name)
		}
		if i == len(names)-1 {
			break
		}
		next, err := x.lookupComponent(i, dir, name)
		switch {
		case err != nil:
			return nil, "", err
		case next == nil && !x.op.Parents:
			return nil, "", fsapi.Errorf(fsapi.NotExist, "%s is not there", strings.Join(names[:i+1], "/"))
		case next == nil:
			if next, err = x.create(dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: x.op.ParentMode()}, 0); err != nil {
				return nil, "", err
			}
		}
		if dir = next; dir.Rdev != 0 {
			x.deletedDirs = append(x.deletedDirs, dir)
		}
	}
	return dir, names[len(names)-1], nil
}

// guessPath is guessChild for a path, without permission checks. It returns the deepest existing directory above the
// path, and the path's own node or nil.
func (m *mutation) guessPath(path string) (dir, n *node, err error) {
	if dir, err = m.fs.names.pinNode(m.ctx, fsapi.RootIno); err != nil {
		return nil, nil, err
	}
	n = m.pin(dir).n
	dir.unpin()
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if n == nil || !n.isDir() || checkName(name) != nil || len(m.uses) > maxBatchLookups+2*maxOps {
			n = nil
			break
		}
		dir = n
		if n, err = m.guessChild(dir, name); err == nil {
			err = m.paths.checkCancelled(m.ctx)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	_, _ = m.fs.inherited.zoneOf(m.ctx, dir) // only fills the cache for the transaction
	return dir, n, nil
}
