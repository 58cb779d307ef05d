package transfer

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// copier is the visitor that makes the destination match the sources.
//
// Directories are created on the way down, and get their attributes on the way up. Files are copied in the
// background, so each directory counts its unfinished work: every hold must be matched by one release.
type copier struct {
	*Run
	batch   batcher
	inodes  map[inodeKey]*inode // hard-linked source inodes with names still to be found; guarded by mu
	claimed map[FileID]struct{} // see claim; guarded by mu
}

// Copy makes the destination match the sources. It returns an error only if the run as a whole failed; errors of
// single files are in Failures. Repeating a failed or cancelled copy resumes it.
func (r *Run) Copy(ctx context.Context) error {
	ctx, r.abort = context.WithCancelCause(ctx)
	defer r.abort(nil)
	c := &copier{Run: r, batch: batcher{Run: r}, inodes: map[inodeKey]*inode{}, claimed: map[FileID]struct{}{}}
	var err error
	for i := 0; i < len(r.o.Sources) && err == nil; i++ {
		err = c.copySource(ctx, &r.o.Sources[i])
	}
	c.reconcileRemaining(ctx)
	c.batch.drain(ctx)
	if !r.o.DryRun {
		err = errors.Join(err, r.o.Journal.Flush(), r.o.Dest.Sync(ctx))
	}
	if ctx.Err() != nil {
		return interruptedError(ctx)
	}
	return err
}

// interruptedError returns the cause of ctx's cancellation, with the next step.
func interruptedError(ctx context.Context) error {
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

// refuseEmpty keeps a migration from deleting everything it imported when its source is unmounted or was erased.
func (c *copier) refuseEmpty(ctx context.Context, root *dirPair) error {
	if !c.o.Delete || !c.o.Journal.hasHistory() {
		return nil
	}
	for range root.src.Tree.List(ctx, "") { //nolint:errcheck // the walk reports it, and deletes nothing then
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "%s is empty, so --delete would remove all that it brought: mount it, or leave --delete out",
		root.src.Tree)
}

// MakeAll creates the directory p and its missing parents, with mode 0700.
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
	return applySteps(ctx, t, Step{Op: OpCreate, Path: p, Entry: &Entry{Type: fsapi.TypeDirectory}})
}

// enter implements visitor. It creates the missing directories in one batch.
func (c *copier) enter(ctx context.Context, dirs []*dirPair) (entered []*dirPair) {
	changes := make([]*Change, len(dirs))
	for i, d := range dirs {
		changes[i] = &Change{}
		imported, _ := c.o.Journal.imported(d.to, d.old)
		if d.old.isDir() {
			c.o.Journal.add(d.to, d.entry, imported, false)
			continue
		}
		c.o.Journal.add(d.to, d.entry, true, false)
		if d.parent != nil {
			c.announce("mkdir", d.to)
			c.prepareChange(ctx, d.parent)
		}
		backup := ""
		if d.old != nil && c.isEdit(d.entry, d.old, imported) {
			backup = c.replaceEdit(ctx, d.to)
		}
		changes[i].Steps = c.can.mkdirSteps(d, backup)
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

// apply flushes the journal and then applies changes to the destination. It does nothing in a dry run.
func (r *Run) apply(ctx context.Context, changes ...*Change) {
	if !r.o.DryRun {
		_ = r.o.Journal.Flush() // the error is sticky, and Copy returns it
		r.o.Dest.Apply(ctx, changes...)
	}
}

// prepareChange must be called before an entry is added to d or removed from it. It makes a read-only directory
// writable; release restores the mode and the times.
func (c *copier) prepareChange(ctx context.Context, d *dirPair) {
	d.once.Do(func() {
		d.changed = true
		if c.can.writeProtected(d.old) {
			c.apply(ctx, &Change{Steps: []Step{unlockStep(d.to, d.old)}}) // if this fails, so does the change
		}
	})
}

func (d *dirPair) hold() { d.pending.Add(1) }

// release ends one piece of work in d. After the last one d gets its attributes: until then its times would
// change again, its default ACL would pass to new files, and its mode might forbid writing.
func (c *copier) release(ctx context.Context, d *dirPair) {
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
	done := func(bool) { c.release(ctx, d.parent) }
	c.batch.add(ctx, &job{to: d.to, mayBeRefused: c.mayBeForeignRoot(d), Change: Change{Steps: steps}, done: done})
}

// mayBeForeignRoot reports whether d is the destination's root and may belong to another user, as a shared
// folder or the top of a disk does. The caller cannot be expected to set its attributes.
func (r *Run) mayBeForeignRoot(d *dirPair) bool { return d.to == "" && !r.can.Superuser }

func (c *copier) leave(ctx context.Context, d *dirPair) { c.release(ctx, d) }

func (c *copier) unreadable(ctx context.Context, to string, err error) { c.fail(ctx, to, err) }
