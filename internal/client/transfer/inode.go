package transfer

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// inode is a non-directory of a source, with the hard links to it that the walk has found. It is reconciled only
// when all its names are known, because any of them may already have a copy that the others can be linked to.
type inode struct {
	src   Tree
	entry *Entry // nil while all names are up to date, which saves memory in a repeated run
	size  int64
	names []destName
}

// inodeKey identifies a source inode. It includes size and mtime because inode numbers can repeat, as with btrfs
// subvolumes behind NFS.
type inodeKey struct {
	id          FileID
	size, mtime int64
}

func keyOf(e *Entry) inodeKey { return inodeKey{e.ID, e.Size, e.Mtime.UnixNano()} }

// destName is one name of a source inode, and the state of the destination's file of that name.
type destName struct {
	dir  *dirPair
	base string

	old      *Entry // set only if the file may be kept, but needs a comparison of content or new attributes
	id       FileID
	match    contentMatch
	exists   bool   // the destination has the name
	shared   bool   // its file has other hard links
	imported bool   // an earlier run created that file
	edit     bool   // see edits.go
	backup   string // the path to which that file is renamed before it is replaced, or ""
}

func (n *destName) to() string { return join(n.dir.to, n.base) }

// file implements visitor.
func (c *copier) file(ctx context.Context, d *dirPair, e, old *Entry) {
	n := destName{dir: d, base: strings.Clone(e.Name())}
	if s, other := c.inOtherSource(ctx, d.src, n.to(), true); s != nil {
		if other == nil || c.quickCheck(e, other, true) == contentDiffers {
			c.fail(ctx, n.to(), fsapi.Errorf(fsapi.Exist,
				"both %s and %s have it, and the latter's is copied: copy them to different directories", d.src.Tree, s.Tree))
		}
		return
	}
	if c.skipsNewer(e, old) {
		return
	}
	if old.isDir() {
		if !c.removeDir(ctx, d, old) {
			return
		}
		old = nil
	}
	if old != nil {
		known, imported := c.o.Journal.lookup(n.to(), e, old)
		n.exists = true
		n.id = old.ID
		n.shared = old.Nlink > 1
		n.imported = imported
		n.edit = c.isEdit(e, old, imported)
		n.match = c.quickCheck(e, old, known)
		if n.match == contentUnknown || n.match == contentSame && len(c.can.attrsDiffer(e, old)) > 0 {
			n.old = old
		}
		if n.match == contentSame && n.old == nil {
			c.o.Journal.add(n.to(), e, imported, true)
		}
	}
	d.hold()
	in := &inode{size: e.Size}
	if e.Nlink <= 1 {
		in.add(n, e)
	} else if in = c.collectLink(in, n, e); in == nil {
		return
	}
	c.reconcile(ctx, in)
}

func (in *inode) add(n destName, e *Entry) {
	sameFile := len(in.names) == 0 || n.id == in.names[0].id
	upToDate := n.match == contentSame && n.old == nil && sameFile
	if !upToDate && in.entry == nil {
		in.entry, in.src = e, n.dir.src.Tree
	}
	in.names = append(in.names, n)
}

// collectLink adds a name to its hard-linked inode, and uses fresh if it is the first. It returns the inode once
// all its names are known, and nil until then.
func (c *copier) collectLink(fresh *inode, n destName, e *Entry) *inode {
	key := keyOf(e)
	c.mu.Lock()
	defer c.mu.Unlock()
	in := cmp.Or(c.inodes[key], fresh)
	if last := len(in.names) - 1; last >= 0 && n.old != nil && in.names[last].old != nil && in.names[last].id == n.id {
		n.old = in.names[last].old // share one entry, to save memory
	}
	in.add(n, e)
	if len(in.names) < int(e.Nlink) {
		c.inodes[key] = in
		return nil
	}
	delete(c.inodes, key)
	return in
}

// reconcileRemaining reconciles the inodes that have hard links outside the sources. No walk may be running.
func (c *copier) reconcileRemaining(ctx context.Context) {
	for key, in := range c.inodes {
		delete(c.inodes, key)
		c.reconcile(ctx, in)
	}
	c.running.Wait()
}

