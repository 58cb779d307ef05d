package transfer

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// inode is a file of a source that is no directory, with its names. It is decided on as a whole, when all these
// are known: any of them may have a copy already that the others can be linked to.
type inode struct {
	src   Tree
	entry *Entry // nil while the copies of all names are right: most inodes of a second run
	size  int64
	names []name
}

// inodeKey tells the inodes of the sources apart. Size and time do so where numbers repeat, as with btrfs
// subvolumes behind NFS.
type inodeKey struct {
	id          FileID
	size, mtime int64
}

func keyOf(e *Entry) inodeKey { return inodeKey{e.ID, e.Size, e.Mtime.UnixNano()} }

// name is a name of an inode, and what the destination has under it.
type name struct {
	dir  *dir
	base string

	old     *Entry // only if it may be kept, and needs a look at its content or attributes
	id      FileID
	like    likeness
	taken   bool // something has the name
	shared  bool // that has further names
	brought bool // by an earlier run
}

func (n *name) to() string { return join(n.dir.to, n.base) }

// file implements visitor.
func (c *copier) file(ctx context.Context, d *dir, e, old *Entry) {
	n := name{dir: d, base: strings.Clone(e.Name())}
	if s, other := c.inOtherSource(ctx, d.src, n.to(), true); s != nil {
		if other == nil || c.quickCheck(e, other, true) == unlike {
			c.fail(ctx, n.to(), fsapi.Errorf(fsapi.Exist, "both %s and %s have it, and the latter's is copied: copy them to different directories", d.src.Tree, s.Tree))
		}
		return
	}
	if old.isDir() {
		if !c.removeDir(ctx, d, old) {
			return
		}
		old = nil
	}
	if old != nil {
		known, brought := c.o.Journal.knows(n.to(), e, old)
		n.taken = true
		n.id = old.ID
		n.shared = old.Nlink > 1
		n.brought = brought
		n.like = c.quickCheck(e, old, known)
		if n.like == unsure || n.like == alike && len(c.can.attrsDiffer(e, old)) > 0 {
			n.old = old
		}
		if n.like == alike && n.old == nil {
			c.o.Journal.add(n.to(), e, brought, true)
		}
	}
	d.hold()
	in := &inode{size: e.Size}
	if e.Nlink <= 1 {
		in.add(n, e)
	} else if in = c.gather(in, n, e); in == nil {
		return
	}
	c.settle(ctx, in)
}

func (in *inode) add(n name, e *Entry) {
	sameFile := len(in.names) == 0 || n.id == in.names[0].id
	upToDate := n.like == alike && n.old == nil && sameFile
	if !upToDate && in.entry == nil {
		in.entry, in.src = e, n.dir.src.Tree
	}
	in.names = append(in.names, n)
}

// gather adds a name to its inode, which is fresh if it is the first one. It returns the inode if it was the last.
func (c *copier) gather(fresh *inode, n name, e *Entry) *inode {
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

// settleRest settles the inodes that have names outside the sources. No walk may be running.
func (c *copier) settleRest(ctx context.Context) {
	for key, in := range c.inodes {
		delete(c.inodes, key)
		c.settle(ctx, in)
	}
	c.running.Wait()
}

// claim reports whether the file under n may stay as the copy of n's inode. A file of the destination can be that
// of one inode only: if a hard link was broken at the source, the other gets a new copy.
func (c *copier) claim(n *name) bool {
	if !n.shared {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, taken := c.claimed[n.id]
	c.claimed[n.id] = struct{}{}
	return !taken
}

// settle makes all names of an inode one right copy.
func (c *copier) settle(ctx context.Context, in *inode) {
	switch {
	case ctx.Err() != nil:
	case in.entry == nil && c.claim(&in.names[0]):
		c.Same.Add(int64(len(in.names)))
		c.SameBytes.Add(in.size)
		c.releaseNames(ctx, in.names)
	default:
		c.work(func() {
			if err := c.update(ctx, in); err != nil {
				c.fail(ctx, in.names[0].to(), err)
				c.releaseNames(ctx, in.names)
			}
		})
	}
}

func (c *copier) releaseNames(ctx context.Context, names []name) {
	for i := range names {
		c.release(ctx, names[i].dir)
	}
}

// update keeps a copy that the destination has of an inode, or else makes one. Unless it fails, it releases the names.
func (c *copier) update(ctx context.Context, in *inode) (err error) {
	if n := &in.names[0]; in.entry == nil { // its copy has become another inode's
		in.src = n.dir.src.Tree
		if in.entry, err = c.restat(ctx, in.src, join(n.dir.entry.Path, n.base), n.to()); err != nil {
			return err
		}
		if in.entry.isDir() {
			return errChanged
		}
		return c.create(ctx, in)
	}
	candidates := slices.DeleteFunc(slices.Clone(in.names), func(n name) bool { return n.like == unlike })
	// Where the source has linked files that look alike, only the bytes tell which one it has kept.
	several := slices.ContainsFunc(candidates, func(n name) bool { return n.id != candidates[0].id })
	tried := map[FileID]bool{}
	for i := range candidates {
		n := &candidates[i]
		if tried[n.id] {
			continue
		}
		tried[n.id] = true
		same := true
		if in.entry.Type == fsapi.TypeRegular && (several || n.like == unsure) {
			same, err = c.sameBytes(ctx, in.src, in.entry, n.to())
			same = same && err == nil // what cannot be read is written anew, or fails then
		}
		if same && c.claim(n) {
			c.keep(ctx, in, n)
			return nil
		}
	}
	return c.create(ctx, in)
}

// keep gives the file under the name kept the attributes and the other names of its inode.
func (c *copier) keep(ctx context.Context, in *inode, kept *name) {
	e, to := in.entry, kept.to()
	var plan attrPlan
	if kept.old != nil {
		plan = c.can.attrSteps(to, e, kept.old, false)
	}
	var links []name
	for _, n := range in.names {
		stays := n.taken && n.id == kept.id
		c.o.Journal.add(n.to(), e, n.brought || !stays, stays || n.like == unlike)
		if !stays {
			links = append(links, n)
		}
		if n.taken && n.like == unlike {
			c.noteReplaced(n.to(), n.brought)
		}
	}
	c.announceLinks(ctx, links)
	same := len(in.names) - len(links)
	if len(plan.all()) > 0 {
		c.say("attributes", to)
		c.Attrs.Add(1)
		same--
	} else {
		c.SameBytes.Add(e.Size)
	}
	c.Same.Add(int64(same))
	steps := slices.Concat(plan.first, linkSteps(to, links), plan.mode, plan.retention)
	c.batch.add(ctx, &job{to: to, links: int64(len(links)), Change: Change{Steps: steps}, done: func(bool) { c.releaseNames(ctx, in.names) }})
}

func (c *copier) announceLinks(ctx context.Context, links []name) {
	for i := range links {
		c.say("link", links[i].to())
		c.modify(ctx, links[i].dir)
	}
}
