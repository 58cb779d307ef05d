package transfer

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// copier is the visitor that makes the destination like the sources.
type copier struct {
	*Run
	batch   batcher
	inodes  map[inodeKey]*inode // of the sources, with names that have not been found yet; guarded by mu
	claimed map[FileID]struct{} // see claim; guarded by mu
}

// Copy copies. The error is of what ended the copy as a whole; what could not be
// copied is in Failures. After an error, or when ctx ended, running it again
// goes on.
func (r *Run) Copy(ctx context.Context) error {
	ctx, r.abort = context.WithCancelCause(ctx)
	defer r.abort(nil)
	c := &copier{Run: r, batch: batcher{Run: r}, inodes: map[inodeKey]*inode{}, claimed: map[FileID]struct{}{}}
	var err error
	for i := 0; i < len(r.o.Sources) && err == nil; i++ {
		err = c.copySource(ctx, &r.o.Sources[i])
	}
	c.settleRest(ctx)
	c.batch.drain(ctx)
	if !r.o.DryRun {
		err = errors.Join(err, r.o.Journal.Flush(), r.o.Dest.Sync(ctx))
	}
	if ctx.Err() != nil {
		return stopped(ctx)
	}
	return err
}

// stopped returns why ctx has ended.
func stopped(ctx context.Context) error {
	return fmt.Errorf("%w. Run the command again to go on", context.Cause(ctx))
}

func (c *copier) copySource(ctx context.Context, s *Source) error {
	root, err := c.rootOf(ctx, s)
	if err == nil {
		err = c.refuseEmpty(ctx, root)
	}
	if err != nil {
		return err
	}
	c.walk(ctx, c, root)
	c.batch.drain(ctx)
	return nil
}

// refuseEmpty keeps a migration from deleting all that it brought, when its source is not mounted or has been erased.
func (c *copier) refuseEmpty(ctx context.Context, root *dir) error {
	if !c.o.Delete || !c.o.Journal.continues() {
		return nil
	}
	for range root.src.Tree.List(ctx, "") {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "%s is empty, so --delete would remove all that it brought: mount it, or leave --delete out", root.src.Tree)
}

// MakeAll is mkdir -p, with directories that only their owner may use.
func MakeAll(ctx context.Context, t Tree, p string) error {
	_, err := t.Stat(ctx, p)
	if p == "" || !errors.Is(err, fsapi.NotExist) {
		return err
	}
	if parent := path.Dir(p); parent != "." {
		if err := MakeAll(ctx, t, parent); err != nil {
			return err
		}
	}
	return do(ctx, t, Step{Op: OpCreate, Path: p, Entry: &Entry{Type: fsapi.TypeDirectory}})
}

// enter makes the directories that are missing.
func (c *copier) enter(ctx context.Context, dirs []*dir) (entered []*dir) {
	changes := make([]*Change, len(dirs))
	for i, d := range dirs {
		changes[i] = &Change{}
		brought, _ := c.o.Journal.brought(d.to, d.old)
		if d.old.isDir() {
			c.o.Journal.add(d.to, d.entry, brought, false)
			continue
		}
		c.o.Journal.add(d.to, d.entry, true, false)
		if d.parent != nil {
			c.say("mkdir", d.to)
			c.modify(ctx, d.parent)
		}
		if d.old != nil {
			c.noteReplaced(d.to, brought)
		}
		changes[i].Steps = c.can.mkdirSteps(d)
	}
	c.apply(ctx, changes...)
	for i, d := range dirs {
		c.fail(ctx, d.to, changes[i].Err)
		if changes[i].Err != nil && !changes[i].Steps[0].isXattr() {
			continue
		}
		d.hold()
		entered = append(entered, d)
		if d.parent != nil {
			d.parent.hold()
			if !d.old.isDir() {
				c.Dirs.Add(1)
			}
		}
	}
	return entered
}

// apply is Tree.Apply on the destination, after the journal has noted what is coming.
func (r *Run) apply(ctx context.Context, changes ...*Change) {
	if !r.o.DryRun {
		_ = r.o.Journal.Flush() // the error stays, and Copy returns it
		r.o.Dest.Apply(ctx, changes...)
	}
}

// modify must be called before a name in d is changed.
func (c *copier) modify(ctx context.Context, d *dir) {
	d.once.Do(func() {
		d.changed = true
		if c.can.locked(d.old) {
			c.apply(ctx, &Change{Steps: []Step{unlockStep(d.to, d.old)}}) // if this fails, so does the change
		}
	})
}

func (d *dir) hold() { d.pending.Add(1) }

// release ends one piece of work in d. After the last one d gets its attributes: until then its times would
// change again, its default ACL would pass to new files, and its mode might forbid writing.
func (c *copier) release(ctx context.Context, d *dir) {
	if d == nil || d.pending.Add(-1) > 0 || ctx.Err() != nil {
		return
	}
	var old *Entry
	if d.old.isDir() {
		old = d.old
	}
	steps := c.can.attrSteps(d.to, d.entry, old, d.changed).all()
	if len(steps) == 0 {
		c.release(ctx, d.parent)
		return
	}
	c.batch.add(ctx, &job{to: d.to, mayBeRefused: c.othersRoot(d), Change: Change{Steps: steps}, done: func(bool) { c.release(ctx, d.parent) }})
}

// othersRoot reports whether d is the destination itself, and may be somebody else's: a shared folder, or the top of a disk.
func (r *Run) othersRoot(d *dir) bool { return d.to == "" && !r.can.Superuser }

func (c *copier) leave(ctx context.Context, d *dir) { c.release(ctx, d) }

func (c *copier) unreadable(ctx context.Context, to string, err error) { c.fail(ctx, to, err) }