// claim reserves the destination's file at n as the copy of n's inode, and reports whether it was still free. A
// file can be the copy of only one inode: if a hard link was broken at the source, the second inode gets a new
// copy.
func (c *copier) claim(n *destName) bool {
	if !n.shared {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, taken := c.claimed[n.id]
	c.claimed[n.id] = struct{}{}
	return !taken
}

// reconcile makes all names of an inode hard links to one up-to-date copy, and then releases their directories.
func (c *copier) reconcile(ctx context.Context, in *inode) {
	switch {
	case ctx.Err() != nil:
	case in.entry == nil && c.claim(&in.names[0]):
		c.Same.Add(int64(len(in.names)))
		c.SameBytes.Add(in.size)
		c.releaseNames(ctx, in.names)
	default:
		c.startWorker(func() {
			if err := c.update(ctx, in); err != nil {
				c.fail(ctx, in.names[0].to(), err)
				c.releaseNames(ctx, in.names)
			}
		})
	}
}

func (c *copier) releaseNames(ctx context.Context, names []destName) {
	for i := range names {
		c.release(ctx, names[i].dir)
	}
}

// update reuses an existing copy of an inode, or creates one. If it returns an error, the caller must release
// the names.
func (c *copier) update(ctx context.Context, in *inode) (err error) {
	if n := &in.names[0]; in.entry == nil { // it looked up to date, but another inode has claimed its copy
		in.src = n.dir.src.Tree
		if in.entry, err = c.restat(ctx, in.src, join(n.dir.entry.Path, n.base), n.to()); err != nil {
			return err
		}
		if in.entry.isDir() {
			return errChanged
		}
		return c.create(ctx, in)
	}
	candidates := slices.DeleteFunc(slices.Clone(in.names), func(n destName) bool { return n.match == contentDiffers })
	// If separate files of equal size and time have since been linked at the source, only the bytes tell which
	// survived.
	several := slices.ContainsFunc(candidates, func(n destName) bool { return n.id != candidates[0].id })
	tried := map[FileID]bool{}
	for i := range candidates {
		n := &candidates[i]
		if tried[n.id] {
			continue
		}
		tried[n.id] = true
		same := true
		if in.entry.Type == fsapi.TypeRegular && (several || n.match == contentUnknown) {
			same, err = c.sameBytes(ctx, in.src, in.entry, n.to())
			same = same && err == nil // after a read error, copy the file again; that reports a lasting error
		}
		if same && c.claim(n) {
			c.reuse(ctx, in, n)
			return nil
		}
	}
	return c.create(ctx, in)
}

// reuse keeps the destination's file at kept, updates its attributes, and links the inode's other names to it.
func (c *copier) reuse(ctx context.Context, in *inode, kept *destName) {
	e, to := in.entry, kept.to()
	var plan attrPlan
	if kept.old != nil {
		plan = c.can.attrSteps(to, e, kept.old, false)
	}
	var links []destName
	for _, n := range in.names {
		stays := n.exists && n.id == kept.id
		c.o.Journal.add(n.to(), e, n.imported || !stays, stays || n.match == contentDiffers)
		if !stays {
			links = append(links, n)
		}
	}
	c.replaceEdits(ctx, links)
	c.announceLinks(ctx, links)
	same := len(in.names) - len(links)
	if len(plan.all()) > 0 {
		c.announce("attributes", to)
		c.Attrs.Add(1)
		same--
	} else {
		c.SameBytes.Add(e.Size)
	}
	c.Same.Add(int64(same))
	steps := slices.Concat(plan.first, linkSteps(to, links), plan.mode, plan.retention)
	done := func(bool) { c.releaseNames(ctx, in.names) }
	c.batch.add(ctx, &job{to: to, links: int64(len(links)), Change: Change{Steps: steps}, done: done})
}

func (c *copier) announceLinks(ctx context.Context, links []destName) {
	for i := range links {
		c.announce("link", links[i].to())
		c.prepareChange(ctx, links[i].dir)
	}
}
