package transfer

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// classifyExtras calls found for old, which only the destination has, and for the names below it. Each is a
// Leftover if an earlier run imported it, and Extra otherwise. It descends only into directories that a source
// once had, and reports whether the whole subtree consists of leftovers.
func (r *Run) classifyExtras(ctx context.Context, v visitor, old *Entry, found func(to string, k Kind)) (leftover bool) {
	if r.ignores(old) {
		return false
	}
	leftover, seen := r.o.Journal.imported(old.Path, old)
	if seen && old.isDir() {
		for e, err := range r.o.Dest.List(ctx, old.Path) {
			if err != nil {
				v.unreadable(ctx, old.Path, err)
				return false
			}
			if !r.isStaleTemp(e.Name()) {
				leftover = r.classifyExtras(ctx, v, e, found) && leftover
			}
		}
	}
	if leftover {
		found(old.Path, Leftover)
	} else {
		found(old.Path, Extra)
	}
	return leftover
}

// ignores reports whether a name in the destination must be left alone, because it is excluded, an upload in
// progress, or the backup of an edit. A mirror, which makes no backups, keeps none either.
func (r *Run) ignores(old *Entry) bool {
	return r.excludes(old.Path, old) || Unfinished(old.Name()) || r.o.Backup && isBackup(old.Name())
}

// extra implements visitor. It always removes the temporary files of interrupted runs, and other names only with
// Options.Delete.
func (c *copier) extra(ctx context.Context, d *dirPair, old *Entry) {
	stale := c.isStaleTemp(old.Name())
	if !stale && !c.o.Delete {
		if c.o.Journal != nil {
			c.classifyExtras(ctx, c, old, c.recordDifference)
		}
		return
	}
	if !c.prepareRemoval(ctx, old) {
		return
	}
	if !stale {
		c.announce("delete", old.Path)
	}
	c.prepareChange(ctx, d)
	d.hold()
	j := &job{to: old.Path, Change: Change{Steps: []Step{{Op: OpRemove, Path: old.Path}}}}
	j.done = func(bool) {
		if !j.failed && !stale {
			c.Deleted.Add(1)
		}
		c.release(ctx, d)
	}
	c.batch.add(ctx, j)
}

// prepareRemoval reports whether old, which only the destination has, may be removed now. If it is a directory,
// its removable contents are removed first. With a journal, only unchanged imports are removable.
func (c *copier) prepareRemoval(ctx context.Context, old *Entry) bool {
	removable, seen := true, true
	switch {
	case c.isStaleTemp(old.Name()):
		return true
	case c.ignores(old):
		return false
	case old.Err != nil:
		c.fail(ctx, old.Path, old.Err)
		return false
	case c.o.Journal != nil:
		removable, seen = c.o.Journal.imported(old.Path, old)
	}
	if seen && old.isDir() {
		removable = c.clearDir(ctx, old, removable)
	}
	if !removable && c.o.Journal != nil {
		c.recordDifference(old.Path, Extra)
	}
	return removable
}

// clearDir removes the removable contents of a directory. It returns removable, or false if any entry remains.
func (c *copier) clearDir(ctx context.Context, old *Entry, removable bool) bool {
	d := &dirPair{to: old.Path, entry: old, old: old}
	var changes []*Change
	removed := int64(0)
	flush := func() {
		c.apply(ctx, changes...)
		for _, ch := range changes {
			if ch.Err != nil && !errors.Is(ch.Err, fsapi.NotExist) {
				c.fail(ctx, ch.Steps[0].Path, ch.Err)
				removable = false
			} else {
				removed++
			}
		}
		changes = nil
	}
	for e, err := range c.o.Dest.List(ctx, old.Path) {
		c.fail(ctx, old.Path, err)
		if err != nil || ctx.Err() != nil || !c.prepareRemoval(ctx, e) {
			removable = false
			continue
		}
		c.announce("delete", e.Path)
		c.prepareChange(ctx, d)
		changes = append(changes, &Change{Steps: []Step{{Op: OpRemove, Path: e.Path}}})
		if len(changes) == batchChanges {
			flush()
		}
	}
	flush()
	if !removable {
		c.Deleted.Add(removed)
		if d.changed && c.can.writeProtected(old) {
			c.apply(ctx, &Change{Steps: []Step{{Op: OpChmod, Path: old.Path, Entry: old}}})
		}
	}
	return removable
}

// removeDir recursively removes a destination directory whose name is a non-directory in the source. It reports
// whether the name is now free.
func (c *copier) removeDir(ctx context.Context, d *dirPair, old *Entry) bool {
	if !c.o.Delete {
		if c.o.Journal != nil {
			c.classifyExtras(ctx, c, old, c.recordDifference)
		}
		c.fail(ctx, old.Path, fsapi.Errorf(fsapi.IsDir, "a directory is in its place, which only --delete removes"))
		return false
	}
	if !c.prepareRemoval(ctx, old) {
		c.fail(ctx, old.Path, fsapi.Errorf(fsapi.IsDir,
			"a directory is in its place, with files that this run may not remove: move it away"))
		return false
	}
	c.announce("replace directory", old.Path)
	c.prepareChange(ctx, d)
	ch := &Change{Steps: []Step{{Op: OpRemove, Path: old.Path}}}
	c.apply(ctx, ch)
	c.fail(ctx, old.Path, ch.Err)
	return ch.Err == nil
}
