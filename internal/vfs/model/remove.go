package model

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lookup returns the directory and the inode that name refers to. c needs search permission.
func (f *FS) lookup(c *fsapi.Cred, dir fsapi.Ino, name string) (d, n *node, err error) {
	if d, err = f.dirForLookup(c, dir, name); err != nil {
		return nil, nil, err
	}
	e := d.entries[name]
	if e == nil {
		return nil, nil, notExist(name)
	}
	return d, e.node, nil
}

// dirForLookup returns the directory if it has not been removed, c may search it, and name is valid.
func (f *FS) dirForLookup(c *fsapi.Cred, dir fsapi.Ino, name string) (*node, error) {
	d, err := f.directory(dir)
	if err != nil {
		return nil, err
	}
	if err := f.checkAccess(c, d, execute); err != nil {
		return nil, err
	}
	if err := checkName(name); err != nil {
		return nil, err
	}
	if d.attr.Nlink == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "directory %d was removed", dir)
	}
	return d, nil
}

// Unlink implements vfs.FS.
func (f *FS) Unlink(_ context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, n, err := f.lookup(c, dir, name)
	if err != nil {
		return err
	}
	if err := f.mayRemove(c, d, n); err != nil {
		return err
	}
	if n.attr.Type == fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.IsDir, "%q is a directory", name)
	}
	f.remove(c, d, name, n)
	return nil
}

// Rmdir implements vfs.FS.
func (f *FS) Rmdir(_ context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, n, err := f.lookup(c, dir, name)
	if err != nil {
		return err
	}
	if err := f.mayRemove(c, d, n); err != nil {
		return err
	}
	if n.attr.Type != fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotDir, "%q is not a directory", name)
	}
	if len(n.entries) > 0 {
		return fsapi.Errorf(fsapi.NotEmpty, "directory %q is not empty", name)
	}
	f.remove(c, d, name, n)
	return nil
}

// remove removes a name of n from d and notifies watchers.
func (f *FS) remove(c *fsapi.Cred, d *node, name string, n *node) {
	delete(d.entries, name)
	f.markModified(d)
	f.dropLink(d, n)
	f.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: n.attr.Ino, Dir: d.attr.Ino, Name: name, Type: n.attr.Type, Door: c.Door.Name})
}

// dropLink updates the link counts after a name of n was removed from d, and frees n if it is now unused.
func (f *FS) dropLink(d, n *node) {
	if n.attr.Type == fsapi.TypeDirectory {
		d.attr.Nlink--
		n.attr.Nlink = 0
	} else {
		n.attr.Nlink--
	}
	f.markChanged(n)
	f.release(n)
}

// Rename implements vfs.FS.
func (f *FS) Rename(_ context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.rename(c, fromDir, from, toDir, to, flags)
}

// rename implements renameat2(2). The checks are in the order of Linux's do_renameat2 and vfs_rename, which
// decides the error if several apply.
func (f *FS) rename(c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	const both = vfs.RenameNoReplace | vfs.RenameExchange
	if flags&^both != 0 || flags == both {
		return fsapi.Errorf(fsapi.Invalid, "%#x is not a set of rename flags", uint32(flags))
	}
	if _, err := f.dirForLookup(c, fromDir, from); err != nil {
		return err
	}
	dstDir, err := f.dirForLookup(c, toDir, to)
	if err != nil {
		return err
	}
	srcDir, n, err := f.lookup(c, fromDir, from)
	if err != nil {
		return err
	}
	var victim *node
	if e := dstDir.entries[to]; e != nil {
		victim = e.node
	}
	exchange := flags&vfs.RenameExchange != 0
	switch {
	case victim != nil && flags&vfs.RenameNoReplace != 0:
		return fsapi.Errorf(fsapi.Exist, "%q exists", to)
	case victim == nil && exchange:
		return notExist(to)
	case n.contains(dstDir):
		return fsapi.Errorf(fsapi.Invalid, "%q would become a directory below itself", from)
	case victim != nil && victim.contains(srcDir) && exchange:
		return fsapi.Errorf(fsapi.Invalid, "%q would become a directory below itself", to)
	case victim != nil && victim.contains(srcDir):
		return fsapi.Errorf(fsapi.NotEmpty, "directory %q is not empty", to)
	case victim == n:
		return nil
	}
	if err := f.mayRename(c, srcDir, n, dstDir, victim, exchange); err != nil {
		return err
	}
	f.move(c, srcDir, from, n, dstDir, to, victim, exchange)
	return nil
}

