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
	ctx                     context.Context
	dirs                    []*meta.Inode // by level
	steps, lookups, missing int
}

// reset begins a run of the transaction.
func (t *pathCache) reset() { *t = pathCache{ctx: t.ctx} }

// checkCancelled counts a step, and periodically checks the caller's context.
func (t *pathCache) checkCancelled() error {
	if t.steps++; t.steps%vfs.CancelEvery != 0 {
		return nil
	}
	return vfs.Interrupted(t.ctx)
}

// lookupComponent is a cached lookup for one component of a path. Level 0 is an entry of the root.
func (x *txOp) lookupComponent(level int, dir *meta.Inode, name string) (*meta.Inode, error) {
	t := &x.b.paths
	if err := t.checkCancelled(); err != nil {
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
