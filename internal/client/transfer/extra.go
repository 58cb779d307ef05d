package transfer

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// sortExtras names what only the destination has, at and below old, as a Leftover or as Extra. It looks only into
// directories that a source once had, and reports whether all was a leftover.
func (r *Run) sortExtras(ctx context.Context, v visitor, old *Entry, found func(to string, k Kind)) (leftover bool) {
	if r.isOthers(old) {
		return false
	}
	leftover, seen := r.o.Journal.brought(old.Path, old)
	if seen && old.isDir() {
		for e, err := range r.o.Dest.List(ctx, old.Path) {
			if err != nil {
				v.unreadable(ctx, old.Path, err)
				return false
			}
			if !r.isStaleTemp(e.Name()) {
				leftover = r.sortExtras(ctx, v, e, found) && leftover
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

// isOthers reports whether a name of the destination is none of this run's business: excluded, or an upload under way.
func (r *Run) isOthers(old *Entry) bool { return r.excludes(old.Path, old) || Unfinished(old.Name()) }

// extra implements visitor.
func (c *copier) extra(ctx context.Context, d *dir, old *Entry) {
	stale := c.isStaleTemp(old.Name())
	if !stale && !c.o.Delete {
		if c.o.Journal != nil {
			c.sortExtras(ctx, c, old, c.differs)
		}
		return
	}
	if !c.clear(ctx, old) {
		return
	}
	if !stale {
		c.say("delete", old.Path)
	}
	c.modify(ctx, d)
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

// clear reports whether a name that only the destination has may be removed now. From a directory it first removes
// all that may be.
func (c *copier) clear(ctx context.Context, old *Entry) bool {
	ours, seen := true, true
	switch {
	case c.isStaleTemp(old.Name()):
		return true
	case c.isOthers(old):
		return false
	case old.Err != nil:
		c.fail(ctx, old.Path, old.Err)
		return false
	case c.o.Journal != nil:
		ours, seen = c.o.Journal.brought(old.Path, old)
	}
	if seen && old.isDir() {
		ours = c.clearDir(ctx, old, ours)
	}
	if !ours && c.o.Journal != nil {
		c.differs(old.Path, Extra)
	}
	return ours
}

// clearDir removes from a directory what may be removed. It reports whether the directory is empty, and may go too.
func (c *copier) clearDir(ctx context.Context, old *Entry, ours bool) bool {
	d := &dir{to: old.Path, entry: old, old: old}
	var changes []*Change
	removed := int64(0)
	flush := func() {
		c.apply(ctx, changes...)
		for _, ch := range changes {
			if ch.Err != nil && !errors.Is(ch.Err, fsapi.NotExist) {
				c.fail(ctx, ch.Steps[0].Path, ch.Err)
				ours = false
			} else {
				removed++
			}
		}
		changes = nil
	}
	for e, err := range c.o.Dest.List(ctx, old.Path) {
		c.fail(ctx, old.Path, err)
		if err != nil || ctx.Err() != nil || !c.clear(ctx, e) {
			ours = false
			continue
		}
		c.say("delete", e.Path)
		c.modify(ctx, d)
		changes = append(changes, &Change{Steps: []Step{{Op: OpRemove, Path: e.Path}}})
		if len(changes) == batchChanges {
			flush()
		}
	}
	flush()
	if !ours {
		c.Deleted.Add(removed)
		if d.changed && c.can.locked(old) {
			c.apply(ctx, &Change{Steps: []Step{{Op: OpChmod, Path: old.Path, Entry: old}}})
		}
	}
	return ours
}

// removeDir removes a directory of the destination, with what it holds, for
// what is no directory in the source. It reports whether that may be made now.
func (c *copier) removeDir(ctx context.Context, d *dir, old *Entry) bool {
	if !c.o.Delete {
		if c.o.Journal != nil {
			c.sortExtras(ctx, c, old, c.differs)
		}
		c.fail(ctx, old.Path, fsapi.Errorf(fsapi.IsDir, "a directory is in its place, which only --delete removes"))
		return false
	}
	if !c.clear(ctx, old) {
		c.fail(ctx, old.Path, fsapi.Errorf(fsapi.IsDir, "a directory is in its place, with files that this run may not remove: move it away"))
		return false
	}
	c.say("replace directory", old.Path)
	c.modify(ctx, d)
	ch := &Change{Steps: []Step{{Op: OpRemove, Path: old.Path}}}
	c.apply(ctx, ch)
	c.fail(ctx, old.Path, ch.Err)
	return ch.Err == nil
}