// contains reports whether n is the directory d or an ancestor of it.
func (n *node) contains(d *node) bool {
	for {
		if d == n {
			return true
		}
		if d.parent == d {
			return false
		}
		d = d.parent
	}
}

// mayRename checks permissions and file types for rename(2). victim is the inode that has the new name now,
// or nil.
func (f *FS) mayRename(c *fsapi.Cred, srcDir, n, dstDir, victim *node, exchange bool) error {
	if err := f.mayRemove(c, srcDir, n); err != nil {
		return err
	}
	isDir := n.attr.Type == fsapi.TypeDirectory
	if victim == nil {
		if err := f.checkAccess(c, dstDir, write|execute); err != nil {
			return err
		}
	} else {
		if err := f.mayRemove(c, dstDir, victim); err != nil {
			return err
		}
		victimIsDir := victim.attr.Type == fsapi.TypeDirectory
		switch {
		case exchange:
			if victimIsDir && srcDir != dstDir {
				if err := f.checkAccess(c, victim, write); err != nil {
					return err
				}
			}
		case isDir && !victimIsDir:
			return fsapi.Errorf(fsapi.NotDir, "a directory cannot replace inode %d", victim.attr.Ino)
		case !isDir && victimIsDir:
			return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", victim.attr.Ino)
		}
	}
	if isDir && srcDir != dstDir {
		if err := f.checkAccess(c, n, write); err != nil { // its ".." changes
			return err
		}
	}
	if victim != nil && !exchange && len(victim.entries) > 0 {
		return fsapi.Errorf(fsapi.NotEmpty, "directory %d is not empty", victim.attr.Ino)
	}
	return nil
}

// move performs a rename that has passed all checks, and notifies watchers.
func (f *FS) move(c *fsapi.Cred, srcDir *node, from string, n, dstDir *node, to string, victim *node, exchange bool) {
	delete(srcDir.entries, from)
	if victim != nil {
		delete(dstDir.entries, to)
	}
	dstDir.addEntry(to, n)
	n.reparent(srcDir, dstDir)
	f.markModified(srcDir)
	if dstDir != srcDir {
		f.markModified(dstDir)
	}
	f.markChanged(n)
	switch {
	case exchange:
		srcDir.addEntry(from, victim)
		victim.reparent(dstDir, srcDir)
		f.markChanged(victim)
	case victim != nil:
		f.dropLink(dstDir, victim)
		f.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: victim.attr.Ino, Dir: dstDir.attr.Ino, Name: to, Type: victim.attr.Type, Door: c.Door.Name})
	}
	f.notify(fsapi.Change{
		Kind: fsapi.ChangeRename, Ino: n.attr.Ino, Dir: dstDir.attr.Ino, Name: to,
		FromDir: srcDir.attr.Ino, From: from, Type: n.attr.Type, Door: c.Door.Name,
	})
	if exchange {
		f.notify(fsapi.Change{
			Kind: fsapi.ChangeRename, Ino: victim.attr.Ino, Dir: srcDir.attr.Ino, Name: from,
			FromDir: dstDir.attr.Ino, From: to, Type: victim.attr.Type, Door: c.Door.Name,
		})
	}
}

// reparent updates ".." and the link counts of both parents if n is a directory.
func (n *node) reparent(from, to *node) {
	if n.attr.Type == fsapi.TypeDirectory {
		from.attr.Nlink--
		to.attr.Nlink++
		n.parent = to
	}
}
